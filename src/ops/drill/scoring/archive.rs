//! The scorecard of an archive drill. It has the verdicts, checks and report formats of a failover drill, but
//! other figures.

use super::junit::{self, Suite, escape};
use super::{figure, html, text};
use crate::base::model::drill::{Check, Verdict};
use serde::Serialize;

const SCENARIO: &str = "archive";
const OBJECTIVE: &str = "slo-";

/// What the drill measured. A figure is `None` if the drill ended before it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct ArchiveRecord {
    pub(crate) url: String,
    /// The archived group or cluster.
    pub(crate) group: Option<String>,
    pub(crate) moment: Option<String>,
    /// From the restored moment to the start of the drill.
    pub(crate) age_ms: Option<u64>,
    /// Replaying and restoring, without starting the fleet or comparing.
    pub(crate) restore_ms: Option<u64>,
    pub(crate) shards: Option<u8>,
    pub(crate) keys: Option<u64>,
    pub(crate) slo_age_ms: Option<u64>,
    pub(crate) slo_restore_ms: Option<u64>,
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: u64,
    pub(crate) checks: Vec<Check>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ArchiveScorecard {
    scenario: &'static str,
    pub(crate) verdict: Verdict,
    summary: String,
    #[serde(flatten)]
    record: ArchiveRecord,
    version: &'static str,
}

impl ArchiveRecord {
    pub(crate) fn check(&mut self, name: &str, passed: bool, detail: String) {
        self.checks.push(Check { name: name.to_owned(), passed, detail });
    }

    pub(crate) fn evaluate(mut self, abort_reason: Option<String>) -> ArchiveScorecard {
        for (name, subject, measured, limit) in [
            ("age", "the age of the restored data is", self.age_ms, self.slo_age_ms),
            ("restore", "the restore took", self.restore_ms, self.slo_restore_ms),
        ] {
            if let (Some(measured), Some(limit)) = (measured, limit) {
                let detail = format!("{subject} {}, and the objective is {}", time(measured), time(limit));
                self.check(&format!("{OBJECTIVE}{name}"), measured <= limit, detail);
            }
        }
        // The objectives come last, so another failed check takes precedence.
        let (verdict, summary) = match (abort_reason, self.checks.iter().find(|check| !check.passed)) {
            (Some(reason), _) => (Verdict::Aborted, format!("not run to its end: {reason}")),
            (_, Some(check)) if check.name.starts_with(OBJECTIVE) => {
                (Verdict::SloMissed, check.detail.clone())
            }
            (_, Some(check)) => (Verdict::Failed, check.detail.clone()),
            (None, None) => (Verdict::Passed, "the restored fleet has the archive's data".to_owned()),
        };
        ArchiveScorecard {
            scenario: SCENARIO,
            verdict,
            summary,
            record: self,
            version: env!("CARGO_PKG_VERSION"),
        }
    }

    fn figures(&self) -> impl Iterator<Item = (&'static str, String)> {
        let figures = [
            ("name", self.group.clone()),
            ("moment", self.moment.clone()),
            ("age", self.age_ms.map(time)),
            ("restore", self.restore_ms.map(time)),
            ("shards", self.shards.map(|shards| shards.to_string())),
            ("keys", self.keys.map(|keys| keys.to_string())),
        ];
        figures.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

fn time(ms: u64) -> String {
    figure(ms.saturating_mul(1000))
}

impl ArchiveScorecard {
    pub(crate) fn text(&self) -> String {
        let mut out = format!("{}  {SCENARIO}  {}\n\n", text::verdict(self.verdict), self.record.url);
        out.extend(self.record.figures().map(|(name, value)| format!("  {name:<9} {value}\n")));
        if !out.ends_with("\n\n") {
            out.push('\n');
        }
        text::checks(&self.record.checks, &mut out);
        if self.verdict == Verdict::Aborted {
            out.push_str(&format!("  {}\n", self.summary));
        }
        out
    }

    pub(crate) fn junit(&self) -> String {
        junit::render([Suite {
            scenario: SCENARIO,
            verdict: self.verdict,
            summary: &self.summary,
            started_ms: self.record.started_ms,
            ended_ms: self.record.ended_ms,
            properties: self.record.figures().collect(),
            checks: &self.record.checks,
        }])
    }

    pub(crate) fn html(&self) -> String {
        let mut out =
            html::header("Archive", html::verdict_label(self.verdict), Some(self.record.started_ms));
        html::open_section(&mut out, SCENARIO, self.verdict, &self.record.url, &self.summary);
        out.push_str("<div class=\"columns\">");
        html::checks(&mut out, &self.record.checks);
        out.push_str("<div><h3>Figures</h3><table class=\"facts\">");
        for (name, value) in self.record.figures() {
            out.push_str(&format!("<tr><th>{name}</th><td>{}</td></tr>", escape(&value)));
        }
        out.push_str("</table></div></div></section>\n");
        out + &format!("<footer>Written by vedette {}.</footer></main></body></html>\n", self.version)
    }
}
