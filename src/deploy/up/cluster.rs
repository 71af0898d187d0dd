//! The parts of `vedette up` that are specific to `--shards`: the readiness check, the JSON line and the
//! startup overview.

use super::display::{counter_example, first_sentinel_flag, program};
use crate::base::model::Address;
use crate::base::model::cluster::ServerReport;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::info::Info;
use crate::base::model::status::{GroupStatus, Status};
use crate::client::output::cluster as render;
use crate::client::output::screen::ProcessLine;
use crate::client::sentinel::client::Client;
use crate::deploy::local_fleet::plan::{CLUSTER, HOST, Plan};
use crate::deploy::local_fleet::proxy;
use serde::Serialize;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The line that `--json` prints. Scripts rely on these keys.
#[derive(Serialize)]
struct ReadyLine<'a> {
    cluster: &'a str,
    sentinels: Vec<Address>,
    shards: Vec<GroupLine<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    spare_shards: Vec<GroupLine<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<Address>,
}

#[derive(Serialize)]
struct GroupLine<'a> {
    name: &'a str,
    master: &'a Address,
    replicas: Vec<&'a Address>,
}

pub(in crate::deploy) fn find(status: &Status) -> Option<&ClusterStatus> {
    status.clusters.iter().find(|cluster| cluster.name == CLUSTER)
}

/// The groups of the cluster's shards, in the cluster's order.
pub(in crate::deploy) fn shards(status: &Status) -> impl Iterator<Item = &GroupStatus> {
    let shards = find(status).into_iter().flat_map(|cluster| &cluster.shards);
    shards.filter_map(|shard| status.groups.iter().find(|group| group.name == shard.name))
}

/// The groups that are not in the cluster.
fn spares(status: &Status) -> impl Iterator<Item = &GroupStatus> {
    status.groups.iter().filter(|group| shards(status).all(|shard| shard.name != group.name))
}

/// Whether a client can use every server and sentinel of the cluster now. `status` alone does not show that,
/// because servers learn of committed changes a moment later. Blocks on the network.
pub(in crate::deploy) fn is_ready(plan: &Plan, status: &Status) -> bool {
    // A configured cluster is listed even before it is created, so the user has removed this one.
    let Some(cluster) = find(status) else { return true };
    let is_listed = |group: &GroupStatus| {
        cluster
            .shards
            .iter()
            .any(|shard| shard.name == group.name && shard.replicas.len() >= group.replicas.len())
    };
    let has_map = |group: &GroupStatus| {
        group.servers().all(|server| has_map(&server.address, cluster.revision).unwrap_or(false))
    };
    let is_current = |address: Address| {
        let own = Client::connect_plain(&address, PROBE_TIMEOUT).and_then(|mut client| client.status());
        own.is_ok_and(|own| {
            own.fresh && find(&own).is_some_and(|own| own.revision >= cluster.revision && own.serving)
        })
    };
    cluster.serving
        && cluster.converged
        && status.groups.iter().all(|group| group.replicas.iter().all(|replica| replica.in_sync_set))
        && shards(status).all(|group| is_listed(group) && has_map(group))
        && status.groups.iter().all(|group| confirms_writes(group).unwrap_or(false))
        && sentinels(plan).all(is_current)
}

fn has_map(server: &Address, revision: u64) -> Option<bool> {
    let reply = Client::connect_plain(server, PROBE_TIMEOUT).ok()?.call(&["INFO", "vedette"]).ok()?;
    let report = ServerReport::decode(Info::parse(reply.as_str()?).get("vedette_cluster")?)?;
    Some(report.confirmed && report.version.revision >= revision)
}

/// Whether the master has a write lease and counts all its replicas for `WAIT`.
fn confirms_writes(group: &GroupStatus) -> Option<bool> {
    let mut client = Client::connect_plain(&group.master.address, PROBE_TIMEOUT).ok()?;
    let reply = client.call(&["INFO", "vedette"]).ok()?;
    let has_lease = Info::parse(reply.as_str()?).get("vedette_vouched") == Some("yes");
    let replicas = group.replicas.len();
    let acknowledged = client.call(&["WAIT", &replicas.to_string(), "10"]).ok()?.as_integer()?;
    Some(has_lease && acknowledged >= replicas as i64)
}

fn sentinels(plan: &Plan) -> impl Iterator<Item = Address> {
    plan.sentinels.iter().map(|ports| Address::new(HOST, ports.port))
}

pub(in crate::deploy) fn ready_line<'a>(plan: &Plan, status: &'a Status) -> serde_json::Result<String> {
    let line = |group: &'a GroupStatus| {
        let mut replicas: Vec<&Address> = group.replicas.iter().map(|replica| &replica.address).collect();
        replicas.sort_by_key(|address| address.port);
        GroupLine { name: &group.name, master: &group.master.address, replicas }
    };
    serde_json::to_string(&ReadyLine {
        cluster: CLUSTER,
        sentinels: sentinels(plan).collect(),
        shards: shards(status).map(line).collect(),
        spare_shards: spares(status).map(line).collect(),
        proxy: proxy::address(plan),
    })
}

/// The slot map, and the address and pid of every process.
pub(in crate::deploy) fn tables(status: &Status, processes: &[ProcessLine]) -> String {
    let mut text = find(status).map_or(String::new(), render::slot_table) + "\n";
    let mut row = |group: &str, role: &str, address: &str| {
        let pid = pid(address, processes).unwrap_or(0);
        text.push_str(&format!("  {group:<16} {role:<8} {address:<18} pid {pid}\n"));
    };
    let names = shards(status).map(|group| (group.name.clone(), group));
    for (name, group) in names.chain(spares(status).map(|group| (format!("{} (spare)", group.name), group))) {
        row(&name, "master", &group.master.address.to_string());
        for replica in &group.replicas {
            row("", "replica", &replica.address.to_string());
        }
    }
    let is_listed = |name: &str| name.starts_with("sentinel") || name == proxy::PROCESS;
    for process in processes.iter().filter(|process| is_listed(&process.name)) {
        row(&process.name, "", &process.address);
    }
    text
}

fn pid(address: &str, processes: &[ProcessLine]) -> Option<u32> {
    processes.iter().find(|process| process.address == address)?.pid
}

/// Commands to try on the cluster in its current state.
pub(in crate::deploy) fn examples(status: &Status, processes: &[ProcessLine]) -> Vec<String> {
    let Some(cluster) = find(status) else { return Vec::new() };
    let Some(first) = cluster.shards.iter().find(|shard| shard.slots.contains(0)) else { return Vec::new() };
    let vedette = format!("{} cluster", program());
    let to = first_sentinel_flag(processes);
    let greeting = || format!("redis-cli -c -p {} set greeting hello", first.master.port);
    let mut lines = vec![counter_example(processes).unwrap_or_else(greeting)];
    if let Some(pid) = pid(&first.master.to_string(), processes) {
        lines.push(format!("kill -9 {pid}   # the master of {}; a replica takes over", first.name));
    }
    lines.push(format!("{vedette} status{to}"));
    if let Some(other) = cluster.shards.iter().find(|shard| shard.name != first.name) {
        lines.push(format!("{vedette} move {CLUSTER} --slots 0-999 --to {}{to}", other.name));
    }
    if let Some(spare) = spares(status).next() {
        lines.push(format!("{vedette} add-shard {CLUSTER} {}{to}", spare.name));
    }
    lines
}
