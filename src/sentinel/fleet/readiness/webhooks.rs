//! The webhooks in the readiness table: each sentinel's paths to the receivers, the senders that the leader has chosen,
//! and the problems that follow from them.

use super::Readiness;
use super::findings::names;
use super::lasting::Lasting;
use crate::base::model::NodeId;
use crate::base::model::problems::{self, Problem, ProblemKind, Severity};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::webhook_path::{Activity, WebhookPath, WebhookPathStatus};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Ledger;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Outlasts a restart of the receiver, and several connection checks.
const FAULT_GRACE: Duration = Duration::from_secs(15);
/// Outlasts a reboot of the receiver's host.
const FAULT_WARNING_GRACE: Duration = Duration::from_secs(300);
/// Longer than a rolling restart that adds a webhook and waits for a healthy status after each sentinel.
const ROLLOUT_GRACE: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WebhookReport {
    /// One for each webhook in the sentinel's file.
    pub paths: BTreeMap<String, WebhookPath>,
    /// The sentinel may lack committed events.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
    /// The term in which it has chosen `senders`. Only the leader sets these two.
    pub term: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub senders: BTreeMap<String, Sender>,
}

impl WebhookReport {
    pub(super) fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.senders.is_empty()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sender {
    pub id: NodeId,
    /// The cursor of the previous sender, which may not be committed yet. `None` until that sender has stopped.
    pub after: Option<u64>,
}

/// The reports of this sentinel and of the peers that it hears.
pub(crate) struct WebhookTable<'a>(pub BTreeMap<NodeId, &'a WebhookReport>);

