//! The requests to one sentinel, and what their replies mean.
//!
//! One pipeline reads each group's epoch and master, and then the slots, so the slots are never older than the
//! masters.

use super::Scope;
use super::choice::Answer;
use super::replicas::Replica;
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::{Address, Epoch};
use crate::base::resp::{RedisError, Reply};
use crate::io::net::client::{Client, ClientError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const DEADLINE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Group,
    Cluster { revision: u64, shards: Vec<(String, SlotSet)> },
}

impl Layout {
    /// The groups that make up the group or cluster `name`.
    pub(super) fn groups(&self, name: &str) -> Vec<String> {
        match self {
            Layout::Group => vec![name.to_owned()],
            Layout::Cluster { shards, .. } => shards.iter().map(|(shard, _)| shard.clone()).collect(),
        }
    }
}

/// What one sentinel knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    /// `None` if the sentinel names no master, because it may then be out of date.
    pub(super) layout: Option<Layout>,
    /// By group. Empty if the sentinel did not answer.
    pub(super) masters: BTreeMap<String, Answer>,
    /// The groups whose master is objectively down.
    pub(super) down: BTreeSet<String>,
    /// Whether each group's master says that it is a replica. A master that this sentinel does not reach has no entry.
    pub(super) has_replica_role: BTreeMap<String, bool>,
    /// The groups for which the sentinels can promote no replica.
    pub(super) failover_refused: BTreeSet<String>,
    /// The groups that refuse writes for lack of replicas or because of a failing disk.
    pub(super) refusing: BTreeSet<String>,
    /// Only for [`Scope::GroupWithReplicas`], and only if the sentinel is up to date.
    pub(super) replicas: Option<Vec<Replica>>,
    /// The sentinels of its fleet. Empty until the proxy has set its client name.
    pub(super) members: Vec<Address>,
    pub(super) problem: Option<String>,
}

pub(super) struct Query<'a> {
    name: &'a str,
    scope: Scope,
    /// The groups of the last layout. Knowing them in advance makes a query take one round trip.
    groups: Vec<String>,
}

impl<'a> Query<'a> {
    pub(super) fn new(name: &'a str, scope: Scope) -> Self {
        Query { name, scope, groups: Layout::Group.groups(name) }
    }

    pub(super) async fn run(&mut self, client: &mut Client) -> Result<Report, ClientError> {
        loop {
            let mut replies = client.pipeline(&self.requests(), DEADLINE).await?;
            let clusters = if self.scope == Scope::GroupOrCluster { replies.pop() } else { None };
            let (layout, problem) = self.layout_of(clusters.as_ref())?;
            let groups = layout.groups(self.name);
            if groups != self.groups {
                self.groups = groups;
                continue;
            }
            let mut report = Report { problem, ..Report::default() };
            for (group, replies) in groups.into_iter().zip(replies.chunks(2)) {
                let (answer, problem) = match replies[0].error_kind() {
                    Some(RedisError::NoSuchMaster) => {
                        (Answer::NoMaster, Some(unknown_name(&group, clusters.as_ref())))
                    }
                    _ => master_of(client, &group, &replies[0], &replies[1]).await?,
                };
                let text = |name| field(&replies[0], name).and_then(Reply::as_str).unwrap_or_default();
                let is_degraded =
                    text("vedette-degraded") == "yes" && text("vedette-when-degraded") == "refuse";
                // A stock master still runs PUBLISH, so its subscribers need not be closed.
                if is_degraded
                    || (text("vedette-refuses-writes") == "yes" && text("vedette-bundled") == "yes")
                {
                    report.refusing.insert(group.clone());
                }
                let flags = text("flags");
                if flags.split(',').any(|flag| flag == "o_down") {
                    report.down.insert(group.clone());
                }
                if !flags.split(',').any(|flag| matches!(flag, "s_down" | "disconnected")) {
                    report.has_replica_role.insert(group.clone(), text("role-reported") == "slave");
                }
                if text("vedette-situation") == "failover-refused" {
                    report.failover_refused.insert(group.clone());
                }
                report.problem = report.problem.or(problem);
                if self.scope == Scope::GroupWithReplicas && matches!(answer, Answer::Master(..)) {
                    add_replicas(&mut report, client, &group, flags == "master").await?;
                }
                if report.members.is_empty() {
                    report.members = members_of(&replies[0]);
                }
                report.masters.insert(group, answer);
            }
            let names_master = report.masters.values().any(|answer| matches!(answer, Answer::Master(..)));
            return Ok(Report { layout: names_master.then_some(layout), ..report });
        }
    }

    fn requests(&self) -> Vec<[&str; 3]> {
        let mut requests = Vec::new();
        for group in &self.groups {
            // The epoch is read first, so that a failover between the calls cannot pair it with the old address.
            requests
                .extend(["MASTER", "GET-MASTER-ADDR-BY-NAME"].map(|verb| ["SENTINEL", verb, group.as_str()]));
        }
        // The slots are read last: to resolve a write at a new master, the core must know of all earlier moves.
        if self.scope == Scope::GroupOrCluster {
            requests.push(["SENTINEL", "CLUSTER", "STATUS"]);
        }
        requests
    }

