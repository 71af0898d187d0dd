//! Decides when clients must not be sent to the committed master. This covers the time until a failover
//! replaces it, which may be long if a guard holds the failover back.

use crate::base::model::Address;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Registry;

/// Why the master's address is withheld from clients, if it is.
pub(crate) fn withheld(group: &Group, registry: &Registry) -> Option<&'static str> {
    let master = registry.get(&group.master)?;
    if master.ownership.foreign().is_some() {
        return Some("another server answers at its address");
    }
    // The address is then only the one in the configuration file, which may predate a failover.
    if group.run_id.is_none() && master.ownership.fleet_conflict().is_some() {
        return Some("another fleet supervises the group");
    }
    is_emptied(group, registry).then_some("it restarted without its data")
}

/// Whether a new process without the group's data answers at the master's address while a replica may still
/// have that data.
pub(crate) fn is_emptied(group: &Group, registry: &Registry) -> bool {
    let last_seen = |address: &Address| registry.get(address)?.last_known_info.as_ref();
    let Some(master) = last_seen(&group.master) else { return false };
    if group.run_id.is_none() || master.run_id == group.run_id || master.loading {
        return false;
    }
    let holds = |facts: &InstanceInfo| {
        FrozenReplica::from_facts(facts).and_then(|copy| copy.holds(group)).is_some_and(|n| n > 0)
    };
    // Keys written since an empty start do not count as the group's data. Keys loaded from an AOF do,
    // although they have no offset.
    let loaded = master.bundled.is_none() && master.keys > 0 && master.began_empty.is_none();
    if loaded || holds(master) {
        return false;
    }
    group.replicas.iter().any(|replica| match last_seen(replica) {
        Some(facts) => holds(facts) && facts.keys > 0,
        None => group.in_open_set(replica) || group.absence(replica).is_some_and(|absence| absence.up_to > 0),
    })
}
