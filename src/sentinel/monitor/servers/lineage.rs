//! Relates replication IDs that the ledger does not know to those that it knows. A stock master starts a new ID
//! at every restart, and its replicas take that ID before a leader can commit it.

use crate::base::model::{Offset, ReplId};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::{Instance, Registry};

/// How many uncommitted replication IDs are remembered for one address.
const FORKS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Fork {
    history: ReplId,
    parent: ReplId,
    offset: Offset,
}

/// The uncommitted replication IDs that were seen at one address, newest first. They outlast the process that
/// started them, because its replicas may then hold the only copy.
#[derive(Clone, Debug, Default)]
pub struct Forks(Vec<Fork>);

/// Fills in each replica's previous replication ID from the server that started the current one, since only
/// that server knows the fork point. A replica shows no earlier ID after a full sync, and its own old offset
/// after a partial one.
pub(super) fn complete_lineage(group: &Group, registry: &mut Registry) {
    for address in group.instances() {
        if let Some(instance) = registry.get_mut(address) {
            record_fork(group, instance);
        }
    }
    for address in group.instances() {
        let Some(facts) = registry.get(address).and_then(Instance::possibly_foreign_info) else { continue };
        if facts.is_master() || facts.history.as_ref().is_none_or(|history| group.has_had(history)) {
            continue;
        }
        let is_origin = |fork: &&Fork| {
            facts.history.as_ref() == Some(&fork.history)
                && facts.history2.as_ref().is_none_or(|parent| *parent == fork.parent)
        };
        let all = group.instances().filter_map(|other| registry.get(other)).flat_map(|other| &other.forks.0);
        let origin = all.filter(is_origin).max_by_key(|fork| fork.offset).cloned();
        let facts = registry.get_mut(address).and_then(|instance| instance.last_known_info.as_mut());
        if let Some((facts, origin)) = facts.zip(origin) {
            (facts.history2, facts.offset2) = (Some(origin.parent), origin.offset);
        }
    }
}

fn record_fork(group: &Group, instance: &mut Instance) {
    let Some(facts) = &instance.last_known_info else { return };
    let uncommitted = facts.history.as_ref().filter(|history| !group.has_had(history));
    let Some((history, parent)) = uncommitted.zip(facts.history2.as_ref()) else { return };
    let fork = Fork { history: history.clone(), parent: parent.clone(), offset: facts.offset2 };
    let forks = &mut instance.forks.0;
    if !forks.contains(&fork) {
        forks.insert(0, fork);
        forks.truncate(FORKS_MAX);
    }
}
