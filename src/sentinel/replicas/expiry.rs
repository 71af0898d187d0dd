//! Removes replicas that are permanently gone, as SENTINEL RESET would: those that were down and listed by no
//! master for the group's `forget-replicas-after`.
//!
//! A replica is never removed during a failover, while it counts for WAIT, while a master lists it, while it
//! is in maintenance, or before this process has observed its absence itself. The start of the absence is
//! committed (`ledger::Group::gone_since`), so it survives a leader change.

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::RetiredChange;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::records::displaced_node;
use crate::sentinel::monitor::servers::{lost_data, misplaced};
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Redis lists a silent replica for another minute, a bundled master for less. A replica that is still listed
/// this soon after going down is not worth a log entry.
const STILL_LISTED_GRACE_MS: u64 = 30_000;
/// An older replica list proves nothing.
const LIST_AGE_MAX: Duration = Duration::from_secs(30);
/// How long the leader itself must have seen the replica silent. The committed time is wall-clock time, and a
/// leader whose clock is ahead must not act on it at once.
const SILENCE_MIN: Duration = Duration::from_secs(30);
/// How long a replaced address stays monitored, in case its server is only slow to return.
const REPLACED_KEPT_FOR: Duration = Duration::from_secs(600);
const NEVER_ANSWERED: &str = "nothing answers at this address from the configuration file";

/// Whether this replica's node id now answers at another address of the group, so its directory has
/// moved.
pub(super) fn has_moved(view: &GroupView, replica: &Address) -> bool {
    let Some(left) = view.registry.get(replica).filter(|left| left.current_info().is_none()) else {
        return false;
    };
    let committed = view.group.servers.get(replica).and_then(|record| record.node.as_deref());
    let seen =
        left.last_known_info.as_ref().filter(|_| left.ownership.is_ours()).and_then(InstanceInfo::node);
    let Some(node) = committed.or(seen).filter(|_| !left.up() || !left.ownership.is_ours()) else {
        return false;
    };
    // A server that was up before this replica went silent runs on a copy of the directory, so it is not
    // the same node.
    let here = |other: &Address| {
        let other = view.registry.get(other).filter(|other| other.link_since >= left.valid_at);
        other.and_then(Instance::current_info).and_then(InstanceInfo::node) == Some(node)
    };
    view.group.instances().any(|other| other != replica && here(other))
}

/// A host name from the configuration file is never removed, because it may still resolve to one of the
/// group's servers after all IP addresses have changed.
fn is_kept_permanently(configured: &[Address], replica: &Address) -> bool {
    !replica.is_ip() && configured.contains(replica)
}

/// Whether this address from the configuration file was tried while all servers were down, and all of them have since
/// returned elsewhere. The file then names a host that has left.
fn is_outdated_address(view: &GroupView, configured: &[Address], replica: &Address) -> bool {
    let is_unused = |address: &Address| {
        view.group.servers.get(address).is_some_and(|record| record.replaced && record.run_id.is_none())
            && view.registry.get(address).is_some_and(|instance| !instance.ever_valid)
    };
    view.group.bundled
        && configured.contains(replica)
        && is_unused(replica)
        && view.group.absence(replica).is_some_and(|absence| absence.covered)
        && view.group.down.contains(replica)
        && view.group.replicas.iter().all(|other| is_unused(other) || view.info(other).is_some())
        && is_unlisted(view, replica)
}

/// Why this address no longer belongs to the group, if so.
fn obsolete_reason(view: &GroupView, configured: &[Address], replica: &Address) -> Option<&'static str> {
    let instance = view.registry.get(replica)?;
    if is_outdated_address(view, configured, replica) {
        return Some(NEVER_ANSWERED);
    }
    if view.group.in_open_set(replica) || is_kept_permanently(configured, replica) {
        return None;
    }
    // It would be discovered again, and the verdict would be lost.
    let is_listed = || view.group.instances().filter_map(|at| view.info(at)).any(|info| info.lists(replica));
    if instance.ownership.is_duplicate() && (instance.up() || is_listed()) {
        return None;
    }
    // It stays reported until an operator has decided about its data.
    if instance.possibly_foreign_info().is_some_and(|info| lost_data::is_held_by(view.group, info)) {
        return None;
    }
    if instance.ownership.is_alias() {
        let recorded = view.group.servers.values().any(|record| record.listed_as.as_ref() == Some(replica));
        return (replica.is_ip() && (recorded || is_unlisted(view, replica)))
            .then_some("it is known by another name");
    }
    if has_moved(view, replica) && displaced_node(view.group, view.registry, replica).is_none() {
        return Some("it has another address now");
    }
    let covered = view.group.absence(replica).is_some_and(|absence| absence.covered);
    if !covered || !view.group.down.contains(replica) || view.in_maintenance(replica) {
        return None;
    }
    let reason = match instance.ownership.foreign() {
        // Its own server may still run, and could not be told from the others once its record is gone.
        Some(_) if misplaced::may_be_cached(view.group, view.registry, replica, view.now) => return None,
        Some(_) if view.group.foreign.contains(replica) => {
            "a server of another installation has the address now"
        }
        None if view.group.is_replaced(replica)
            && view.group.settings.policy.forget_replicas_after_ms > 0
            && instance.silence(view.now) >= REPLACED_KEPT_FOR =>
        {
            "it was replaced"
        }
        // It was tried while the master was silent, and the master shows that the file is outdated.
        None if view.group.is_replaced(replica)
            && !instance.ever_valid
            && view.group.servers.get(replica).is_some_and(|record| record.run_id.is_none())
            && configured.contains(replica)
            && !configured.contains(&view.group.master) =>
        {
            NEVER_ANSWERED
        }
        _ => return None,
    };
    is_unlisted(view, replica).then_some(reason)
}

