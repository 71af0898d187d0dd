//! Decides which of the committed servers were read. A bundled server counts at any address where its node uuid answers.

use super::Copies;
use crate::base::model::{Address, Offset};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Registry;

/// Whether the committed master, a bundled server, was restarted at the address of one of these replicas.
pub(super) fn master_moved(group: &Group, replicas: &Copies) -> bool {
    let node = node_of(group, &group.master);
    node.is_some() && replicas.values().any(|copy| copy.node.as_deref() == node)
}

/// If a replica has taken the master's address and the master was not read elsewhere, the address that the replica left.
/// For a server that the ledger does not know, only the master's own address can be named.
pub(super) fn swapped_master<'a>(
    group: &'a Group,
    master: Option<&FrozenReplica>,
    replicas: &Copies,
) -> Option<&'a Address> {
    let node = master?.node.as_deref()?;
    // A lost directory leaves no data, so a new node with data is a replica. Keeping it would be a promotion.
    let needs_master = group.may_have_acknowledged_alone() && master?.holds(group) > Some(0);
    let is_other_server =
        (master?.had_role || needs_master) && node_of(group, &group.master).is_some_and(|own| own != node);
    let left = group.replicas.iter().find(|address| node_of(group, address) == Some(node));
    let left = left.or(is_other_server.then_some(&group.master))?;
    // An empty server at that address proves nothing: it may be a new one, and the master may be at an unknown address.
    (!master_moved(group, replicas)).then_some(left)
}

/// The bundled servers that have synced from this group at another group's address, before it could record them.
pub(super) fn misplaced_copies(group: &Group, registry: &Registry) -> Vec<(Address, Offset)> {
    let foreign =
        registry.iter().filter(|(_, it)| it.group != group.name && it.ownership.foreign().is_some());
    Vec::from_iter(foreign.filter_map(|(address, server)| {
        let copy = FrozenReplica::from_facts(server.possibly_foreign_info()?)?;
        let is_unrecorded =
            copy.node.is_some() && group.servers.values().all(|record| record.node != copy.node);
        Some((address.clone(), copy.holds(group).filter(|_| is_unrecorded)?))
    }))
}

pub(super) fn was_read(
    group: &Group,
    address: &Address,
    master: Option<&FrozenReplica>,
    replicas: &Copies,
) -> bool {
    let mut members = group.sets.iter().filter_map(|set| set.members.get(address));
    if members.any(|member| replicas.values().any(|copy| copy.run_id == *member)) {
        return true;
    }
    let Some(node) = node_of(group, address) else {
        return was_unidentified_server_read(group, address, master, replicas);
    };
    if master.into_iter().chain(replicas.values()).any(|copy| copy.node.as_deref() == Some(node)) {
        return true;
    }
    // A new node at the address means that the directory is lost. Another of our nodes means that addresses were swapped.
    let is_ours = |node: &str| group.servers.values().any(|record| record.node.as_deref() == Some(node));
    replicas.get(address).is_some_and(|copy| !copy.node.as_deref().is_some_and(is_ours))
}

/// Whether a server was read whose node uuid is not known for certain. If the server of another address answers in its
/// place, the two may have swapped, so that address must be read too.
fn was_unidentified_server_read(
    group: &Group,
    address: &Address,
    master: Option<&FrozenReplica>,
    replicas: &Copies,
) -> bool {
    let recorded = |at: &Address| group.servers.get(at).and_then(|record| record.node.as_deref());
    if recorded(address).is_none() && !group.in_open_set(address) {
        // A server has moved to a new address, and displaced no other.
        return replicas.contains_key(address);
    }
    let mut visited = vec![address];
    let mut at = address;
    loop {
        let Some(copy) = (if *at == group.master { master } else { replicas.get(at) }) else { return false };
        let is_recorded_at =
            |other: &&Address| copy.node.is_some() && recorded(other) == copy.node.as_deref();
        match group.instances().find(is_recorded_at).filter(|_| !visited.iter().any(is_recorded_at)) {
            Some(left) => at = left,
            None => return true,
        }
        visited.push(at);
    }
}

/// The node that was committed for this address, unless the record is out of date or a copied directory shares it.
pub(super) fn node_of<'a>(group: &'a Group, address: &Address) -> Option<&'a str> {
    let record = group.servers.get(address)?;
    let committed = match *address == group.master {
        true => group.run_id.as_ref(),
        false => group.sets.iter().rev().find_map(|set| set.members.get(address)),
    };
    let current = committed.is_none() || committed == record.run_id.as_ref();
    let shared = group.servers.iter().any(|(other, theirs)| {
        other != address && theirs.node == record.node && (*other == group.master || group.in_open_set(other))
    });
    record.node.as_deref().filter(|_| current && !shared)
}
