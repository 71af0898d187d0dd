//! A replica that `vedette verify` found different has the newest writes. They may be confirmed, so another replica
//! can be promoted only after copying them. That must be a partial sync: a full sync would copy the difference too.
//!
//! A replica whose disk refuses writes is avoided in the same way.

use super::attempt::FailoverAttempt;
use super::successor;
use crate::base::model::Address;
use crate::base::model::condition::DIFFERENT_DATA;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::{Failover, Group};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Shorter than the failover timeout, because the differing replica can still be promoted.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

pub(crate) const REASON: &str = DIFFERENT_DATA;

fn is_avoided(group: &Group, registry: &Registry, address: &Address) -> bool {
    // A stock server that answers MISCONF serves no sync.
    let can_supply = |replica: &&Instance| replica.current_info().is_some_and(|info| info.bundled.is_some());
    group.differs(address)
        || registry.get(address).filter(can_supply).is_some_and(Instance::disk_refuses_writes)
}

/// If `chosen` differs or cannot write, the best other replica that can catch up from its backlog.
pub(super) fn replacement(
    group: &Group,
    registry: &Registry,
    frozen: &BTreeMap<Address, FrozenReplica>,
    chosen: &Address,
) -> Option<Address> {
    let source = frozen.get(chosen).filter(|_| is_avoided(group, registry, chosen))?;
    let backlog_start = registry.get(chosen)?.last_known_info.as_ref()?.backlog_start?;
    let mut candidates = frozen.clone();
    candidates.retain(|address, copy| {
        !group.differs(address)
            && (group.differs(chosen) || !registry.get(address).is_some_and(Instance::disk_refuses_writes))
            && !copy.apply_failed
            && copy.history == source.history
            && copy.offset >= backlog_start
            && copy.holds(group) < source.holds(group)
    });
    match successor::choose(group, &candidates, None, true) {
        successor::Choice::Promote(address, _) => Some(address),
        successor::Choice::NoCandidate(_) => None,
    }
}

/// The risk of promoting `chosen`, unless an operator named it.
pub(super) fn risk(group: &Group, failover: &Failover, chosen: &Address) -> Option<String> {
    (group.differs(chosen) && failover.target.as_ref() != Some(chosen))
        .then(|| format!("{chosen} {REASON}, and no other replica could take over"))
}

impl FailoverAttempt {
    /// Returns true while another replica is catching up in order to be promoted instead of `chosen`.
    pub(super) fn catch_up_from_differing(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
        chosen: &Address,
    ) -> bool {
        // A catch-up ends the attempt, and an operator's request is not retried.
        if failover.cause.planned() || view.now.since(self.since) > self.timeout(CATCH_UP_LIMIT, 20) {
            return false;
        }
        // The reply to FENCE can be newer than the INFO that shows where the backlog starts.
        let is_outdated = view
            .info(chosen)
            .zip(self.frozen.get(chosen))
            .is_some_and(|(info, frozen)| info.offset < frozen.offset);
        if is_outdated && is_avoided(view.group, view.registry, chosen) {
            out.ensure_info_requested(view, chosen);
            return true;
        }
        replacement(view.group, view.registry, &self.frozen, chosen)
            .is_some_and(|target| self.catch_up(view, out, roles, failover, (chosen.clone(), target)))
    }
}