    /// Also returns a problem to log. Older and stock sentinels reply with an error, and have only groups.
    fn layout_of(&self, clusters: Option<&Reply>) -> Result<(Layout, Option<String>), ClientError> {
        let Some(json) = clusters.filter(|reply| reply.error().is_none()).and_then(Reply::as_bytes) else {
            return Ok((Layout::Group, None));
        };
        let clusters: Vec<ClusterStatus> = serde_json::from_slice(json)
            .map_err(|error| ClientError::Broken(format!("its cluster status is invalid: {error}")))?;
        if let Some(cluster) = clusters.iter().find(|cluster| cluster.name == self.name) {
            let shards =
                cluster.shards.iter().map(|shard| (shard.name.clone(), shard.slots.clone())).collect();
            return Ok((Layout::Cluster { revision: cluster.revision, shards }, None));
        }
        let parent =
            clusters.iter().find(|cluster| cluster.shards.iter().any(|shard| shard.name == self.name));
        let problem = parent.map(|cluster| {
            format!(
                "'{}' is one shard of a cluster; to reach all keys, start the proxy for '{}'",
                self.name, cluster.name
            )
        });
        Ok((Layout::Group, problem))
    }
}

fn unknown_name(name: &str, clusters: Option<&Reply>) -> String {
    match clusters.map(Reply::error) {
        None => format!("it knows no group named '{name}'"),
        Some(None) => format!("it knows no group or cluster named '{name}'"),
        Some(Some(error)) => {
            format!("it knows no group named '{name}', and refuses SENTINEL CLUSTER STATUS: {error}")
        }
    }
}

/// Returns the sentinel's answer, and the reason if it names no master.
async fn master_of(
    client: &mut Client,
    group: &str,
    details: &Reply,
    address: &Reply,
) -> Result<(Answer, Option<String>), ClientError> {
    if let Some(error) = address.error() {
        let remedy =
            if RedisError::of(error) == RedisError::NoAuth { " Pass --password-file FILE" } else { "" };
        return Err(ClientError::Broken(format!("{error}{remedy}")));
    }
    if let Some(address) = address_of(address) {
        return Ok((Answer::Master(address, epoch_of(details).unwrap_or(0)), None));
    }
    let quorum = client.call(&["SENTINEL", "CKQUORUM", group], DEADLINE).await?;
    Ok(match quorum.error() {
        Some(_) => (Answer::Unknown, Some("it has no contact with a quorum".to_owned())),
        None => (Answer::NoMaster, Some("it names no master".to_owned())),
    })
}

/// The hosts of the masters in `report`, and of their replicas.
pub(super) async fn server_hosts(client: &mut Client, report: &Report) -> Result<Vec<String>, ClientError> {
    let (mut hosts, mut requests) = (Vec::new(), Vec::new());
    for (group, answer) in &report.masters {
        if let Answer::Master(master, _) = answer {
            hosts.push(master.host.clone());
            requests.push(["SENTINEL", "REPLICAS", group.as_str()]);
        }
    }
    let replies = client.pipeline(&requests, DEADLINE).await?;
    let replicas = replies.iter().filter_map(Reply::as_array).flatten();
    hosts.extend(replicas.filter_map(|replica| Some(field(replica, "ip")?.as_str()?.to_owned())));
    Ok(hosts)
}

async fn add_replicas(
    report: &mut Report,
    client: &mut Client,
    group: &str,
    is_master_up: bool,
) -> Result<(), ClientError> {
    // A sentinel that has just lost its quorum flags every replica as down. It then names no master either.
    let requests = ["REPLICAS", "GET-MASTER-ADDR-BY-NAME"].map(|verb| ["SENTINEL", verb, group]);
    let replies = client.pipeline(&requests, DEADLINE).await?;
    if let Some(error) = replies[0].error() {
        report.problem = Some(format!("it refuses SENTINEL REPLICAS: {error}"));
    } else if address_of(&replies[1]).is_some() {
        let listed = replies[0].as_array().into_iter().flatten();
        report.replicas = Some(listed.filter_map(|details| in_sync_replica(details, is_master_up)).collect());
    }
    Ok(())
}

fn in_sync_replica(details: &Reply, is_master_up: bool) -> Option<Replica> {
    let text = |name| field(details, name).and_then(Reply::as_str);
    let is_down = text("flags")?.split(',').any(|flag| matches!(flag, "s_down" | "disconnected"));
    let is_linked = text("master-link-status") == Some("ok");
    // Redis Sentinel has no sync set, so only the link counts there.
    if is_down || text("vedette-in-sync") == Some("no") || (is_master_up && !is_linked) {
        return None;
    }
    Some(Replica {
        address: Address::new(text("ip")?, text("port")?.parse().ok()?),
        zone: text("zone").map(str::to_owned),
        run_id: text("runid")?.to_owned(),
        is_linked,
    })
}

fn members_of(details: &Reply) -> Vec<Address> {
    let members = field(details, "vedette-members").and_then(Reply::as_str).unwrap_or_default();
    members.split_terminator(',').filter_map(|address| address.parse().ok()).collect()
}

fn address_of(reply: &Reply) -> Option<Address> {
    let [host, port] = reply.as_array()? else { return None };
    Some(Address::new(host.as_str()?, u16::try_from(port.as_integer()?).ok()?))
}

fn epoch_of(details: &Reply) -> Option<Epoch> {
    Epoch::try_from(field(details, "config-epoch")?.as_integer()?).ok()
}

fn field<'a>(details: &'a Reply, name: &str) -> Option<&'a Reply> {
    details.as_array()?.chunks(2).find(|pair| pair[0].as_str() == Some(name))?.get(1)
}
