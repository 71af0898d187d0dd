//! The group or cluster that a command names, as the sentinels see it. A group counts as one shard with all slots.

use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::restore::RestoreStatus;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::Failure;

pub(crate) struct Dataset {
    pub(crate) name: String,
    pub(crate) cluster: Option<ClusterStatus>,
    pub(crate) shards: Vec<Shard>,
}

pub(crate) struct Shard {
    pub(crate) group: GroupStatus,
    pub(crate) slots: SlotSet,
}

impl Dataset {
    /// Without a name, finds the only group or cluster.
    pub(crate) fn find(status: &Status, name: Option<&str>) -> Result<Self, Failure> {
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
            find_group(status, name).map(|group| Shard { group: group.clone(), slots })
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
    pub(crate) fn restore(&self) -> Option<&RestoreStatus> {
        self.shards.iter().filter_map(|shard| shard.group.restore.as_ref()).max_by_key(|restore| restore.id)
    }
}

impl Shard {
    /// The reachable members of the sync set. `link_up` is not used, because a sentinel's last INFO may be old.
    pub(crate) fn replicas_in_sync(&self) -> Vec<&InstanceStatus> {
        let is_in_sync =
            |replica: &&InstanceStatus| replica.in_sync_set && replica.reachable && !replica.sdown;
        self.group.replicas.iter().filter(is_in_sync).collect()
    }

    /// The master, and then the replicas that answer.
    pub(crate) fn reachable_servers(&self) -> impl Iterator<Item = &InstanceStatus> {
        let replicas = self.group.replicas.iter().filter(|replica| replica.reachable && !replica.sdown);
        std::iter::once(&self.group.master).chain(replicas)
    }

    /// The number of replicas that must have a restore, so that a failover cannot lose it.
    pub(crate) fn confirmations_needed(&self) -> usize {
        self.group.sync_quorum.min(self.group.replicas.len())
    }

    pub(crate) fn check_serving(&self) -> Result<(), String> {
        let GroupStatus { name, master, failover, .. } = &self.group;
        match self.group.why_not_served() {
            _ if failover.is_some() => Err(format!("a failover of {name} is running")),
            Some(reason) => Err(format!("the master {} of {name} is not serving: {reason}", master.address)),
            None => Ok(()),
        }
    }
}

pub(crate) fn find_group<'a>(status: &'a Status, name: &str) -> Result<&'a GroupStatus, Failure> {
    status.groups.iter().find(|group| group.name == name).ok_or_else(|| {
        let known: Vec<&str> = status.groups.iter().map(|group| group.name.as_str()).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Failure::usage(format!("no group is named '{name}' (monitored groups: {known})"))
    })
}
