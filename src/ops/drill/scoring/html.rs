//! Renders scorecards as one self-contained HTML file.

use super::junit::escape;
use super::timeline;
use super::{LossRule, figure};
use crate::base::model::drill::{Check, Scorecard, Verdict};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use std::fmt::Write;

const STYLE: &str = include_str!("report.css");

pub(crate) fn document(cards: &[Scorecard]) -> String {
    let passed = cards.iter().filter(|card| card.verdict == Verdict::Passed).count();
    let headline = match (cards, passed) {
        ([one], _) => format!("{}: {}", one.scenario.name(), verdict_label(one.verdict).to_lowercase()),
        (all, n) if n == all.len() => format!("All {n} drills passed"),
        (all, n) => format!("{n} of {} drills passed", all.len()),
    };
    let mut html = header("Failover", &headline, cards.first().map(|card| card.started_ms));
    if cards.len() > 1 {
        overview(&mut html, cards);
    }
    for card in cards {
        section(&mut html, card);
    }
    let version = cards.first().map_or("", |card| card.version.as_str());
    // Writing to a string cannot fail.
    let _ = writeln!(
        html,
        "<footer>Written by vedette {}. The gap is what a client saw: from its last acknowledged write before the \
         fault to its first one after it. A write is confirmed when WAIT reported at least the sync quorum of replicas. \
         In a synchronous group no WAIT is sent, and every acknowledged write counts as confirmed.\
         </footer></main></body></html>",
        escape(version)
    );
    html
}

pub(super) fn header(kind: &str, headline: &str, started_ms: Option<u64>) -> String {
    let when = started_ms.map_or(String::new(), minute);
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\">\
         <title>{kind} drill: {0}</title><style>{STYLE}</style></head><body><main>\
         <header><p class=\"kicker\">Vedette {1} drill</p><h1>{0}</h1><p class=\"when\">{when}</p></header>\n",
        escape(headline),
        kind.to_lowercase()
    )
}

fn overview(html: &mut String, cards: &[Scorecard]) {
    html.push_str(
        "<table class=\"overview\"><thead><tr><th>Drill</th><th>Verdict</th><th class=\"n\">Gap</th>\
         <th class=\"n\">Confirmed</th><th class=\"n\">Lost</th><th class=\"n\">In sync after</th></tr></thead><tbody>",
    );
    for card in cards {
        let name = escape(card.scenario.name());
        let _ = write!(
            html,
            "<tr><td><a href=\"#{name}\">{name}</a></td><td>{}</td><td class=\"n\">{}</td><td class=\"n\">{}</td>\
             <td class=\"n\">{}</td><td class=\"n\">{}</td></tr>",
            badge(card.verdict),
            card.gap_us.map_or("–".to_owned(), figure),
            card.writes.promised,
            card.writes.lost,
            step(card, "in-sync")
        );
    }
    html.push_str("</tbody></table>\n");
}

fn step(card: &Scorecard, name: &str) -> String {
    let found = card.steps.iter().find(|step| step.name == name);
    found.map_or("–".to_owned(), |step| figure(step.at_us.max(0) as u64))
}

pub(super) fn open_section(html: &mut String, name: &str, verdict: Verdict, subject: &str, summary: &str) {
    let name = escape(name);
    let _ = write!(
        html,
        "<section id=\"{name}\" class=\"{}\"><div class=\"title\"><h2>{name}</h2>{}</div>\
         <p class=\"what\">{}</p><p class=\"summary\">{}</p>",
        verdict.name(),
        badge(verdict),
        escape(subject),
        escape(&sentence(summary))
    );
}

