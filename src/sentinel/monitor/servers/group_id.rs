//! Chooses a group's ID. An ID that its servers already store is reused, so the ID survives when the fleet
//! loses its ledger or the group is removed and added again.

use crate::base::model::GroupId;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;
use sha2::{Digest, Sha256};

/// The ID to commit for a group that has none and whose master matches the ledger. Returns `None` while a
/// server that may store an ID has not answered `INFO`.
pub(crate) fn choose(group: &Group, registry: &Registry, now: Instant) -> Option<GroupId> {
    let master = registry.get(&group.master)?.current_info()?;
    let history = group.history.as_ref()?;
    let all = group.instances().filter_map(|address| registry.get(address).and_then(Instance::current_info));
    let mut same_history = all.filter(|facts| facts.history.as_ref() == Some(history));
    if let Some(id) = same_history.find_map(|facts| facts.bundled.as_ref()?.group_id.clone()) {
        return Some(id);
    }
    // A bundled master gets the id first, so only the replicas of a stock master can have one that it lacks.
    let awaits_info = |replica: &Instance| {
        replica.possibly_foreign_info().is_none() && !sdown::suspect(replica, group, now)
    };
    let waits = master.replicas.iter().any(|listed| registry.get(&listed.address).is_some_and(awaits_info));
    if master.bundled.is_none() && waits {
        return None;
    }
    // The core has no randomness of its own; the replication ID is 160 random bits.
    let hash = Sha256::new().chain_update(&group.name).chain_update([0]).chain_update(history.as_str());
    hash.finalize().first_chunk().copied().map(GroupId::from_bytes)
}
