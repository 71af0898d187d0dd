//! Detects one server under several addresses, as when the configuration names `redis-a` and the master lists an IP
//! address, or when a host has two IP addresses. One run ID is one server, so no DNS lookup is needed.
//!
//! One process counts once for WAIT and for a promotion, and a replica is not re-pointed from one name of its
//! master to another.

use crate::base::model::Address;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::{Instance, Registry};

/// The other addresses of the group at which this process answers.
pub(super) fn same_process<'a>(
    group: &'a Group,
    registry: &'a Registry,
    address: &'a Address,
) -> impl Iterator<Item = &'a Address> {
    let run_id = |address: &Address| registry.get(address)?.possibly_foreign_info()?.run_id.as_ref();
    let own = run_id(address);
    group.instances().filter(move |other| own.is_some() && *other != address && run_id(other) == own)
}

/// Whether the process at `replica` has another address that is preferred. The master's address ranks first,
/// then a host name, because it survives an IP change. Then comes the address that the master lists. While it
/// lists none, the address in the sync set keeps its place.
pub(super) fn is_alias(group: &Group, registry: &Registry, replica: &Address) -> bool {
    let master = registry.get(&group.master).and_then(Instance::possibly_foreign_info);
    let rank = |address: &Address| {
        let listed = master.is_some_and(|facts| facts.lists(address));
        let by_name = !address.is_ip();
        let is_member = address.is_ip() && group.in_open_set(address);
        (*address == group.master, by_name, listed, is_member, address.clone())
    };
    same_process(group, registry, replica).any(|other| rank(other) > rank(replica))
}

/// Rewrites the master address of replicas that follow the master under another of its names.
pub(super) fn resolve_master_aliases(group: &Group, registry: &mut Registry) {
    let committed = &group.master;
    let Some(master) = registry.get(committed).and_then(Instance::current_info).filter(|f| f.is_master())
    else {
        return;
    };
    let follows_by_name = |address: &&Address| {
        let Some(facts) = registry.get(address).and_then(Instance::current_info) else { return false };
        let other = facts.master.as_ref().filter(|other| *other != committed);
        if !other.is_some_and(|other| other.port == committed.port && !(other.is_ip() && committed.is_ip())) {
            return false;
        }
        let recorded = facts.run_id.as_ref().map(|run_id| group.listed_address(address, run_id));
        let names: Vec<&Address> =
            same_process(group, registry, address).chain([*address]).chain(recorded).collect();
        facts.link_up
            && facts.history == master.history
            && master.replicas.iter().any(|listed| listed.online && names.contains(&&listed.address))
    };
    let found: Vec<&Address> = group.replicas.iter().filter(follows_by_name).collect();
    for address in found {
        if let Some(facts) = registry.get_mut(address).and_then(|instance| instance.last_known_info.as_mut())
        {
            facts.master = Some(committed.clone());
        }
    }
}
