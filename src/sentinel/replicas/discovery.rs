//! Replica discovery. The committed master lists its replicas, and any server of the group lists the servers
//! awaiting a role that have contacted it.

use super::lease::LeaseTracker;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::ServerRecord;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::{InstanceInfo, ListedReplica};
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::records;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::{BTreeMap, BTreeSet};

/// How long a returned replica is proposed for re-adding. After this time, discovery finds it in the master's
/// list.
const READD_WINDOW: Duration = Duration::from_secs(2);

/// Replicas that returned while SENTINEL RESET was removing them.
#[derive(Debug, Default)]
pub(crate) struct ReturnedReplicas {
    since: BTreeMap<Address, Instant>,
}

impl ReturnedReplicas {
    pub(crate) fn note(&mut self, now: Instant, replicas: Vec<Address>) {
        self.since.extend(replicas.into_iter().map(|replica| (replica, now)));
    }

    /// Adds back replicas that returned while their removal was being committed. Returns whether there were
    /// any. This precedes all other decisions: without those replicas, a master that restarts empty would
    /// appear to be the only copy.
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) -> bool {
        if view.group.failing_over() {
            return false;
        }
        // Repeated until committed, because another proposal may have gone first.
        let (now, group) = (view.now, view.group);
        self.since.retain(|address, since| !group.knows(address) && now.since(*since) < READD_WINDOW);
        let new: Vec<Decision> = self
            .since
            .keys()
            .map(|address| Decision::AddReplica { group: group.name.clone(), address: address.clone() })
            .collect();
        let any = !new.is_empty();
        out.propose_all(new);
        any
    }
}

pub(crate) fn discover_replicas(
    view: &GroupView,
    out: &mut Output,
    lease: &LeaseTracker,
    configured: &[Address],
) {
    // A restarted stock master keeps serving if no known replica can be promoted. Its replicas may have
    // restarted with it at new addresses, so its list is used too.
    let keeps_serving = !view.group.bundled && view.master_restarted() && view.group.refused.is_some();
    let master = view.master_info().filter(|_| keeps_serving || view.master_matches_ledger());
    // A new server with `initial-master` follows a replica once the master has changed. Only the configuration
    // file tells it from a chained replica that is meant to stay outside the group.
    let replicas =
        view.group.replicas.iter().filter_map(|address| view.registry.get(address)?.current_info());
    let chained = replicas
        .filter(|_| master.is_some())
        .flat_map(|info| &info.replicas)
        .filter(|listed| listed.online && configured.contains(&listed.address));
    let new = undiscovered(view, master.iter().flat_map(|info| &info.replicas).chain(chained));
    add_replicas(view, out, lease, configured, new);
    discover_waiting(view, out, lease, configured);
    try_configured_addresses(view, out, configured);
}

/// If no bundled server answers at its known address, tries the addresses in the configuration file. The
/// group id shows whether a server found there belongs to the group.
fn try_configured_addresses(view: &GroupView, out: &mut Output, configured: &[Address]) {
    let gone = |address| view.registry.get(address).is_some_and(|i| sdown::down(i, view.group, view.now));
    if !view.group.bundled || view.group.id.is_none() || !view.group.instances().all(gone) {
        return;
    }
    let unwatched = |address: &&Address| view.registry.get(address).is_none();
    let seeds: Vec<Address> = configured.iter().filter(unwatched).cloned().collect();
    for address in seeds {
        out.propose(Decision::AddReplica { group: view.group.name.clone(), address: address.clone() });
        commit_records(view, out, vec![(address, records::of_seed())]);
    }
}

fn add_replicas(
    view: &GroupView,
    out: &mut Output,
    lease: &LeaseTracker,
    configured: &[Address],
    new: Vec<Address>,
) {
    // An IP address that turns out to be an alias of a known host name does not replace a replica.
    let unlisted_name = |address: &&Address| {
        let info = view.info(address).filter(|_| !address.is_ip());
        let master = view.master_info();
        info.and_then(|info| info.run_id.as_ref())
            .zip(master)
            .is_some_and(|(run_id, master)| !master.lists(view.group.listed_address(address, run_id)))
    };
    if new.is_empty() || lease.must_withdraw_quorum(view) {
        return;
    }
    let joining = new.len().saturating_sub(view.group.replicas.iter().filter(unlisted_name).count());
    commit_records(view, out, records::replaced(view.group, view.registry, joining, configured, view.now));
    let group = &view.group.name;
    out.propose_all(new.into_iter().map(|address| Decision::AddReplica { group: group.clone(), address }));
}

/// Adds servers that await a role. Returns whether any were new.
pub(crate) fn discover_waiting(
    view: &GroupView,
    out: &mut Output,
    lease: &LeaseTracker,
    configured: &[Address],
) -> bool {
    let all = view.group.instances().filter_map(|address| view.registry.get(address)?.current_info());
    let listed = all.flat_map(|info: &InstanceInfo| &info.replicas).filter(|listed| listed.awaiting);
    let new = undiscovered(view, listed);
    let any = !new.is_empty();
    add_replicas(view, out, lease, configured, new);
    any
}

pub(crate) fn undiscovered<'a>(
    view: &GroupView,
    listed: impl Iterator<Item = &'a ListedReplica>,
) -> Vec<Address> {
    // A listed IP address is already known if a host name of the group still resolves to the same process.
    let has_a_name = |address: &Address| {
        let named =
            view.group.servers.iter().filter(|(_, record)| record.listed_as.as_ref() == Some(address));
        named.filter_map(|(name, record)| Some((view.registry.get(name)?, record))).any(
            |(instance, record)| match instance.current_info() {
                Some(info) => info.run_id == record.run_id,
                None => !sdown::suspect(instance, view.group, view.now),
            },
        )
    };
    let known = |address: &Address| {
        view.group.knows(address) || view.registry.get(address).is_some() || has_a_name(address)
    };
    let new: BTreeSet<&Address> =
        listed.map(|listed| &listed.address).filter(|at| !known(at) && !view.group.ignores(at)).collect();
    new.into_iter().cloned().collect()
}

pub(crate) fn commit_records(view: &GroupView, out: &mut Output, records: Vec<(Address, ServerRecord)>) {
    let (group, epoch) = (&view.group.name, view.group.epoch);
    let decision = |(address, record)| Decision::Server { group: group.clone(), epoch, address, record };
    out.propose_all(records.into_iter().map(decision));
}
