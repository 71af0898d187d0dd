//! The incident record of one failover. It is built only from committed decisions, so every sentinel returns
//! the same record through commands, the status page and JSON. Plain data with a few shared helpers; no clock
//! or I/O.

use crate::base::model::{Address, Epoch, NodeId, Offset};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The cause of a switchover that replaces a slow master.
pub(crate) const SLOW_CAUSE: &str = "slow";
pub(super) const FORCED_CAUSE: &str = "forced";

/// The record of one failover, from the old master's last valid reply until the last replica is in sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Group and epoch: `mymaster-17`.
    pub id: String,
    pub group: String,
    pub epoch: Epoch,
    /// `silent`, `crashed`, `restarted`, `wrong-role`, `manual`, `forced` ...
    pub cause: String,
    /// Whether the failover was requested rather than automatic.
    pub planned: bool,
    pub old_master: Address,
    /// The replica that the request named, if any.
    pub target: Option<Address>,
    pub successor: Option<Address>,
    pub outcome: Outcome,
    /// Why the failover was aborted or the old master was kept.
    pub reason: Option<String>,
    /// The leaders that decided its steps, in order: more than one when leadership changed meanwhile.
    pub leaders: Vec<NodeId>,
    /// Number of earlier attempts of the same kind that this record replaced.
    #[serde(default)]
    pub earlier_attempts: u32,
    pub evidence: Option<Evidence>,
    /// The state of each server's data when the new master was selected.
    pub copies: Vec<Copy>,
    pub receipt: LossReport,
    /// In log order. Observations that predate the first log entry are inserted at their own time.
    pub steps: Vec<Step>,
    /// Number of steps dropped because the list was full.
    #[serde(default)]
    pub steps_dropped: u32,
    /// Time from the old master's last valid reply (or the start) until the new master was published or the
    /// old one regained its role.
    pub outage_ms: Option<u64>,
    /// Time from the start until the last reachable replica followed the new master.
    pub repair_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Freezing the replicas, selecting one, or promoting it.
    Open,
    /// The new master is published, and replicas are being reconfigured.
    Published,
    Ended,
    /// Ended before all replicas were reconfigured.
    EndedLate,
    Aborted,
    /// The restarted master had at least as much data as every replica and keeps its role.
    Kept,
}

impl Outcome {
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Open => "open",
            Outcome::Published => "published",
            Outcome::Ended => "ended",
            Outcome::EndedLate => "ended-late",
            Outcome::Aborted => "aborted",
            Outcome::Kept => "kept",
        }
    }

    pub(crate) fn is_open(self) -> bool {
        matches!(self, Outcome::Open | Outcome::Published)
    }
}

/// Step kinds, in the order of a successful failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    LastAnswer,
    Suspected,
    Down,
    Quorum,
    Began,
    Stopped,
    Frozen,
    Chosen,
    Promoted,
    Published,
    #[serde(rename = "told")]
    ReconfSent,
    InSync,
    Ended,
    Aborted,
    Kept,
    Returned,
    Saved,
}

impl StepKind {
    pub fn name(self) -> &'static str {
        match self {
            StepKind::LastAnswer => "last-answer",
            StepKind::Suspected => "suspected",
            StepKind::Down => "down",
            StepKind::Quorum => "quorum",
            StepKind::Began => "began",
            StepKind::Stopped => "stopped",
            StepKind::Frozen => "frozen",
            StepKind::Chosen => "chosen",
            StepKind::Promoted => "promoted",
            StepKind::Published => "published",
            StepKind::ReconfSent => "told",
            StepKind::InSync => "in-sync",
            StepKind::Ended => "ended",
            StepKind::Aborted => "aborted",
            StepKind::Kept => "kept",
            StepKind::Returned => "returned",
            StepKind::Saved => "saved",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Milliseconds since the Unix epoch on the clock of the leader that recorded the step.
    pub at_ms: u64,
    pub step: StepKind,
    pub instance: Option<Address>,
    pub by: NodeId,
    pub text: String,
}

/// The leader's observations when it started the failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The sentinel that made these observations.
    pub observer: NodeId,
    /// Time of the old master's last valid reply as a master.
    pub last_answer_ms: Option<u64>,
    /// The old master had already stopped serving when the failover started.
    #[serde(default)]
    pub was_lost: bool,
    /// The error that the old master returned, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complaint: Option<String>,
    pub suspected_ms: Option<u64>,
    /// The sentinels that considered it down or had their connections refused, including the observer.
    pub votes: Vec<NodeId>,
    pub needed: usize,
    /// Each replica's report on its link to the old master.
    pub witnesses: Vec<Witness>,
    /// The newest offset that the old master was seen to have, and when it was asked.
    pub master_offset: Option<Offset>,
    pub master_offset_ms: Option<u64>,
    /// The sentinel that received the operator's command.
    pub asked_at: Option<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    pub address: Address,
    pub reachable: bool,
    pub link_up: Option<bool>,
    /// Time since the replica's last confirmed contact with the old master.
    pub heard_ms_ago: Option<u64>,
}

