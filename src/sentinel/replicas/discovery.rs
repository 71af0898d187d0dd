//! Replica discovery. The committed master lists its replicas, and any server of the group lists the servers
//! awaiting a role that have contacted it.

use crate::model::Address;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::{InstanceInfo, ListedReplica};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::records;
use crate::stdx::time::Duration;
use std::collections::BTreeSet;

/// After this time the master lists the replica itself.
const READD_WINDOW: Duration = Duration::from_secs(2);

impl Work<'_> {
    pub(crate) fn discover(&mut self) {
        // A restarted stock master that no known replica can succeed serves on, and its replicas may have restarted with
        // it at new addresses.
        let stays = !self.group.bundled && self.master_restarted() && self.group.refused.is_some();
        let master =
            self.master().and_then(Instance::current).filter(|_| stays || self.master_matches_ledger());
        let new = self.undiscovered(master.iter().flat_map(|facts| &facts.replicas));
        self.add_replicas(new);
        self.discover_waiting();
        self.try_configured_addresses();
    }

    /// If no bundled server answers at its known address, tries the addresses in the configuration file. The
    /// group id shows whether a server found there belongs to the group.
    fn try_configured_addresses(&mut self) {
        let gone = |address| self.registry.get(address).is_some_and(|i| sdown::down(i, self.group, self.now));
        if !self.group.bundled || self.group.id.is_none() || !self.group.instances().all(gone) {
            return;
        }
        let unwatched = |address: &&Address| self.registry.get(address).is_none();
        let seeds: Vec<Address> = self.runtime.configured.iter().filter(unwatched).cloned().collect();
        for address in seeds {
            self.decisions
                .push(Decision::AddReplica { group: self.group.name.clone(), address: address.clone() });
            self.commit_records(vec![(address, records::of_seed())]);
        }
    }

    fn add_replicas(&mut self, new: Vec<Address>) {
        // An IP address that turns out to be an alias of a known host name does not replace a replica.
        let unlisted_name = |address: &&Address| {
            let facts = self.registry.get(address).and_then(Instance::current).filter(|_| !address.is_ip());
            let master = self.master().and_then(Instance::current);
            facts
                .and_then(|facts| facts.run_id.as_ref())
                .zip(master)
                .is_some_and(|(run_id, master)| !master.lists(self.group.listed_address(address, run_id)))
        };
        if new.is_empty() || self.must_withdraw_lease_quorum() {
            return;
        }
        let joining = new.len().saturating_sub(self.group.replicas.iter().filter(unlisted_name).count());
        self.commit_records(records::replaced(
            self.group,
            self.registry,
            joining,
            &self.runtime.configured,
            self.now,
        ));
        let group = &self.group.name;
        self.decisions
            .extend(new.into_iter().map(|address| Decision::AddReplica { group: group.clone(), address }));
    }

    /// Adds back replicas that returned while their removal was being committed. Returns whether there were
    /// any. This precedes all other decisions: without those replicas, a master that restarts empty would
    /// appear to be the only copy.
    pub(crate) fn readd_returned_replicas(&mut self) -> bool {
        if self.group.failing_over() {
            return false;
        }
        // Repeated until committed, because another proposal may have gone first.
        let (now, group) = (self.now, self.group);
        self.runtime
            .replicas_to_readd
            .retain(|address, since| !group.knows(address) && now.since(*since) < READD_WINDOW);
        let new: Vec<Decision> = (self.runtime.replicas_to_readd.keys())
            .map(|address| Decision::AddReplica { group: group.name.clone(), address: address.clone() })
            .collect();
        let any = !new.is_empty();
        self.decisions.extend(new);
        any
    }

    /// Adds servers that await a role. Returns whether any were new.
    pub(crate) fn discover_waiting(&mut self) -> bool {
        let all = self.group.instances().filter_map(|address| self.registry.get(address)?.current());
        let listed = all.flat_map(|facts: &InstanceInfo| &facts.replicas).filter(|listed| listed.awaiting);
        let new = self.undiscovered(listed);
        let any = !new.is_empty();
        self.add_replicas(new);
        any
    }

    pub(crate) fn undiscovered<'a>(&self, listed: impl Iterator<Item = &'a ListedReplica>) -> Vec<Address> {
        // The host name stands for the address for as long as it leads to the same process.
        let has_a_name = |address: &Address| {
            let named =
                self.group.servers.iter().filter(|(_, record)| record.listed_as.as_ref() == Some(address));
            named.filter_map(|(name, record)| Some((self.registry.get(name)?, record))).any(
                |(instance, record)| match instance.current() {
                    Some(facts) => facts.run_id == record.run_id,
                    None => !sdown::suspect(instance, self.group, self.now),
                },
            )
        };
        let known = |address: &Address| {
            self.group.knows(address) || self.registry.get(address).is_some() || has_a_name(address)
        };
        let new: BTreeSet<&Address> = listed.map(|listed| &listed.address).filter(|at| !known(at)).collect();
        new.into_iter().cloned().collect()
    }
}
