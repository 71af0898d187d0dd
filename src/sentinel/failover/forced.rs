//! Makes a forced failover finish if any replica can take over.
//!
//! An epoch allows one successor. If that replica fails, the attempt must abort, so the leader repeats the
//! operator's request in a new epoch.

use super::attempt::FailoverAttempt;
use super::successor::{self, Choice};
use crate::model::incident::format_byte_count;
use crate::model::{Address, Epoch, Offset};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, Group};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::{BTreeMap, BTreeSet};

/// A forced failover that continues after an aborted attempt.
#[derive(Clone, Debug)]
pub(super) struct ForcedRetry {
    aborted: Epoch,
    attempts: usize,
    target: Option<Address>,
    /// Replicas that did not become master when told to.
    failed: BTreeSet<Address>,
}

impl ForcedRetry {
    /// The retry that follows this abort, if another attempt could end differently.
    pub(super) fn after(
        previous: Option<&ForcedRetry>,
        group: &Group,
        failover: &Failover,
        kind: AbortKind,
    ) -> Option<Self> {
        let committed = failover.successor.as_ref().or(failover.wanted());
        let mut failed = previous.map(|retry| retry.failed.clone()).unwrap_or_default();
        failed.extend(committed.filter(|_| kind == AbortKind::ReplicaTimeout).cloned());
        let may_help = match kind {
            AbortKind::CaughtUp => true,
            AbortKind::Vetoed => false,
            _ => {
                let is_untried = |replica| Some(replica) != committed && !failed.contains(replica);
                failover.target.is_none() && committed.is_some() && group.replicas.iter().any(is_untried)
            }
        };
        let attempts = previous.map_or(1, |retry| retry.attempts + 1);
        (failover.cause == Cause::Forced && may_help && attempts <= group.replicas.len()).then(|| {
            ForcedRetry { aborted: failover.epoch, attempts, target: failover.target.clone(), failed }
        })
    }

    pub(super) fn is_continued_by(&self, failover: &Failover) -> bool {
        failover.cause == Cause::Forced && failover.epoch > self.aborted && failover.target == self.target
    }

    pub(super) fn begin(&self, view: &GroupView, out: &mut Output) {
        out.poll_info_now();
        out.propose(Decision::Begin {
            group: view.group.name.clone(),
            after: view.group.last_epoch,
            cause: Cause::Forced,
            target: self.target.clone(),
            timeout_ms: 0,
        });
    }
}

impl FailoverAttempt {
    /// The frozen replicas that this attempt may promote.
    pub(super) fn candidates(&self, failover: &Failover) -> BTreeMap<Address, FrozenReplica> {
        let mut candidates = self.frozen.clone();
        candidates.retain(|address, _| {
            let has_failed = self.continues.as_ref().is_some_and(|retry| retry.failed.contains(address));
            !has_failed && failover.wanted().is_none_or(|wanted| wanted == address)
        });
        candidates
    }

    /// A replica that the operator named is chosen even if another has more data. The leader's own standby is not.
    pub(super) fn forced_choice(&self, group: &Group, failover: &Failover) -> Choice {
        match failover.wanted() {
            Some(wanted) if !self.frozen.contains_key(wanted) => {
                Choice::Nobody(format!("{wanted} did not confirm that it stopped replicating"))
            }
            Some(standby) if failover.target.is_none() => {
                successor::choose(group, &self.frozen, Some(standby), true)
            }
            target => successor::choose(group, &self.candidates(failover), target, true),
        }
    }

    /// Describes the writes that another replica has beyond a successor at `offset`.
    pub(super) fn loss_to_other_replica(&self, group: &Group, offset: Offset) -> Option<String> {
        let held = self.frozen.iter().filter_map(|(address, copy)| Some((copy.holds(group)?, address)));
        let (most, address) = held.max().filter(|(most, _)| *most > offset)?;
        Some(format!("{address} holds {} more", format_byte_count(most - offset)))
    }
}
