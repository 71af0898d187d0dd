//! Decides whether the keys at an address are the group's.
//!
//! A restarted stock server of the group has a new run id and possibly a new replication ID, and must be
//! readmitted at once. Redis 7 keeps the old ID in its RDB (as `master_replid2`), so there an unknown ID with
//! keys means foreign data. An AOF stores no ID, nor does Redis 6: there the key count is compared with the
//! last one seen. A server that lost its disk starts empty, and clients may write to it before the next
//! probe, so writes in the first seconds of a process do not count as a foreign data set.
//!
//! Bundled servers, and stock servers with links outside the group, are classified earlier (`classify`).
//! A server that cannot be classified counts as foreign if it has keys.

use super::Standing;
use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::known_data::has_group_repl_id;

/// Tolerated change in the key count between the last probe and the restart, however small the data set.
const KEYS_SLACK: u64 = 10;

/// After a longer absence, the last key count says nothing about how far the data set may have grown.
const RECENT: Duration = Duration::from_secs(600);

/// Whether the server holds keys with no evidence that they are the group's.
fn has_unexplained_keys(group: &Group, address: &Address, instance: &Instance) -> bool {
    let Some(info) = instance.current_info().filter(|info| info.bundled.is_none()) else { return false };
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

/// Whether this is a replica whose data is neither known as the group's nor matches `master`.
pub(super) fn is_foreign(standing: Standing<'_>, master: Option<&InstanceInfo>) -> bool {
    let Standing { group, address, server, .. } = standing;
    let is_foreign = |server: &Instance| {
        has_unexplained_keys(group, address, server) && !matches_master_data(standing, server, master)
    };
    *address != group.master && server.is_some_and(is_foreign)
}

/// The INFO of the committed master, if that process still answers.
pub(crate) fn committed_master_info<'a>(group: &Group, registry: &'a Registry) -> Option<&'a InstanceInfo> {
    let info = registry.get(&group.master)?.current_info();
    info.filter(|info| info.run_id.is_some() && info.run_id == group.run_id && !info.loading)
}

/// Whether the server's data matches the master's. After a power cut no sentinel remembers what an
/// address held, and an AOF stores no replication ID. A server matches if it shares a replication ID with
/// the committed master, or if it belonged to the group and its key count fits the master's current one.
fn matches_master_data(standing: Standing<'_>, instance: &Instance, master: Option<&InstanceInfo>) -> bool {
    let (Some(info), Some(master)) = (instance.current_info(), master) else {
        return false;
    };
    let theirs = [&master.history, &master.history2];
    let shared = [&info.history, &info.history2].iter().any(|id| id.is_some() && theirs.contains(id));
    // A server that this fleet never supervised is left to the operator. For the others, the last
    // recorded key count may be long out of date.
    let was_ours = match &instance.own {
        Some(_) => true,
        None => standing.group.failovers > 0 && !standing.group.foreign.contains(standing.address),
    };
    // A fast-growing data set is larger now than at the restart, and was smaller at the last probe before
    // it.
    let grew = instance.own.as_ref().is_some_and(|own| {
        standing.now.since(own.at) < RECENT && own.keys <= info.keys && info.keys <= master.keys
    });
    let fits = grew || similar_key_count(info.keys, master.keys) || is_of_old_site(standing, instance);
    shared || (was_ours && info.forgets_history && fits)
}

/// Whether the server is in the site that a takeover gave up, and this sentinel has not seen it since. The takeover
/// restarted the sentinels, so its last key count is unknown, and the master's may have changed by any amount.
fn is_of_old_site(standing: Standing<'_>, instance: &Instance) -> bool {
    standing.group.recovered.is_some()
        && standing.group.is_standby(standing.address)
        && instance.own.is_none()
}

/// Whether this replica has resynced from an unrelated server that took over one of the group's addresses.
pub(super) fn came_from_foreign_server(standing: Standing<'_>, copy: &FrozenReplica) -> bool {
    let known = standing.group.instances().filter_map(|address| standing.registry.get(address));
    let foreign = known.filter(|instance| instance.ownership.foreign().is_some());
    foreign
        .filter_map(|instance| instance.last_known_info.as_ref()?.history.as_ref())
        .any(|theirs| copy.history.iter().chain(&copy.history2).any(|own| own == theirs))
}

/// Until the group has an id, a server that stores one cannot be told from that of another group.
pub(super) fn may_belong_to_other_group(standing: Standing<'_>, info: &InstanceInfo) -> bool {
    let shares_nothing =
        |master: &InstanceInfo| info.fork(standing.group, master).is_some_and(|(_, shared)| shared == 0);
    standing.group.id.is_none()
        && info.bundled.as_ref().is_some_and(|bundled| bundled.group_id.is_some())
        && standing.master_info().is_some_and(shares_nothing)
}
