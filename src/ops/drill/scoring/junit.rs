//! Renders scorecards as JUnit XML, with one suite per drill and one case per check, so that CI names the
//! failed check.

use crate::base::model::drill::{Check, Scorecard, Verdict};
use crate::base::stdx::markup;
use std::fmt::Write;

/// The part of a scorecard that a test suite shows.
pub(super) struct Suite<'a> {
    pub(super) scenario: &'a str,
    pub(super) verdict: Verdict,
    pub(super) summary: &'a str,
    pub(super) started_ms: u64,
    pub(super) ended_ms: u64,
    pub(super) properties: Vec<(&'static str, String)>,
    pub(super) checks: &'a [Check],
}

pub(crate) fn document(cards: &[Scorecard]) -> String {
    render(cards.iter().map(|card| Suite {
        scenario: card.scenario.name(),
        verdict: card.verdict,
        summary: &card.summary,
        started_ms: card.started_ms,
        ended_ms: card.ended_ms,
        properties: vec![
            ("gap-ms", card.gap_us.map_or("none".to_owned(), |us| format!("{:.3}", us as f64 / 1000.0))),
            ("durability", card.durability.to_string()),
            ("promised", card.writes.promised.to_string()),
            ("lost", card.writes.lost.to_string()),
        ],
        checks: &card.checks,
    }))
}

pub(super) fn render<'a>(suites: impl IntoIterator<Item = Suite<'a>>) -> String {
    let mut xml =
        String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"vedette drill\">\n");
    for suite in suites {
        let failures = suite.checks.iter().filter(|check| !check.passed).count();
        let errors = usize::from(suite.verdict == Verdict::Aborted);
        let seconds = suite.ended_ms.saturating_sub(suite.started_ms) as f64 / 1000.0;
        let class = format!("vedette.drill.{}", suite.scenario);
        // Writing to a string cannot fail.
        let _ = writeln!(
            xml,
            "  <testsuite name=\"{}\" tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" time=\"{seconds:.3}\" timestamp=\"{}\">",
            escape(&class),
            suite.checks.len() + errors,
            stamp(suite.started_ms)
        );
        let _ = writeln!(xml, "    <properties>");
        for (name, value) in
            [("verdict", suite.verdict.name().to_owned())].into_iter().chain(suite.properties)
        {
            let _ = writeln!(xml, "      <property name=\"{name}\" value=\"{}\"/>", escape(&value));
        }
        let _ = writeln!(xml, "    </properties>");
        if errors > 0 {
            let text = escape(suite.summary);
            let _ = writeln!(
                xml,
                "    <testcase classname=\"{class}\" name=\"run\"><error message=\"{text}\"/></testcase>"
            );
        }
        for check in suite.checks {
            let (name, detail) = (escape(&check.name), escape(&check.detail));
            let _ = if check.passed {
                writeln!(
                    xml,
                    "    <testcase classname=\"{class}\" name=\"{name}\"><system-out>{detail}</system-out></testcase>"
                )
            } else {
                writeln!(
                    xml,
                    "    <testcase classname=\"{class}\" name=\"{name}\"><failure message=\"{detail}\"/></testcase>"
                )
            };
        }
        xml.push_str("  </testsuite>\n");
    }
    xml.push_str("</testsuites>\n");
    xml
}

/// JUnit timestamps have no time zone and no fractional seconds.
fn stamp(unix_ms: u64) -> String {
    let text = crate::base::stdx::calendar::rfc3339(crate::base::stdx::time::Wall(unix_ms));
    text.chars().take(19).collect()
}

/// Escapes text for XML and drops control characters, which XML cannot represent.
pub(super) fn escape(text: &str) -> String {
    let text: String = text.chars().filter(|c| !c.is_control()).collect();
    let mut out = String::with_capacity(text.len());
    markup::escape(&text, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::drill::scoring::evaluate::evaluate;
    use crate::ops::drill::scoring::evaluate::tests::killed;
    use crate::ops::drill::scoring::record::Record;

    #[test]
    fn failed_check_is_a_failure_and_text_is_escaped() {
        let card = evaluate(
            &Record { slo_gap_ms: Some(1), doubts: vec!["<&>".into()], ..killed() },
            Vec::new(),
            false,
        );
        let xml = document(&[card]);
        assert!(xml.contains("failures=\"1\" errors=\"0\""), "{xml}");
        assert!(xml.contains("name=\"slo-gap\"><failure message="), "{xml}");
        let unfinished = Record { in_sync_us: None, doubts: vec!["<a> & \"b\"".into()], ..killed() };
        assert!(
            document(&[evaluate(&unfinished, Vec::new(), false)]).contains("&lt;a&gt; &amp; &quot;b&quot;")
        );
        let aborted = evaluate(&Record { error: Some("no port".into()), ..killed() }, Vec::new(), false);
        assert!(document(&[aborted]).contains("errors=\"1\""));
        assert_eq!(stamp(1_700_000_000_000), "2023-11-14T22:13:20");
    }
}
