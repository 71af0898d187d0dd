//! Derives a shard's map entry from its group. It runs after every decision about the group, so a failover and
//! the end of the shard's move attempt are one atomic step.

use super::{Cluster, ShardState};
use crate::base::model::Address;
use crate::base::model::cluster::{Announcement, Node, Shard, SlotSet};
use crate::sentinel::ledger::events::EventWriter;
use crate::sentinel::ledger::{Group, Ledger};
use serde::{Deserialize, Serialize};

/// A group's place in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMembership {
    pub name: String,
    /// The position of its entry in the map. `None` after the shard was removed.
    pub index: Option<usize>,
    pub has_other_shards: bool,
}

impl Group {
    /// The cluster of which this group is a shard.
    pub(crate) fn shard_of(&self) -> Option<&str> {
        self.cluster.as_ref().filter(|cluster| cluster.index.is_some()).map(|cluster| cluster.name.as_str())
    }

    /// Whether its master must be in cluster mode. Any other server would accept keys of the other shards.
    pub(crate) fn requires_cluster_mode(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.has_other_shards)
    }

    /// The number of replicas that must acknowledge imported slots, so that a failover cannot lose them.
    pub(crate) fn import_acks(&self) -> usize {
        if self.local_replicas().next().is_none() { 0 } else { self.sync_set().quorum }
    }

    /// The standby replicas of which one must have imported slots before the commit. Paused ones are left out.
    pub(crate) fn awaited_standby_replicas(&self) -> impl Iterator<Item = &Address> {
        self.replicas.iter().filter(|at| self.is_standby(at) && !self.policy.instances.contains_key(at))
    }

    pub(crate) fn awaited_standby_nodes(&self) -> impl Iterator<Item = String> {
        self.awaited_standby_replicas().filter_map(|at| Some(self.announced.get(at)?.id.clone()))
    }

    /// The reply to `SENTINEL REMOVE`, if this group is a shard.
    pub(crate) fn removal_error(&self) -> Option<String> {
        let (cluster, name) = (self.shard_of()?, &self.name);
        Some(format!(
            "ERR '{name}' is a shard of the cluster '{cluster}'; run SENTINEL CLUSTER REMOVE-SHARD {cluster} {name} first"
        ))
    }

    fn master_node(&self) -> Node {
        let announced = self.announced.get(&self.master).cloned();
        let is_being_replaced =
            self.failover.as_ref().is_some_and(|open| !open.switched() && !open.cause.planned());
        Node {
            address: self.master.clone(),
            announced: announced.unwrap_or_else(|| Announcement::assumed(&self.master)),
            failed: self.odown || is_being_replaced,
        }
    }

    /// The replicas that are known to be in cluster mode. Clients must not read from any other.
    fn replica_nodes(&self, master: &Node, previous: Option<&Shard>) -> Vec<Node> {
        // A crashed master is replaced before it is committed as down, and must not appear healthy meanwhile.
        let is_failed_master = |address: &Address| {
            self.servers.get(address).is_some_and(|record| record.was_master)
                && previous
                    .is_some_and(|shard| shard.nodes().any(|node| node.address == *address && node.failed))
        };
        let mut nodes: Vec<Node> = Vec::new();
        for address in self.replicas.difference(&self.foreign) {
            let Some(announced) = self.announced.get(address).filter(|own| own.id != master.announced.id)
            else {
                continue;
            };
            let failed = self.down.contains(address) || is_failed_master(address);
            let node = Node { address: address.clone(), announced: announced.clone(), failed };
            // A server that changed its address is known under both for a while.
            match nodes.iter_mut().find(|other| other.announced.id == announced.id) {
                Some(other) if other.failed && !failed => *other = node,
                Some(_) => {}
                None => nodes.push(node),
            }
        }
        nodes
    }
}

impl Ledger {
    /// Updates the map after a decision about this group.
    pub(in crate::sentinel::ledger) fn refresh_shard(&mut self, name: &str, writer: &mut EventWriter<'_>) {
        let Some(group) = self.groups.get_mut(name) else {
            self.clusters.values_mut().for_each(|cluster| _ = cluster.former_shards.remove(name));
            return;
        };
        group.announced.retain(|address, _| *address == group.master || group.replicas.contains(address));
        if let Some(ClusterMembership { name, index: Some(index), .. }) = &group.cluster
            && let Some(cluster) = self.clusters.get_mut(name)
        {
            cluster.refresh(*index, group, writer);
        }
    }
}

impl Cluster {
    /// Appends a shard to the current revision of the map.
    pub(super) fn push_shard(&mut self, group: &Group, slots: SlotSet, weight: u32) {
        let (master, config_epoch) = (group.master_node(), self.next_config_epoch());
        let replicas = group.replica_nodes(&master, None);
        let (name, epoch, revision) = (group.name.clone(), group.epoch, self.map.version.revision);
        self.map.shards.push(Shard { name, slots, epoch, config_epoch, master, replicas });
        let run_id = group.run_id.clone();
        self.shards.push(ShardState {
            weight,
            run_id,
            master_revision: revision,
            required_revision: revision,
        });
    }

    fn refresh(&mut self, index: usize, group: &Group, writer: &mut EventWriter<'_>) {
        let (Some(shard), Some(state)) = (self.map.shards.get(index), self.shards.get_mut(index)) else {
            return;
        };
        let master = group.master_node();
        let replicas = group.replica_nodes(&master, Some(shard));
        let has_new_address = shard.master.address != master.address;
        let has_new_master = has_new_address || shard.epoch != group.epoch;
        let has_new_process = state.run_id != group.run_id;
        state.run_id.clone_from(&group.run_id);

        if has_new_master || shard.master != master || shard.replicas != replicas {
            let config_epoch = if has_new_address { None } else { Some(shard.config_epoch) };
            let config_epoch = config_epoch.unwrap_or_else(|| self.next_config_epoch());
            let revision = self.next_revision();
            let shard = &mut self.map.shards[index];
            (shard.epoch, shard.config_epoch) = (group.epoch, config_epoch);
            (shard.master, shard.replicas) = (master, replicas);
            if has_new_master {
                let state = &mut self.shards[index];
                (state.master_revision, state.required_revision) = (revision, revision);
            }
        }

        let Some(running) = self.map.move_of(&group.name).filter(|listed| !self.is_in_doubt(listed)) else {
            return;
        };
        let reason = if group.failing_over() {
            format!("a failover of '{}' began", group.name)
        } else if has_new_master || has_new_process {
            format!("'{}' has a new master or epoch", group.name)
        } else if running.target == group.name && running.acks < group.import_acks() {
            format!("the sync quorum of '{}' rose", group.name)
        } else {
            return;
        };
        self.abort_attempt(running.attempt, &reason, writer);
    }
}