/// Whether the master's recent INFO omits this replica, so that discovery will not add it again. Other
/// masters are ignored: their group cannot monitor the address until this group removes it.
fn is_unlisted(view: &GroupView, replica: &Address) -> bool {
    list_is_fresh(view) && !view.master_info().is_some_and(|info| info.lists(replica))
}

fn remove_obsolete_replicas(view: &GroupView, out: &mut Output, configured: &[Address]) {
    let mut by_reason: BTreeMap<&str, Vec<Address>> = BTreeMap::new();
    // An address at which an old master may still serve is kept until that server has been told of the
    // new master.
    for replica in view.group.replicas.iter().filter(|replica| !view.group.unheard.contains(*replica)) {
        if let Some(reason) = obsolete_reason(view, configured, replica) {
            by_reason.entry(reason).or_default().push(replica.clone());
        }
    }
    for (reason, replicas) in by_reason {
        for replica in replicas.iter().filter(|replica| view.group.foreign.contains(*replica)) {
            out.propose_event(view, replica, EventKind::ForeignDataEnd, "");
        }
        let (group, reason) = (view.group.name.clone(), reason.to_owned());
        out.propose(Decision::Dismiss { group: group.clone(), replicas: replicas.clone(), reason });
        for address in replicas.into_iter().filter(|replica| view.group.foreign.contains(replica)) {
            out.propose(Decision::Retired { group: group.clone(), address, change: RetiredChange::Unwatch });
        }
    }
}

/// Removes the replicas that `ignore-replicas` lists, once the remaining members hold their confirmed writes. Without
/// a working master they stay, because one may have the only copy.
fn remove_ignored_replicas(view: &GroupView, out: &mut Output) {
    let group = view.group;
    let is_due = |replica: &&Address| group.ignores(replica) && !group.in_open_set(replica);
    let replicas: Vec<Address> = group.replicas.iter().filter(is_due).cloned().collect();
    if replicas.is_empty() || !view.master_matches_ledger() {
        return;
    }
    for replica in &replicas {
        if group.unheard.contains(replica) {
            out.propose(Decision::ReplicaLost { group: group.name.clone(), replica: replica.clone() });
        }
        if group.foreign.contains(replica) {
            out.propose_event(view, replica, EventKind::ForeignDataEnd, "");
        }
    }
    let reason = "it is listed in ignore-replicas".to_owned();
    out.propose(Decision::Dismiss { group: group.name.clone(), replicas, reason });
}

pub(crate) fn forget_absent_replicas(view: &GroupView, out: &mut Output, configured: &[Address]) {
    if view.group.failover.is_none() {
        remove_ignored_replicas(view, out);
        remove_obsolete_replicas(view, out, configured);
    }
    if view.group.failover.is_some() || view.group.down.is_empty() || !list_is_fresh(view) {
        return;
    }
    let after_ms = view.group.settings.policy.forget_replicas_after_ms;
    let mut decisions = Vec::new();
    for replica in view
        .group
        .down
        .iter()
        .filter(|at| view.group.replicas.contains(*at) && !is_kept_permanently(configured, at))
    {
        let group = view.group.name.clone();
        let listed = view.master_info().is_some_and(|info| lists(info, replica));
        match (view.group.gone_since.get(replica), listed || view.in_maintenance(replica)) {
            (Some(since_ms), true) if view.wall_ms.saturating_sub(*since_ms) > STILL_LISTED_GRACE_MS => {
                decisions.push(Decision::Gone { group, replica: replica.clone(), gone: false });
            }
            (None, false) if !is_listed(view, replica) => {
                decisions.push(Decision::Gone { group, replica: replica.clone(), gone: true });
            }
            (Some(since_ms), false)
                if view.group.may_forget(replica, *since_ms, view.wall_ms)
                    && silent_for(view, replica, after_ms)
                    && !is_listed(view, replica) =>
            {
                let (replica, since_ms) = (replica.clone(), *since_ms);
                decisions.push(Decision::Forget { group, replica, since_ms });
            }
            _ => {}
        }
    }
    out.propose_all(decisions);
}

/// Whether the committed master is healthy and listed its replicas recently.
fn list_is_fresh(view: &GroupView) -> bool {
    let is_healthy = view.master().is_some_and(|master| {
        let asked_at = master.current_info().map(|info| info.asked_at);
        !sdown::suspect(master, view.group, view.now)
            && asked_at.is_some_and(|at| view.now.since(at) < LIST_AGE_MAX)
    });
    is_healthy && view.master_matches_ledger()
}

/// Whether any monitored master lists the replica. Scans all instances, so callers test it last.
fn is_listed(view: &GroupView, replica: &Address) -> bool {
    let lists = |info| lists(info, replica);
    view.registry.iter().any(|(_, instance)| instance.current_info().is_some_and(lists))
}

fn silent_for(view: &GroupView, replica: &Address, after_ms: u64) -> bool {
    let needed = Duration::from_millis(after_ms).min(SILENCE_MIN);
    view.registry.get(replica).map(|i: &Instance| i.silence(view.now)).is_some_and(|s| s >= needed)
}

fn lists(info: &InstanceInfo, replica: &Address) -> bool {
    info.is_master() && info.lists(replica)
}
