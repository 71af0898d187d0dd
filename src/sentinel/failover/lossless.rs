//! Decides whether the servers that were read certainly hold every write that a synchronous group acknowledged.
//! The best of them can then take over without a data loss risk, even if all of them have restarted.

use crate::base::model::{Address, Durability, RunId};
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::copies::{UnreadReplicas, node_of};
use std::collections::BTreeMap;

/// `master` is the state of the restarted master, if it was read.
pub(super) fn hold_every_acknowledged_write(
    group: &Group,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> bool {
    let holders = replicas.iter().filter(|(_, copy)| copy.holds(group).is_some());
    let processes = holders.map(|(address, copy)| (address.clone(), copy.run_id.clone())).collect();
    match group.certain_durability() {
        Durability::Async => false,
        _ if group.promotion_rule(&processes) == Rule::Met => true,
        Durability::Sync => false,
        Durability::SyncDisk => disks_hold_every_write(group, master, replicas),
    }
}

/// A write is on the disks of the master and of the sync quorum, so a restarted server counts if it has loaded the
/// group's data from the same directory.
///
/// All servers must have been read, because a successor or a new member is accepted by the offset that it has
/// applied, which it may not have synced yet.
fn disks_hold_every_write(
    group: &Group,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> bool {
    let has_its_disk = |address: &Address| {
        let Some(node) = node_of(group, address) else { return false };
        master.into_iter().chain(replicas.values()).any(|copy| {
            copy.node.as_deref() == Some(node)
                && copy.durability_limit.is_none()
                && copy.holds(group).is_some()
        })
    };
    let members = group.sets.iter().flat_map(|set| &set.members);
    let intact: BTreeMap<Address, RunId> = members
        .filter(|(address, _)| has_its_disk(address))
        .map(|(at, run)| (at.clone(), run.clone()))
        .collect();
    let unread = UnreadReplicas::of(group, master, replicas);
    // What damaged a replica's files may also have shortened the master's, and the two cannot be compared.
    let is_master_complete = has_its_disk(&group.master) && unread.damaged.is_empty();
    unread.awaited.is_empty() && (is_master_complete || group.promotion_rule(&intact) == Rule::Met)
}
