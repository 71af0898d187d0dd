//! Makes a forced failover finish if any replica can take over.

use super::attempt::FailoverAttempt;
use super::successor::{self, Choice};
use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, Offset};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Failover, Group};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::coverage::Copies;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Begins the next attempt of an aborted forced failover, if one is due.
pub(super) fn begin_retry(view: &GroupView, out: &mut Output) {
    let Some(retry) = &view.group.forced_retry else { return };
    out.poll_info_now();
    out.propose(Decision::Begin {
        group: view.group.name.clone(),
        after: view.group.last_epoch,
        cause: Cause::Forced,
        target: retry.target.clone(),
        timeout_ms: 0,
    });
}

/// What a forced failover promotes if no replica holds the committed replication history. The attempt and the remedy
/// both ask here. A server whose data looks foreign comes last, because it must not replace a copy of the group's.
pub(super) fn last_resort(view: &GroupView, copies: &Copies) -> Option<(Address, Offset)> {
    [false, true].into_iter().find_map(|overrides_guess| {
        successor::last_resort(view.group, &promotable(view, copies, overrides_guess))
    })
}

/// The copies that may become the group's data although they lack its replication IDs.
pub(super) fn promotable(view: &GroupView, copies: &Copies, overrides_guess: bool) -> Copies {
    let mut copies = copies.clone();
    copies.retain(|address, copy| view.standing(address).may_be_promoted(copy, overrides_guess));
    copies
}

impl FailoverAttempt {
    /// The frozen replicas that this attempt may promote.
    pub(super) fn candidates(&self, failover: &Failover) -> BTreeMap<Address, FrozenReplica> {
        let mut candidates = self.frozen.clone();
        candidates.retain(|address, _| {
            let has_failed = failover.retry.as_ref().is_some_and(|retry| retry.failed.contains(address));
            !has_failed && failover.wanted().is_none_or(|wanted| wanted == address)
        });
        // Priority 0 keeps a replica from being chosen for the operator, not by the operator.
        let target = failover.target.as_ref().filter(|_| failover.cause == Cause::Forced);
        if let Some(chosen) = target.and_then(|target| candidates.get_mut(target)) {
            chosen.priority = chosen.priority.max(1);
        }
        candidates
    }

    /// A replica that the operator named is chosen even if another has more data. The leader's own standby is not.
    pub(super) fn forced_choice(&self, group: &Group, failover: &Failover) -> Choice {
        match failover.wanted() {
            Some(wanted) if !self.frozen.contains_key(wanted) => {
                Choice::NoCandidate(format!("{wanted} did not confirm that it stopped replicating"))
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
