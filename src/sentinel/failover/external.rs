//! Detects an external role change on stock servers, made with FAILOVER or a manual REPLICAOF: the committed
//! master now replicates from another master. The fleet adopts that change. A new selection could promote a
//! replica that missed the writes since, and overwrite the live master with it.

use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, Offset, ReplId, RunId};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};

#[derive(Debug)]
pub(crate) enum Change {
    Done(NewMaster),
    /// The old master now replicates the same data set from a server that is not monitored yet.
    ToUnknown(Address),
}

#[derive(Debug)]
pub(crate) struct NewMaster {
    pub address: Address,
    pub run_id: RunId,
    pub history: ReplId,
    pub bundled: bool,
    /// The offset up to which it shares the committed replication history. `None`: the role moved more than
    /// once since.
    pub fork: Option<Offset>,
    /// The offset of each reachable server.
    pub offsets: Vec<(Address, Offset)>,
    /// Another server holds writes that the new master may lack.
    pub risk: Option<String>,
}

pub(crate) fn change(group: &Group, registry: &Registry) -> Option<Change> {
    let current = |address: &Address| registry.get(address).and_then(Instance::current_info);
    let old = current(&group.master).filter(|old| !group.bundled && old.run_id == group.run_id)?;
    let followed = old.master.as_ref()?;
    let is_followed = |address: &Address, info: &InstanceInfo| {
        let same_stream = old.link_up && old.history == info.history;
        info.is_master()
            && !info.loading
            && info.supervised().is_none()
            && (address == followed || same_stream)
    };
    let mut replicas = group.replicas.iter().filter_map(|address| Some((address, current(address)?)));
    let Some((address, info)) = replicas.find(|(address, info)| is_followed(address, info)) else {
        let continued = old.link_up && old.history2.is_some() && old.history2 == group.history;
        return (continued && registry.get(followed).is_none()).then(|| Change::ToUnknown(followed.clone()));
    };
    let run_id = info.run_id.clone()?;
    let fork = info.history2.as_ref().and_then(|before| group.share(before, info.offset2));
    let was_in_sync = group.sets.iter().any(|set| set.members.get(address) == Some(&run_id));
    if fork.is_none() && !was_in_sync {
        return None;
    }
    let copies = || group.instances().filter_map(|at| Some((at, FrozenReplica::from_facts(current(at)?)?)));
    let ahead = copies().filter(|(_, copy)| copy.history != info.history).find_map(|(at, copy)| {
        let held = copy.holds(group)?;
        match fork {
            Some(fork) => (held > fork)
                .then(|| format!("{at} holds {} that {address} lacks", format_byte_count(held - fork))),
            None => Some(format!("the data of {at} cannot be compared with that of {address}")),
        }
    });
    Some(Change::Done(NewMaster {
        address: address.clone(),
        run_id,
        history: info.history.clone()?,
        bundled: info.bundled.is_some(),
        fork,
        offsets: copies().map(|(at, copy)| (at.clone(), copy.offset)).collect(),
        risk: ahead.map(|ahead| format!("{address} was promoted externally, and {ahead}")),
    }))
}