impl<'a> WebhookTable<'a> {
    pub(crate) fn names(&self) -> BTreeSet<&'a String> {
        self.0.values().flat_map(|report| report.paths.keys()).collect()
    }

    pub(crate) fn path(&self, id: NodeId, name: &str) -> Option<&'a WebhookPath> {
        self.0.get(&id)?.paths.get(name)
    }

    pub(crate) fn paths(&self, name: &str) -> impl Iterator<Item = (NodeId, &'a WebhookPath)> {
        self.0.iter().filter_map(move |(id, report)| Some((*id, report.paths.get(name)?)))
    }

    /// Whether two webhooks are taken for one receiver, because they have one format and no sentinel has both. That is so
    /// while a webhook is renamed, and where each host has its own name for a local relay.
    pub(crate) fn are_alternatives(&self, one: &str, other: &str) -> bool {
        self.paths(one).all(|(id, _)| self.path(id, other).is_none())
            && self.paths(one).any(|(_, path)| self.paths(other).any(|(_, it)| it.format == path.format))
    }

    /// The sentinels that have neither this webhook nor an alternative.
    fn lacking(&self, name: &str) -> Vec<NodeId> {
        let lacks = |report: &WebhookReport| {
            !report.paths.contains_key(name) && !report.paths.keys().any(|it| self.are_alternatives(name, it))
        };
        self.0.iter().filter(|(_, report)| lacks(report)).map(|(id, _)| *id).collect()
    }

    /// The sentinels that read this webhook's URL from a file, grouped by that URL.
    fn by_url(&self, name: &str) -> Vec<Vec<NodeId>> {
        let mut by_digest = BTreeMap::<u32, Vec<NodeId>>::new();
        for (id, digest) in self.paths(name).filter_map(|(id, path)| Some((id, path.url_digest?))) {
            by_digest.entry(digest).or_default().push(id);
        }
        let mut variants = Vec::from_iter(by_digest.into_values());
        variants.sort();
        variants
    }

    pub(crate) fn statuses(&self) -> Vec<WebhookPathStatus> {
        let paths = self.0.iter().flat_map(|(id, report)| report.paths.iter().map(move |path| (*id, path)));
        let statuses = paths.map(|(sentinel, (name, path))| WebhookPathStatus {
            webhook: name.clone(),
            sentinel,
            is_sender: path.activity != Activity::Standby,
            error: path.connect_error.clone().or_else(|| path.request_error.clone()),
            test: path.test.clone(),
        });
        statuses.collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Webhooks {
    /// Kept apart from the reports, because it changes between their updates.
    pub(super) own: WebhookReport,
    faults: Lasting<(String, NodeId), String>,
    /// The webhooks that at most one sentinel can deliver, because others have faults.
    at_risk: Lasting<String, ()>,
    /// The webhooks that only one sentinel has, with the sentinels that lack them.
    missing: Lasting<String, Vec<NodeId>>,
    /// The webhooks whose `url-file` differs, with the sentinels that have each URL.
    differing_urls: BTreeMap<String, Vec<Vec<NodeId>>>,
    /// Those of them that have differed for longer than a renewal on every host takes.
    outdated_urls: Lasting<String, ()>,
}

impl Readiness {
    /// Returns whether the report has changed.
    pub(crate) fn set_own_webhooks(&mut self, report: WebhookReport) -> bool {
        std::mem::replace(&mut self.webhooks.own, report) != self.webhooks.own
    }

    pub(crate) fn webhook_table(&self, own: NodeId) -> WebhookTable<'_> {
        let reports = self.reports.iter().map(|(id, (report, _))| (*id, &report.webhooks));
        let mut table = BTreeMap::from_iter(reports);
        table.insert(own, &self.webhooks.own);
        WebhookTable(table)
    }

    pub(crate) fn has_webhooks(&self) -> bool {
        self.reports.values().any(|(report, _)| !report.webhooks.paths.is_empty())
    }

    /// A member without a report is not counted as unable to deliver, because it has a problem of its own.
    pub(super) fn find_webhook_faults(&mut self, now: Instant, own: NodeId, members: usize) {
        let table = self.webhook_table(own);
        let (mut faults, mut at_risk, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for name in table.names() {
            let broken = Vec::from_iter(table.paths(name).filter_map(|(id, path)| Some((id, path.fault()?))));
            let lacking = table.lacking(name);
            let is_one_left = |unable: usize| members.saturating_sub(unable) <= 1;
            // During a rollout, the sentinels that lack the webhook are about to get it.
            let overdue = self.webhooks.missing.confirmed().get(name).map_or(0, Vec::len);
            if !broken.is_empty() && is_one_left(broken.len() + overdue) {
                at_risk.push((name.clone(), (), FAULT_WARNING_GRACE));
            }
            if !lacking.is_empty() && is_one_left(broken.len() + lacking.len()) {
                missing.push((name.clone(), lacking, ROLLOUT_GRACE));
            }
            faults.extend(broken.into_iter().map(|(id, why)| ((name.clone(), id), why.clone(), FAULT_GRACE)));
        }
        let urls = table.names().into_iter().map(|name| (name, table.by_url(name)));
        let differing = urls.filter(|(_, variants)| variants.len() > 1);
        self.webhooks.differing_urls = differing.map(|(name, variants)| (name.clone(), variants)).collect();
        let differing = self.webhooks.differing_urls.keys().map(|name| (name.clone(), (), ROLLOUT_GRACE));
        self.webhooks.outdated_urls.update(now, differing);
        self.webhooks.faults.update(now, faults);
        self.webhooks.at_risk.update(now, at_risk);
        self.webhooks.missing.update(now, missing);
    }

    pub(super) fn webhook_problems(&self, ledger: &Ledger) -> Vec<Problem> {
        let mut faults = BTreeMap::<&String, BTreeMap<&String, Vec<NodeId>>>::new();
        for ((name, id), why) in self.webhooks.faults.confirmed() {
            faults.entry(name).or_default().entry(why).or_default().push(*id);
        }
        let unreachable = faults.into_iter().map(|(name, by_reason)| {
            let clauses = by_reason.iter().map(|(why, ids)| {
                format!("{} cannot deliver to the webhook {name}: {why}", names(ledger, ids))
            });
            let is_at_risk = self.webhooks.at_risk.confirmed().contains_key(name);
            let severity = if is_at_risk { Severity::Warning } else { Severity::Notice };
            let finding = Finding::new(Vec::from_iter(clauses).join("; "));
            problems::of_finding(ProblemKind::WebhookUnreachable, name, severity, &finding)
        });
        let missing = self.webhooks.missing.confirmed().iter().map(|(name, lacking)| {
            let finding = Finding::new(format!(
                "the webhook {name} has been missing on {} for more than an hour, so the loss of one host can silence it",
                names(ledger, lacking)
            ));
            problems::of_finding(ProblemKind::SentinelsDiffer, name, Severity::Warning, &finding)
        });
        let urls = self.webhooks.differing_urls.iter().map(|(name, variants)| {
            let sides = Vec::from_iter(variants.iter().map(|ids| names(ledger, ids))).join(", and another on ");
            let finding = Finding::new(format!(
                "the url-file of the webhook {name} has one URL on {sides}, so alerts may be lost with their sender"
            ))
            .step(Step::new(Action::Configure, "Put the current URL into that file on every host, and run")
                .command(&["webhooks", "test", name]));
            let subject = format!("{name}/url-file");
            let problem = problems::of_finding(ProblemKind::SentinelsDiffer, &subject, Severity::Warning, &finding);
            if self.webhooks.outdated_urls.confirmed().contains_key(name) { problem } else { problem.silence() }
        });
        unreachable.chain(missing).chain(urls).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::webhook_path::TestResult;
    use crate::base::stdx::Rng;
    use crate::sentinel::fleet::peer::{PeerMessage, codec};
    use crate::sentinel::fleet::readiness::report::Report;

    const REPORT: &[u8] = include_bytes!("../../../../tests/released/level-10/readiness-webhooks.json");
    const PROGRESS: &[u8] = include_bytes!("../../../../tests/released/level-10/webhook-progress.json");

    fn frame(kind: u8, json: &[u8]) -> Vec<u8> {
        use crate::base::stdx::cursor::Put;
        let mut frame = vec![kind];
        frame.put_bytes(json.trim_ascii_end());
        frame
    }

    #[test]
    fn the_messages_of_level_10_are_read_and_written_unchanged() {
        let path = WebhookPath {
            format: "slack".into(),
            url_digest: None,
            activity: Activity::Failing,
            connect_error: Some("no answer".into()),
            request_error: Some("403".into()),
            is_refused: true,
            sender_error: Some("429".into()),
            failures: 2,
            test: Some(TestResult { event: 7, error: None }),
        };
        let senders = [("ops".to_owned(), Sender { id: 2, after: Some(6) })].into();
        let webhooks =
            WebhookReport { paths: [("ops".to_owned(), path)].into(), is_stale: true, term: 3, senders };
        assert_eq!(Report::decode(REPORT), Some(Report { webhooks, ..Report::default() }));
        let Ok(PeerMessage::WebhookProgress(progress)) = codec::decode(&frame(44, PROGRESS)) else {
            panic!()
        };
        assert_eq!((progress.up_to, progress.lost, progress.dead[0].event.id), (9, 1, 8));
        for frame in [frame(43, REPORT), frame(44, PROGRESS)] {
            assert_eq!(codec::encode(&codec::decode(&frame).unwrap()), frame);
        }
    }

    #[test]
    fn a_mutated_message_is_refused_or_round_trips() {
        for seed in 0..3000 {
            let mut rng = Rng::with_seed(seed);
            let mut bytes = if rng.bool() { frame(43, REPORT) } else { frame(44, PROGRESS) };
            let at = rng.usize(1..bytes.len());
            bytes[at] = rng.u8(..);
            if let Ok(message) = codec::decode(&bytes) {
                assert_eq!(codec::decode(&codec::encode(&message)).ok(), Some(message), "seed {seed}");
            }
        }
    }
}
