//! The group or cluster that a command names, as the sentinels see it. A group counts as one shard with all slots.

use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::restore::RestoreStatus;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::{Failure, print_result};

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
        let name = resolve_name(status, name)?;
        let cluster = status.clusters.iter().find(|cluster| cluster.name == name);
        if let (None, Some(owner)) = (cluster, cluster_of(status, name)) {
            return Err(Failure::usage(format!("{name} is a shard; name its cluster, {}", owner.name)));
        }
        let shard = |name: &str, slots: SlotSet| {
            find_group(status, name).map(|group| Shard { group: group.clone(), slots })
        };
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
        self.group.sync_quorum.min(self.group.local_replicas().count())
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

/// The groups on which a command acts one by one.
pub(crate) struct Selection {
    /// The address that the operator gave is a sentinel's.
    pub(crate) is_about_sentinel: bool,
    /// The group or cluster.
    pub(crate) name: String,
    /// Never empty.
    pub(crate) groups: Vec<String>,
    is_cluster: bool,
}

impl Selection {
    /// `status` is `None` for a user who may not read it, and who must then name a group. Of a cluster, `server`
    /// selects the shard that has it.
    pub(crate) fn find(
        status: Option<&Status>,
        name: Option<&str>,
        server: Option<&Address>,
    ) -> Result<Self, Failure> {
        let mut sentinels = status.iter().flat_map(|it| &it.tolerance).flat_map(|it| &it.sentinels);
        let is_about_sentinel = sentinels.any(|it| Some(&it.address) == server);
        let one = |name: &str| Selection {
            name: name.into(),
            groups: vec![name.into()],
            is_cluster: false,
            is_about_sentinel,
        };
        let Some(status) = status else {
            return name
                .map(one)
                .ok_or_else(|| Failure::usage("this user may not list the groups; name one"));
        };
        let (groups, name) = (groups_named(status, name)?, resolve_name(status, name)?);
        match (groups.as_slice(), server) {
            ([], _) => Err(Failure::new(format!("the cluster {name} is not created yet"))),
            ([group], _) if group.name == name => Ok(one(name)),
            (shards, Some(server)) => {
                let shard = shards.iter().find(|shard| shard.servers().any(|it| it.address == *server));
                // Any shard can record the maintenance of a sentinel.
                let shard = shard.or(shards.first().filter(|_| is_about_sentinel));
                let unknown = || Failure::usage(format!("{server} is not a server of {name}"));
                shard.map(|shard| one(&shard.name)).ok_or_else(unknown)
            }
            (shards, None) => {
                let groups = shards.iter().map(|shard| shard.name.clone()).collect();
                Ok(Selection { name: name.to_owned(), groups, is_cluster: true, is_about_sentinel })
            }
        }
    }

    /// Prints one result per group. The JSON of a cluster is an array, even if it has only one shard.
    pub(crate) fn print<T: serde::Serialize>(
        &self,
        json: bool,
        results: &[T],
        text: &str,
    ) -> Result<(), Failure> {
        match results {
            [result] if !self.is_cluster => print_result(json, result, text),
            _ => print_result(json, &results, text),
        }
    }
}

/// The groups that NAME stands for: one group or shard, or all shards of a cluster. Without a name, those of the
/// only group or cluster. A name that both a group and a cluster have means the group.
pub(crate) fn groups_named<'a>(
    status: &'a Status,
    name: Option<&str>,
) -> Result<Vec<&'a GroupStatus>, Failure> {
    if let Some(group) = status.groups.iter().find(|group| Some(group.name.as_str()) == name) {
        return Ok(vec![group]);
    }
    let name = resolve_name(status, name)?;
    match status.clusters.iter().find(|cluster| cluster.name == name) {
        Some(cluster) => cluster.shards.iter().map(|shard| find_group(status, &shard.name)).collect(),
        None => Ok(vec![find_group(status, name)?]),
    }
}

/// Checks that `name` is a group, shard or cluster. Without a name, returns that of the only group or cluster.
pub(crate) fn resolve_name<'a>(status: &'a Status, name: Option<&'a str>) -> Result<&'a str, Failure> {
    let groups = status.groups.iter().map(|group| group.name.as_str());
    let groups = groups.filter(|name| cluster_of(status, name).is_none());
    let names: Vec<&str> =
        status.clusters.iter().map(|cluster| cluster.name.as_str()).chain(groups).collect();
    let known = names.join(", ");
    let problem = match (name, names.as_slice()) {
        (Some(name), _) if names.contains(&name) || cluster_of(status, name).is_some() => return Ok(name),
        (None, [only]) => return Ok(*only),
        (_, []) => "the sentinels monitor no group".to_owned(),
        (None, _) => format!("there are several groups or clusters; name one of: {known}"),
        (Some(name), _) => format!("no group or cluster is named '{name}'; name one of: {known}"),
    };
    Err(Failure::usage(problem))
}

pub(crate) fn cluster_of<'a>(status: &'a Status, shard: &str) -> Option<&'a ClusterStatus> {
    status.clusters.iter().find(|cluster| cluster.shards.iter().any(|it| it.name == shard))
}

pub(crate) fn find_group<'a>(status: &'a Status, name: &str) -> Result<&'a GroupStatus, Failure> {
    status.groups.iter().find(|group| group.name == name).ok_or_else(|| {
        let known: Vec<&str> = status.groups.iter().map(|group| group.name.as_str()).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Failure::usage(format!("no group is named '{name}' (monitored groups: {known})"))
    })
}
