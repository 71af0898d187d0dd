//! Swaps two addresses between groups, after a server of one has restarted at an address of the other.
//!
//! Each group keeps all that it knows about its server, under the new address. The rules for a restarted or missing
//! server then apply unchanged, so a group still waits for a server whose new address is not known yet.

use super::decision::Cause;
use super::events::{EventWriter, detail};
use super::{Group, Ledger};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch};
use std::collections::{BTreeMap, BTreeSet};

impl Ledger {
    /// Each side is a group and the address that it gives up.
    pub(super) fn swap_addresses(
        &mut self,
        epoch: Epoch,
        first: (&str, &Address),
        second: (&str, &Address),
        writer: &mut EventWriter<'_>,
    ) {
        let is_valid = |(name, address): (&str, &Address)| {
            self.group(name).is_some_and(|group| {
                group.knows(address) && !group.failing_over() && epoch > group.last_epoch
            })
        };
        if first.0 == second.0 || !is_valid(first) || !is_valid(second) {
            return;
        }
        for ((name, from), (_, to)) in [(first, second), (second, first)] {
            if let Some(group) = self.groups.get_mut(name) {
                group.change_address(epoch, from, to, writer);
            }
            self.refresh_shard(name, writer);
        }
    }
}

impl Group {
    fn change_address(&mut self, epoch: Epoch, from: &Address, to: &Address, writer: &mut EventWriter<'_>) {
        self.clear_flags(from, writer);
        self.rename_records(from, to);
        if self.master != *from {
            let event = writer.replica(EventKind::ReplicaGone, self, from, "");
            detail(event, "reason", "it swapped addresses with a server of another group");
            writer.replica(EventKind::Replica, self, to, "");
            return;
        }
        self.master = to.clone();
        // Clients and proxies order master addresses by epoch.
        self.advance_master_epoch(epoch);
        self.confirm = self.run_id.is_some();
        writer.emit(EventKind::NewEpoch, self, None, epoch.to_string());
        self.emit_switch_master(from, Cause::Restarted, None, writer);
    }

    /// Ends the problems that were reported under this address, because no later event would.
    fn clear_flags(&mut self, address: &Address, writer: &mut EventWriter<'_>) {
        let is_master = self.master == *address;
        for (was_set, end) in [
            (self.foreign.remove(address), EventKind::ForeignDataEnd),
            (self.down.remove(address), EventKind::SDownEnd),
            (is_master && std::mem::take(&mut self.odown), EventKind::ODownEnd),
            (is_master && std::mem::take(&mut self.unreachable), EventKind::UnreachableEnd),
        ] {
            if was_set {
                writer.instance(end, self, address, "");
            }
        }
        let refusals: Vec<_> = self.refusing.iter().filter(|(at, _)| at == address).cloned().collect();
        for refusal in refusals {
            self.refusing.remove(&refusal);
            writer.instance(EventKind::CommandObeyed, self, address, &refusal.1);
        }
        if let Some(mut record) = self.servers.get(address).cloned() {
            (record.apply_error, record.listed_as) = (None, None);
            self.set_record(address, record, writer);
        }
        self.gone_since.remove(address);
        self.odd_roles.remove(address);
        // It names the old address, which would send clients to the other shard.
        self.announced.remove(address);
    }

    fn rename_records(&mut self, from: &Address, to: &Address) {
        let sets: [&mut BTreeSet<Address>; 5] = [
            &mut self.replicas,
            &mut self.unheard,
            &mut self.policy.spared,
            &mut self.verification.different,
            &mut self.retired.former_masters,
        ];
        for set in sets {
            if set.remove(from) {
                set.insert(to.clone());
            }
        }
        self.sets
            .iter_mut()
            .chain(self.former_sets.iter_mut().flat_map(|former| &mut former.sets))
            .for_each(|set| rename_key(&mut set.members, from, to));
        rename_key(&mut self.servers, from, to);
        rename_key(&mut self.managed, from, to);
        rename_key(&mut self.policy.instances, from, to);
        rename_key(&mut self.policy.slow_replicas, from, to);
        if let Some(failover) = &mut self.failover {
            rename_key(&mut failover.stages, from, to);
        }
        let references = [
            self.failover.as_mut().map(|failover| &mut failover.old_master),
            self.forced_retry.as_mut().and_then(|retry| retry.target.as_mut()),
            self.scheduled.as_mut().and_then(|scheduled| scheduled.target.as_mut()),
            self.policy.handover.as_mut().map(|handover| &mut handover.target),
        ];
        references.into_iter().flatten().filter(|at| **at == *from).for_each(|at| at.clone_from(to));
    }
}

fn rename_key<T>(map: &mut BTreeMap<Address, T>, from: &Address, to: &Address) {
    if let Some(value) = map.remove(from) {
        map.insert(to.clone(), value);
    }
}
