//! Decides whether the data at an address belongs to this group. If the address was reassigned to a server
//! with its own data, that server is never made a replica, which would wipe it, and never promoted. It is
//! reported as `+foreign-data` and keeps its data until an operator decides. At an old master's address it is
//! frozen, because it may be that master.
//!
//! A restarted stock server of the group has a new run id and possibly a new replication ID, and must be
//! readmitted at once. Redis 7 keeps the old ID in its RDB (as `master_replid2`), so there an unknown ID with
//! keys means foreign data. An AOF stores no ID, nor does Redis 6: there the key count is compared with the
//! last one seen. A server that lost its disk starts empty, and clients may write to it before the next
//! probe, so writes in the first seconds of a process do not count as a foreign data set.
//!
//! Bundled servers, and stock servers with links outside the group, are classified earlier (`servers`).
//! Invariants: this module sends no command that changes data, and a server that cannot be classified counts as
//! foreign if it has keys.
//!
//! The freeze follows the commit of `+foreign-data`. A frozen server without a replication ID otherwise counts as a
//! member, so the committed report is what protects its data after the sentinels restart.

use super::refusals::Refusals;
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::known_data::has_group_repl_id;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{Corrections, GroupView, Output};

/// Tolerated change in the key count between the last probe and the restart, however small the data set.
const KEYS_SLACK: u64 = 10;

/// After a longer absence, the last key count says nothing about how far the data set may have grown.
const RECENT: Duration = Duration::from_secs(600);

/// Whether the server holds keys with no evidence that they are the group's.
fn holds_foreign_data(group: &Group, address: &Address, instance: &Instance) -> bool {
    let Some(info) = instance.current().filter(|info| info.bundled.is_none()) else { return false };
    if info.keys == 0 || info.loading || group.history.is_none() || has_group_repl_id(group, info) {
        return false;
    }
    // A frozen server waits for a role from the sentinels. After a power cut, nothing else shows whose it is.
    // That does not apply to a reported server, which the sentinels may have frozen without knowing its data.
    let awaits_role = info.is_frozen() && info.forgets_history && !group.foreign.contains(address);
    let Some(own) = &instance.own else { return !awaits_role };
    let same_process = own.run_id.is_some() && own.run_id == info.run_id;
    let same_history = own.history.is_some() && [&info.history, &info.history2].contains(&&own.history);
    !(same_process || same_history || (info.forgets_history && similar_key_count(info.keys, own.keys)))
}

pub(super) fn similar_key_count(keys: u64, before: u64) -> bool {
    keys <= before * 2 + KEYS_SLACK && before <= keys * 2 + KEYS_SLACK
}

pub(crate) fn is_foreign_replica(view: &GroupView, address: &Address) -> bool {
    differs_from_group(view, address, committed_master_info(view))
}

/// Like [`is_foreign_replica`], but compares with the master's last INFO even if the master is gone. That is enough
/// to freeze a server, which keeps its data.
pub(crate) fn is_foreign_to_lost_master(view: &GroupView, address: &Address) -> bool {
    differs_from_group(view, address, view.master().and_then(|master| master.facts.as_ref()))
}

fn differs_from_group(view: &GroupView, address: &Address, master: Option<&InstanceInfo>) -> bool {
    let is_replica = *address != view.group.master;
    let foreign = |i: &Instance| {
        holds_foreign_data(view.group, address, i) && !matches_master_data(view, address, i, master)
    };
    is_replica && view.registry.get(address).is_some_and(foreign)
}

/// The INFO of the committed master, if that process still answers.
fn committed_master_info<'a>(view: &GroupView<'a>) -> Option<&'a InstanceInfo> {
    let info = view.master_info();
    info.filter(|info| info.run_id.is_some() && info.run_id == view.group.run_id && !info.loading)
}