/// One server's replication position while it was frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    pub address: Address,
    pub at_ms: u64,
    pub offset: Offset,
    /// Whether it holds a fully synced copy under the committed replication ID.
    pub counts: bool,
}

const UNMEASURED_LOSS_VERDICT: &str =
    "possibly: the old master's last writes could not be measured; every WAIT kept";

/// The data loss of a failover, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    pub master_offset: Option<Offset>,
    pub master_offset_ms: Option<u64>,
    /// The old master was stopped at `master_offset` and accepted no later writes.
    #[serde(default)]
    pub master_stopped: bool,
    pub successor_offset: Option<Offset>,
    /// Bytes of the old master's stream that the new master is known to lack. Unobserved writes may add to
    /// this.
    pub bytes_at_least: Option<u64>,
    /// The promotion rule was met: no write that a WAIT at the quorum acknowledged is missing.
    pub waits_kept: Option<bool>,
    /// The group was synchronous and not degraded, so `waits_kept` covers plain writes too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub synchronous: bool,
    pub risk: Option<String>,
    pub returned_ms: Option<u64>,
    /// Exact number of bytes that only the old master had. Known once it has returned.
    pub divergent_bytes: Option<u64>,
    /// Where the returned server saved them.
    pub saved_as: Option<String>,
    /// A one-sentence summary.
    pub verdict: String,
}

impl LossReport {
    #[cfg(test)]
    pub(crate) fn settle(&mut self) {
        self.settle_as_stored();
        self.correct_verdict();
    }

    /// Recomputes `bytes_at_least` and `verdict` from the other fields. Every release must derive the same ledger from
    /// a log, so the text of the verdict cannot change. Readers get it through [`Incident::for_readers`].
    pub(crate) fn settle_as_stored(&mut self) {
        if let (Some(master), Some(successor)) = (self.master_offset, self.successor_offset) {
            self.bytes_at_least = Some(master.saturating_sub(successor));
        }
        self.verdict = self.verdict_with(self.divergent_bytes, "unpromised");
    }

    /// An old master may return from an older file, with fewer writes than it is known to have had. Its report then
    /// does not replace what was known.
    fn correct_verdict(&mut self) {
        let Some(divergent) = self.divergent_bytes else { return };
        let is_complete = self.bytes_at_least.is_none_or(|known| divergent >= known);
        self.verdict = self.verdict_with(is_complete.then_some(divergent), "unconfirmed");
        if let Some(file) = self.saved_as.as_ref().filter(|_| !is_complete) {
            self.verdict += &format!("; the old master saved {} as {file}", format_byte_count(divergent));
        }
    }

    /// How many bytes of the old master's stream the new master is known to lack.
    pub(crate) fn known_loss_bytes(&self) -> u64 {
        match self.bytes_at_least {
            Some(0) if self.master_stopped => 0,
            known => known.max(self.divergent_bytes).unwrap_or(0),
        }
    }

    /// The record of a restarted master that kept its role has this amount only in the stored verdict.
    pub(super) fn bytes_lost_by_kept_master(&self) -> u64 {
        let amount = self.verdict.strip_prefix("at least ").and_then(|rest| rest.split(' ').next());
        amount.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
    }

    fn verdict_with(&self, divergent_bytes: Option<u64>, unconfirmed: &str) -> String {
        let waits = match (&self.risk, self.waits_kept) {
            (Some(risk), _) if self.synchronous => format!("acknowledged writes may be lost: {risk}"),
            (None, Some(true)) if self.synchronous => {
                "every synchronously acknowledged write kept".to_owned()
            }
            (Some(risk), _) => format!("writes that WAIT acknowledged may be lost: {risk}"),
            (None, Some(true)) => "every WAIT kept".to_owned(),
            (None, _) => "nothing was promoted".to_owned(),
        };
        match (divergent_bytes, self.bytes_at_least) {
            (_, Some(0)) if self.master_stopped && self.risk.is_none() => {
                format!("none: the successor had all that the old master had when it stopped; {waits}")
            }
            (Some(0), _) if self.risk.is_none() => {
                format!("none: {waits}, and the old master came back with nothing of its own")
            }
            (Some(bytes), _) => {
                let kept = match &self.saved_as {
                    Some(file) => format!("saved by that server as {file}"),
                    None => "which only the old master had".to_owned(),
                };
                format!("{} of {unconfirmed} writes, {kept}; {waits}", format_byte_count(bytes))
            }
            (None, Some(0)) if self.risk.is_none() => format!("none known: {waits}"),
            (None, Some(bytes)) => format!("at least {}; {waits}", format_byte_count(bytes)),
            (None, None) if self.waits_kept == Some(true) => format!("none known: {waits}"),
            (None, None) => waits,
        }
    }
}

