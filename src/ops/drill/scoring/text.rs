//! Scorecards for a terminal.

use super::proxy::ProxyScore;
use super::{LossRule, application, figure};
use crate::base::model::drill::{Check, Scorecard, Verdict};

const BAR: usize = 40;

/// The proxy's clients come first, because they are what a drill with a proxy is about.
pub(crate) fn card(card: &Scorecard, proxy: Option<&ProxyScore>) -> String {
    let place = if card.live { "live" } else { "temporary" };
    let mut text = format!(
        "{}  {}  {} fleet, group {}: {} replicas, {} sentinels, down-after {} ms\n",
        verdict(card.verdict),
        card.scenario.name(),
        place,
        card.group,
        card.replicas,
        card.sentinels,
        card.down_after_ms
    );
    if let Some(proxy) = proxy {
        text.push_str(&format!("\n{}\n  For comparison, a direct client without the proxy", proxy.figures()));
    }
    let of_application = card.checks.iter().find(|check| check.name == application::CHECK_NAME);
    if let Some(check) = of_application {
        text.push_str(&format!("\n  All clients: {}\n\n  The drill's own client", check.detail));
    }
    let objective = card.slo_gap_ms.map_or(String::new(), |ms| format!(" (objective {})", figure(ms * 1000)));
    let gap = card.gap_us.map_or("unbounded".to_owned(), figure);
    let writes = &card.writes;
    text.push_str(&format!("\n  gap       {gap}{objective}\n"));
    let rule = LossRule::new(card.durability, card.sync_quorum);
    let (confirmed, lost) = match rule {
        LossRule::Wait(_) => (
            format!(" {} confirmed by WAIT,", writes.promised),
            format!("{} confirmed, {} not confirmed", writes.lost, writes.lost_unpromised),
        ),
        LossRule::Acknowledged => (String::new(), format!("{} acknowledged", writes.lost)),
    };
    text.push_str(&format!(
        "  writes    {} sent, {} acknowledged,{confirmed} {} failed\n  lost      {lost}\n",
        writes.attempted, writes.acknowledged, writes.failed
    ));
    // A drill that did not finish applied no rule, and may not know the mode.
    if !card.checks.is_empty() {
        text.push_str(&format!("  rule      {}: {}\n", card.durability, rule.description()));
    }
    if let (Some(old), Some(new)) = (&card.old_master, &card.new_master) {
        text.push_str(&format!("  master    {old} -> {new}\n"));
    }
    for (error, count) in &card.errors {
        text.push_str(&format!("  error     {count} x {error}\n"));
    }
    timeline(card, &mut text);
    text.push('\n');
    checks(&card.checks, &mut text);
    if card.checks.is_empty() {
        text.push_str(&format!("  {}\n", card.summary));
    }
    text
}

pub(super) fn checks(checks: &[Check], text: &mut String) {
    for check in checks {
        let mark = if check.passed { "ok  " } else { "FAIL" };
        text.push_str(&format!("  {mark}  {:<18} {}\n", check.name, check.detail));
    }
}

/// The steps, each with a bar as long as its time after the fault.
fn timeline(card: &Scorecard, text: &mut String) {
    let last = card.steps.iter().filter(|step| step.name != "in-sync").map(|step| step.at_us).max();
    let Some(last) = last.filter(|last| *last > 0) else { return };
    text.push('\n');
    for step in &card.steps {
        let at = step.at_us.max(0) as u64;
        let length = (at * BAR as u64 / last as u64) as usize;
        let bar = if length > BAR { format!("{}>", "=".repeat(BAR)) } else { "=".repeat(length) };
        text.push_str(&format!("  {:<12} {:>9}  {bar}\n", step.name, figure(at)));
    }
}

/// Renders a table with one line per scorecard.
pub(crate) fn table(cards: &[Scorecard]) -> String {
    let mut text = format!(
        "{:<11} {:<16} {:>9}  {:>9}  {:>4}  {}\n",
        "VERDICT", "SCENARIO", "GAP", "CONFIRMED", "LOST", "WHY"
    );
    for card in cards {
        let gap = card.gap_us.map_or("-".to_owned(), figure);
        text.push_str(&format!(
            "{:<11} {:<16} {:>9}  {:>9}  {:>4}  {}\n",
            verdict(card.verdict).trim(),
            card.scenario.name(),
            gap,
            card.writes.promised,
            card.writes.lost,
            card.summary
        ));
    }
    text
}

pub(super) fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "PASSED",
        Verdict::SloMissed => "SLO MISSED",
        Verdict::Failed => "FAILED",
        Verdict::Aborted => "ABORTED",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::drill::scoring::evaluate::evaluate;
    use crate::ops::drill::scoring::evaluate::tests::killed;

    #[test]
    fn the_clients_of_the_proxy_come_before_the_direct_client() {
        let text = card(&evaluate(&killed(), Vec::new(), false), Some(&ProxyScore::default()));
        let parts =
            ["clients of the proxy", "0 failed, 0 doubled", "For comparison, a direct client", "gap "];
        assert!(parts.map(|part| text.find(part).unwrap()).is_sorted(), "{text}");
    }

    #[test]
    fn card_contains_the_key_figures() {
        let text = card(&evaluate(&killed(), Vec::new(), false), None);
        for expected in
            ["PASSED  kill", "gap       410 ms (objective 500 ms)", "160 confirmed by WAIT", "ok    no-loss"]
        {
            assert!(text.contains(expected), "{expected}:\n{text}");
        }
        assert!(table(&[evaluate(&killed(), Vec::new(), false)]).lines().count() == 2);
    }
}
