//! Proposes the successor that `decide` has chosen.
//!
//! Invariant: no successor is proposed while the old master may still hold a write lease.

use super::copies::GroupCopies;
use super::injected_bugs;
use super::next_step::Promotion;
use super::switchover::preferred;
use crate::base::model::{Address, Offset, lease};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::replicas::lease::{LeaseTracker, with_margin};
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};

pub(super) fn propose_after_lease(
    view: &GroupView,
    out: &mut Output,
    roles: &mut RoleSender,
    lease: &LeaseTracker,
    failover: &Failover,
    copies: &GroupCopies,
    Promotion { address, offset, risk }: Promotion,
) {
    let until = injected_bugs::change_lease_end(view, old_master_lease_end(view, lease, copies));
    if until > view.now {
        return out.check_again_at(until);
    }
    injected_bugs::promote_before_commit(view, out, roles, &address, failover.epoch);
    let (group, replicas) = (view.group, &copies.replicas);
    let chosen = &replicas[&address];
    let equals = replicas
        .iter()
        .filter(|(at, copy)| **at != address && copy.holds(group) == Some(offset))
        .filter(|(_, copy)| copy.beyond(group) >= chosen.beyond(group))
        .filter(|(_, copy)| copy.lacks_durability(group).is_none())
        .map(|(at, copy)| (at.clone(), copy.run_id.clone()))
        .collect();
    let offsets: Vec<(Address, Offset)> =
        replicas.iter().map(|(at, copy)| (at.clone(), copy.offset)).collect();
    let is_holder = chosen.holds(group).is_some();
    out.propose(Decision::Promote {
        group: group.name.clone(),
        epoch: failover.epoch,
        successor: address.clone(),
        run_id: chosen.run_id.clone(),
        offset,
        equals,
        offsets,
        risk,
        branch: chosen.history.clone().filter(|history| is_holder && group.history.as_ref() != Some(history)),
        apart: !is_holder,
    });
    preferred::remember(view, out, failover, replicas, &address, offset);
}

/// When the old master's write lease has certainly expired, whether granted by a sentinel or renewed by
/// acknowledgements of the now frozen replicas. A fenced master acknowledges nothing, so it needs no
/// wait.
fn old_master_lease_end(view: &GroupView, lease: &LeaseTracker, copies: &GroupCopies) -> Instant {
    if !view.group.bundled || copies.master.copy.is_some() {
        return view.now;
    }
    let Some(authority) = view.authority else { return view.now };
    let by_replicas = copies.replicas.values().filter_map(|f| f.heard_at).max();
    // A replica may have renewed the lease and then restarted, losing the time of that renewal. The freeze time is
    // used instead, where such a replica can be promoted.
    let fenced = copies.replicas.values().filter(|f| !f.has_damaged_files);
    let restarted = fenced.clone().map(|f| f.at).min().filter(|_| !view.group.settings.safe());
    let counts_by_disk = |f: &FrozenReplica| {
        view.group.has_writes_on_disk()
            || view.group.former_sets.is_some()
            || f.files.saved_by.as_ref().is_some_and(|run_id| view.group.counts_process(run_id))
    };
    let by_disk = fenced.filter(|f| counts_by_disk(f) && f.heard_at.is_none()).map(|f| f.at).max();
    let by_replicas = by_replicas.or(restarted).max(by_disk);
    // The master uses the last lease length it received, possibly from another leader.
    let granted = authority.lease + lease.earlier_excess();
    let lease_length = if lease.has_acknowledged(&view.group.master) { granted } else { authority.longest };
    let validity = lease::ack_validity_in(view.group.certain_durability(), lease_length);
    let renewed_until = by_replicas.map(|at| at + with_margin(validity));
    lease.end().max(renewed_until.unwrap_or(view.now))
}