/// `1 byte`, `2 bytes`.
pub(crate) fn format_byte_count(count: u64) -> String {
    format!("{count} byte{}", if count == 1 { "" } else { "s" })
}

impl Incident {
    pub(crate) fn id_of(group: &str, epoch: Epoch) -> String {
        format!("{group}-{epoch}")
    }

    /// A stored record as commands and the status show it.
    pub(crate) fn for_readers(mut self: Arc<Self>) -> Arc<Self> {
        // The status lists every record, so the usual one without a loss is not copied.
        let loss = &self.receipt;
        if loss.divergent_bytes.is_some() && (loss.known_loss_bytes() > 0 || loss.risk.is_some()) {
            Arc::make_mut(&mut self).receipt.correct_verdict();
        }
        if self.has_unmeasured_loss() {
            Arc::make_mut(&mut self).receipt.verdict = UNMEASURED_LOSS_VERDICT.to_owned();
        }
        self
    }

    /// Whether the verdict rests on the offset of a restarted master. That shows neither what the previous process had,
    /// nor what a stock master without a backlog has written since.
    fn has_unmeasured_loss(&self) -> bool {
        let loss = &self.receipt;
        self.may_have_restarted()
            && loss.waits_kept == Some(true)
            && !loss.synchronous
            && loss.verdict.starts_with("none")
    }

    pub(super) fn may_have_restarted(&self) -> bool {
        self.cause == "restarted"
            || (self.cause == FORCED_CAUSE && self.was_lost() && self.receipt.master_stopped)
    }

    /// The first step of this kind.
    pub(crate) fn step(&self, kind: StepKind) -> Option<&Step> {
        self.steps.iter().find(|step| step.step == kind)
    }

    /// Whether the old master had already stopped serving at the start, even if the failover was requested.
    pub(crate) fn was_lost(&self) -> bool {
        !self.planned || self.step(StepKind::LastAnswer).is_some()
    }

    /// The time of the earliest step.
    pub fn from_ms(&self) -> u64 {
        self.steps.iter().map(|step| step.at_ms).min().unwrap_or(0)
    }

    /// The replicas that follow the new master, in the order in which they did.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.step == StepKind::InSync)
    }

    /// A short description of the outcome, for headings.
    pub(crate) fn headline(&self) -> String {
        let from = &self.old_master;
        match (self.outcome, &self.successor) {
            (Outcome::Aborted, _) => format!("aborted, {from} stays master"),
            (Outcome::Kept, _) => format!("{from} keeps its role"),
            (_, Some(to)) => format!("{from} to {to}"),
            (_, None) => format!("{from}, no replica selected yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_report_states_only_known_facts() {
        let mut receipt = LossReport::default();
        receipt.settle();
        assert_eq!(receipt.verdict, "nothing was promoted");
        receipt.successor_offset = Some(900);
        receipt.waits_kept = Some(true);
        receipt.settle();
        assert_eq!(receipt.verdict, "none known: every WAIT kept");
        receipt.master_offset = Some(1000);
        receipt.settle();
        assert_eq!(receipt.verdict, "at least 100 bytes; every WAIT kept");
        receipt.divergent_bytes = Some(140);
        receipt.settle();
        assert_eq!(
            receipt.verdict,
            "140 bytes of unconfirmed writes, which only the old master had; every WAIT kept"
        );
        receipt.saved_as = Some("divergent-x-900-1040.resp".into());
        receipt.settle();
        assert!(receipt.verdict.contains("saved by that server as divergent-x-900-1040.resp"));
        receipt.risk = Some("only 1 was frozen".into());
        receipt.divergent_bytes = Some(0);
        receipt.settle();
        assert!(receipt.verdict.contains("may be lost: only 1 was frozen"), "{}", receipt.verdict);
    }

    #[test]
    fn returning_master_does_not_shrink_a_known_loss() {
        let mut receipt = LossReport {
            master_offset: Some(1000),
            successor_offset: Some(900),
            waits_kept: Some(true),
            divergent_bytes: Some(0),
            ..LossReport::default()
        };
        receipt.settle();
        assert_eq!(receipt.verdict, "at least 100 bytes; every WAIT kept");
        (receipt.divergent_bytes, receipt.saved_as) = (Some(40), Some("d.resp".into()));
        receipt.settle();
        assert_eq!(
            receipt.verdict,
            "at least 100 bytes; every WAIT kept; the old master saved 40 bytes as d.resp"
        );
        assert_eq!(receipt.known_loss_bytes(), 100);
        receipt.settle_as_stored();
        assert_eq!(
            receipt.verdict,
            "40 bytes of unpromised writes, saved by that server as d.resp; every WAIT kept"
        );
    }
}