fn section(html: &mut String, card: &Scorecard) {
    open_section(html, card.scenario.name(), card.verdict, card.scenario.row().summary, &card.summary);
    if card.checks.iter().any(|check| check.name.starts_with("proxy-")) {
        html.push_str(
            "<p class=\"what\">The figures and the timeline are those of a direct client, without the proxy. \
             The checks that begin with proxy- are about the clients of the proxy.</p>",
        );
    }
    figures(html, card);
    let svg = timeline::svg(card);
    if !svg.is_empty() {
        let _ = write!(
            html,
            "<figure>{svg}<figcaption><span class=\"key promised\">confirmed write</span>\
             <span class=\"key acknowledged\">acknowledged only</span><span class=\"key failed\">failed</span>\
             <span class=\"key detect\">detect</span><span class=\"key decide\">decide</span>\
             <span class=\"key promote\">promote</span><span class=\"key clients\">clients</span>\
             <span class=\"key repair\">repair</span></figcaption></figure>"
        );
    }
    html.push_str("<div class=\"columns\">");
    checks(html, &card.checks);
    facts(html, card);
    html.push_str("</div>");
    if !card.events.is_empty() {
        let _ = write!(
            html,
            "<details><summary>{} committed events</summary><table class=\"events\">",
            card.events.len()
        );
        for (at, kind, payload) in &card.events {
            let _ = write!(
                html,
                "<tr><td class=\"n\">{}</td><td><code>{}</code></td><td>{}</td></tr>",
                figure((*at).max(0) as u64),
                escape(kind),
                escape(payload)
            );
        }
        html.push_str("</table></details>");
    }
    html.push_str("</section>\n");
}

fn figures(html: &mut String, card: &Scorecard) {
    let gap_class = match card.checks.iter().find(|check| check.name == "slo-gap") {
        Some(check) if check.passed => " good",
        Some(_) => " bad",
        None => "",
    };
    let slo = card
        .slo_gap_ms
        .map_or("no objective set".to_owned(), |ms| format!("objective {}", figure(ms * 1000)));
    let lost_class = if card.writes.lost == 0 { " good" } else { " bad" };
    let gap = card.gap_us.map_or("none".to_owned(), figure);
    let cells = [
        (gap_class, gap, "without an acknowledged write", slo),
        (
            lost_class,
            card.writes.lost.to_string(),
            "confirmed writes lost",
            format!(
                "of {} {}",
                card.writes.promised,
                LossRule::new(card.durability, card.sync_quorum).criterion()
            ),
        ),
        ("", step(card, "published"), "to publish the new master", "+switch-master".to_owned()),
        ("", step(card, "in-sync"), "to all replicas in sync", format!("{} replicas", card.replicas)),
    ];
    html.push_str("<dl class=\"figures\">");
    for (class, value, label, note) in cells {
        let _ = write!(
            html,
            "<div class=\"cell{class}\"><dd>{}</dd><dt>{label}<small>{}</small></dt></div>",
            escape(&value),
            escape(&note)
        );
    }
    html.push_str("</dl>");
}

pub(super) fn checks(html: &mut String, checks: &[Check]) {
    html.push_str("<div><h3>Checks</h3><ul class=\"checks\">");
    for check in checks {
        let (class, mark, word) = if check.passed { ("ok", "✓", "held") } else { ("no", "✗", "broken") };
        let _ = write!(
            html,
            "<li class=\"{class}\"><b aria-label=\"{word}\">{mark}</b><span><strong>{}</strong> {}</span></li>",
            escape(&check.name),
            escape(&check.detail)
        );
    }
    if checks.is_empty() {
        html.push_str("<li>No checks were evaluated: the drill did not finish.</li>");
    }
    html.push_str("</ul></div>");
}

