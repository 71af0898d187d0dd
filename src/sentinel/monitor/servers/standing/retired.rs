//! Recognizes an old stock master at an address that has left the group. Only that server may be frozen.

use super::data::similar_key_count;
use crate::base::model::Address;
use crate::sentinel::ledger::{Group, RetiredServer};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::known_data::has_group_repl_id;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetiredIdentity {
    OldServer,
    Other,
    Unknown,
}

pub(crate) fn identify_retired(
    group: &Group,
    registry: &Registry,
    server: &RetiredServer,
    instance: &Instance,
    info: &InstanceInfo,
) -> RetiredIdentity {
    let last_info = |address: &Address| registry.get(address)?.last_known_info.as_ref();
    let is_member = info.run_id == group.run_id
        || group.instances().filter_map(last_info).any(|member| member.run_id == info.run_id);
    let has_other_fleet = instance.ownership.has_other_fleet() && !group.other_sentinels;
    if is_member || has_other_fleet || info.bundled.is_some() {
        return RetiredIdentity::Other;
    }
    let has_own_id = server.history.is_some() && [&info.history, &info.history2].contains(&&server.history);
    if has_own_id || has_group_repl_id(group, info) {
        return RetiredIdentity::OldServer;
    }
    let is_outside = |address: &Address| {
        !group.knows(address) && !group.ignores(address) && !group.retired.watched.contains_key(address)
    };
    let has_outside_replica = info.replicas.iter().any(|listed| is_outside(&listed.address));
    // An append-only file stores no replication ID, so the key count decides, as it does for a member.
    let loaded_similar_data = info.forgets_history
        && info.history2.is_none()
        && info.keys > 0
        && info.began_empty.is_none()
        && last_info(&group.master).is_some_and(|master| similar_key_count(info.keys, master.keys));
    if loaded_similar_data && !has_outside_replica && !server.was_unidentified {
        RetiredIdentity::OldServer
    } else {
        RetiredIdentity::Unknown
    }
}