/// Whether the server's data matches the master's. After a power cut no sentinel remembers what an
/// address held, and an AOF stores no replication ID. A server matches if it shares a replication ID with
/// the committed master, or if it belonged to the group and its key count fits the master's current one.
fn matches_master_data(
    view: &GroupView,
    address: &Address,
    instance: &Instance,
    master: Option<&InstanceInfo>,
) -> bool {
    let (Some(info), Some(master)) = (instance.current(), master) else {
        return false;
    };
    let theirs = [&master.history, &master.history2];
    let shared = [&info.history, &info.history2].iter().any(|id| id.is_some() && theirs.contains(id));
    // A server that this fleet never supervised is left to the operator. For the others, the last
    // recorded key count may be long out of date.
    let was_ours = match &instance.own {
        Some(_) => true,
        None => view.group.failovers > 0 && !view.group.foreign.contains(address),
    };
    // A fast-growing data set is larger now than at the restart, and was smaller at the last probe before
    // it.
    let grew = instance.own.as_ref().is_some_and(|own| {
        view.now.since(own.at) < RECENT && own.keys <= info.keys && info.keys <= master.keys
    });
    shared || (was_ours && info.forgets_history && (grew || similar_key_count(info.keys, master.keys)))
}

/// Reports foreign data once, and again when it ends: the server follows the master, is empty, or was
/// replaced.
pub(crate) fn report_foreign_data(view: &GroupView, out: &mut Output) {
    for address in view.group.instances() {
        let reported = view.group.foreign.contains(address);
        if let Some(reason) = view.registry.get(address).and_then(|known| known.ownership.foreign()) {
            if !reported {
                let text =
                    format!("#not a server of {}, so it is not reconfigured: {reason}", view.group.name);
                out.propose_event(view, address, EventKind::ForeignData, text);
            }
            continue;
        }
        let info = view.info(address);
        // It was made a replica externally, and shows its old data until it has synced.
        let follows = info.is_some_and(|info| info.follows(&view.group.master));
        let foreign = is_foreign_replica(view, address) && !follows;
        // Without the master, a server that was never seen before cannot be classified.
        let can_classify = committed_master_info(view).is_some()
            || view.registry.get(address).is_some_and(|instance| instance.own.is_some());
        if foreign && !reported && can_classify {
            let keys = info.map_or(0, |info| info.keys);
            let (name, master) = (&view.group.name, &view.group.master);
            let (treatment, unfreeze) = match is_old_master(view.group, address) {
                true => ("made read-only as a possible old master", ", then REPLICAOF NO ONE on it"),
                false => ("not reconfigured", ""),
            };
            let text = format!(
                "#keys {keys} not of {name}: {treatment}; to discard the keys, run REPLICAOF {} {} on it; \
                 to keep them, run vedette replica forget {name} {address}{unfreeze}",
                master.host, master.port
            );
            out.propose_event(view, address, EventKind::ForeignData, text);
        }
        let seen = view.registry.get(address).is_some_and(|i| i.current().is_some_and(|f| !f.loading));
        if reported && !foreign && seen {
            out.propose_event(view, address, EventKind::ForeignDataEnd, "");
        }
    }
}

fn is_old_master(group: &Group, address: &Address) -> bool {
    group.servers.get(address).is_some_and(|record| record.was_master)
}

/// Stops the writes of a master with unrecognized data at an old master's address (guarantee P3). The key count of
/// an old master can differ from its successor's by any amount.
///
/// The report must be committed first. Without it, a sentinel that restarts would take the frozen server for a
/// member and overwrite its data.
pub(crate) fn freeze_old_masters(
    view: &GroupView,
    out: &mut Output,
    corrections: &mut Corrections,
    refusals: &Refusals,
) {
    let group = view.group;
    // A recovered ledger may have missed a failover back to the old master.
    if group.policy.pause.is_some() || group.has_recovered_sync_set() {
        return;
    }
    for address in &group.foreign {
        let must_freeze = is_old_master(group, address)
            && view.info(address).is_some_and(InstanceInfo::is_master)
            && is_foreign_replica(view, address)
            && !view.in_maintenance(address)
            && refusals.replicaof_refusal(address).is_none();
        if must_freeze && corrections.send(view, out, address, Request::Freeze) {
            // Its clients ask for the master again only when they reconnect.
            out.send(view, address, Request::Disconnect { subscribers: false });
        }
    }
}