fn facts(html: &mut String, card: &Scorecard) {
    let address = |address: &Option<crate::base::model::Address>| {
        address.as_ref().map_or("–".to_owned(), |address| address.to_string())
    };
    let fleet = if card.live { "live" } else { "temporary, created for the drill" };
    let mut rows = vec![
        ("fleet", fleet.to_owned()),
        ("group", card.group.clone()),
        ("master", format!("{} → {}", address(&card.old_master), address(&card.new_master))),
        ("replicas, sentinels", format!("{}, {}", card.replicas, card.sentinels)),
        ("down-after", format!("{} ms", card.down_after_ms)),
        ("sync quorum", card.sync_quorum.to_string()),
        ("writes sent", card.writes.attempted.to_string()),
        ("acknowledged", card.writes.acknowledged.to_string()),
        ("failed", card.writes.failed.to_string()),
        ("lost, not confirmed", card.writes.lost_unpromised.to_string()),
        ("gap in confirmed writes", card.promised_gap_us.map_or("–".to_owned(), figure)),
        ("started", rfc3339(Wall(card.started_ms))),
    ];
    if !card.checks.is_empty() {
        let rule = LossRule::new(card.durability, card.sync_quorum);
        rows.push(("rule", format!("{}: {}", card.durability, rule.description())));
    }
    if !card.name.is_empty() {
        rows.insert(0, ("schedule", card.name.clone()));
    }
    html.push_str("<div><h3>Figures</h3><table class=\"facts\">");
    for (name, value) in rows {
        let _ = write!(html, "<tr><th>{name}</th><td>{}</td></tr>", escape(&value));
    }
    for (error, count) in &card.errors {
        let _ = write!(html, "<tr><th>error</th><td>{count} × {}</td></tr>", escape(error));
    }
    html.push_str("</table></div>");
}

fn badge(verdict: Verdict) -> String {
    let mark = match verdict {
        Verdict::Passed => "✓",
        Verdict::SloMissed => "!",
        Verdict::Failed => "✗",
        Verdict::Aborted => "–",
    };
    format!(
        "<span class=\"badge {}\"><i aria-hidden=\"true\">{mark}</i>{}</span>",
        verdict.name(),
        verdict_label(verdict)
    )
}

pub(super) fn verdict_label(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "Passed",
        Verdict::SloMissed => "SLO missed",
        Verdict::Failed => "Failed",
        Verdict::Aborted => "Aborted",
    }
}

fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map_or(String::new(), |first| first.to_uppercase().chain(letters).collect::<String>() + ".")
}

fn minute(unix_ms: u64) -> String {
    let text = rfc3339(Wall(unix_ms));
    format!("{} {} UTC", text.get(..10).unwrap_or(""), text.get(11..16).unwrap_or(""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::drill::scoring::evaluate::evaluate;
    use crate::ops::drill::scoring::evaluate::tests::killed;
    use crate::ops::drill::scoring::record::Record;

    #[test]
    fn report_is_self_contained_and_escapes_names() {
        let mut record = killed();
        record.group = "<script>alert(1)</script>".into();
        record.attempts[0].error = Some("<img alt=x>".into());
        let html = document(&[
            evaluate(&record, Vec::new(), false),
            evaluate(&Record { slo_gap_ms: Some(1), ..killed() }, Vec::new(), false),
        ]);
        assert!(!html.contains("<script") && !html.contains("<img"), "{html}");
        for foreign in ["http:", "https:", "src=", "url("] {
            assert!(!html.contains(foreign), "{foreign}");
        }
        assert!(html.contains("1 of 2 drills passed") && html.contains("SLO missed"));
        for class in ["bar detect", "bar promote", "class=\"slo\"", "class=\"promised\"", "class=\"failed\""]
        {
            assert!(html.contains(class), "{class}");
        }
    }

    #[test]
    fn report_shows_when_the_new_master_was_published() {
        let card = evaluate(&killed(), Vec::new(), false);
        let published = card.steps.iter().find(|step| step.name == "published").unwrap();
        let cell = format!("<dd>{}</dd><dt>to publish the new master", figure(published.at_us as u64));
        assert!(document(&[card]).contains(&cell), "{cell}");
    }

    #[test]
    fn report_with_a_proxy_says_whose_figures_it_shows() {
        let mut card = evaluate(&killed(), Vec::new(), false);
        assert!(!document(&[card.clone()]).contains("direct client"));
        card.checks.push(Check { name: "proxy-errors".into(), passed: true, detail: String::new() });
        assert!(document(&[card]).contains("those of a direct client"));
    }

    #[test]
    fn aborted_drill_still_renders() {
        let card = evaluate(
            &Record { fault_us: None, error: Some("no port was free".into()), ..killed() },
            Vec::new(),
            false,
        );
        let html = document(&[card]);
        assert!(html.contains("Aborted") && html.contains("no port was free") && !html.contains("<svg"));
    }
}
