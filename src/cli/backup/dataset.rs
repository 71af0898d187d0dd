//! The group or cluster that a command names, as the sentinels see it. A group counts as one shard with all slots.

use crate::cli::Failure;
use crate::cli::admin::failover;
use crate::model::cluster::SlotSet;
use crate::model::cluster::status::ClusterStatus;
use crate::model::restore::RestoreStatus;
use crate::model::status::{GroupStatus, InstanceStatus, Status};

pub(in crate::cli) struct Dataset {
    pub(in crate::cli) name: String,
    pub(in crate::cli) cluster: Option<ClusterStatus>,
    pub(in crate::cli) shards: Vec<Shard>,
}

pub(in crate::cli) struct Shard {
    pub(in crate::cli) group: GroupStatus,
    pub(super) slots: SlotSet,
}

impl Dataset {
    /// Without a name, finds the only group or cluster.
    pub(in crate::cli) fn find(status: &Status, name: Option<&str>) -> Result<Self, Failure> {
        let cluster_of = |group: &str| {
            status.clusters.iter().find(|cluster| cluster.shards.iter().any(|shard| shard.name == group))
        };
        let groups =
            status.groups.iter().map(|group| group.name.as_str()).filter(|name| cluster_of(name).is_none());
        let names: Vec<&str> =
            status.clusters.iter().map(|cluster| cluster.name.as_str()).chain(groups).collect();
        let name = match (name, names.as_slice()) {
            (Some(name), _) => name,
            (None, [only]) => *only,
            (None, []) => return Err(Failure::usage("the sentinels monitor no group")),
            (None, _) => {
                let names = names.join(", ");
                return Err(Failure::usage(format!(
                    "there are several groups or clusters; name one of: {names}"
                )));
            }
        };
        if !names.contains(&name) {
            return Err(Failure::usage(match cluster_of(name) {
                Some(cluster) => format!("{name} is a shard; name its cluster, {}", cluster.name),
                None if names.is_empty() => "the sentinels monitor no group".to_owned(),
                None => format!("no group or cluster is named '{name}'; name one of: {}", names.join(", ")),
            }));
        }
        let shard = |name: &str, slots: SlotSet| {
            failover::find(status, name).map(|group| Shard { group: group.clone(), slots })
        };
        let cluster = status.clusters.iter().find(|cluster| cluster.name == name);
        let shards = match cluster {
            Some(cluster) => {
                cluster.shards.iter().map(|it| shard(&it.name, it.slots.clone())).collect::<Result<_, _>>()?
            }
            None => vec![shard(name, SlotSet::all())?],
        };
        Ok(Dataset { name: name.to_owned(), cluster: cluster.cloned(), shards })
    }

    /// The running or last restore.
    pub(super) fn restore(&self) -> Option<&RestoreStatus> {
        self.shards.iter().filter_map(|shard| shard.group.restore.as_ref()).max_by_key(|restore| restore.id)
    }
}

impl Shard {
    /// The reachable members of the sync set. `link_up` is not used, because a sentinel's last INFO may be old.
    pub(super) fn replicas_in_sync(&self) -> Vec<&InstanceStatus> {
        let is_in_sync =
            |replica: &&InstanceStatus| replica.in_sync_set && replica.reachable && !replica.sdown;
        self.group.replicas.iter().filter(is_in_sync).collect()
    }

    /// The master, and then the replicas that answer.
    pub(super) fn reachable_servers(&self) -> impl Iterator<Item = &InstanceStatus> {
        let replicas = self.group.replicas.iter().filter(|replica| replica.reachable && !replica.sdown);
        std::iter::once(&self.group.master).chain(replicas)
    }

    /// The number of replicas that must have a restore, so that a failover cannot lose it.
    pub(super) fn confirmations_needed(&self) -> usize {
        self.group.sync_quorum.min(self.group.replicas.len())
    }

    pub(super) fn check_serving(&self) -> Result<(), String> {
        let GroupStatus { name, master, failover, .. } = &self.group;
        match self.group.why_not_served() {
            _ if failover.is_some() => Err(format!("a failover of {name} is running")),
            Some(reason) => Err(format!("the master {} of {name} is not serving: {reason}", master.address)),
            None => Ok(()),
        }
    }
}
