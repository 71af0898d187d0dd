//! `vedette cluster status`: prints the shards, slots and moves of one cluster or of all.

use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::problems::{Problem, is_cluster_healthy};
use crate::base::model::software::Software;
use crate::base::model::status::Status;
use crate::client::fleet::find_cluster;
use crate::client::output::{cluster as render, summary, wrap};
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print, print_json};
use std::collections::BTreeMap;

/// The JSON of one cluster.
#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    cluster: &'a ClusterStatus,
    problems: Vec<Problem>,
    /// By address, for the servers that answer.
    software: BTreeMap<String, &'a Software>,
}

fn report<'a>(cluster: &'a ClusterStatus, fleet: &'a Status) -> Report<'a> {
    let servers = render::groups(cluster, fleet).flat_map(|group| group.servers());
    let software = servers
        .filter_map(|server| Some((server.address.to_string(), server.stats.as_ref()?.software.as_ref()?)));
    Report { cluster, problems: render::problems_of(cluster, fleet), software: software.collect() }
}

pub(crate) fn run(to: &SentinelOptions, name: Option<&str>, json: bool) -> Result<(), Failure> {
    let status = Client::connect(to)?.status()?;
    let clusters = match name.map(|name| find_cluster(&status, name)) {
        None => status.clusters.iter().collect(),
        Some(Ok(cluster)) => vec![cluster],
        Some(Err(failure)) if status.fresh => return Err(failure),
        // A sentinel without quorum contact may not know the cluster.
        Some(Err(_)) => return Err(Failure::new(summary::fleet(&status))),
    };
    match clusters.as_slice() {
        [cluster] if json && name.is_some() => print_json(&report(cluster, &status))?,
        _ if json => print_json(&Vec::from_iter(clusters.iter().map(|cluster| report(cluster, &status))))?,
        [] if status.fresh => {
            print("There is no cluster yet; to create one, see: vedette cluster create --help\n")?
        }
        [] => print(summary::fleet(&status) + "\n")?,
        _ => {
            let texts: Vec<String> =
                clusters.iter().map(|cluster| render::status(cluster, &status)).collect();
            print(wrap::to_terminal(texts.join("\n")))?;
        }
    }
    let is_healthy =
        status.fresh && clusters.iter().all(|cluster| is_cluster_healthy(&status, &cluster.name));
    if is_healthy { Ok(()) } else { Err(Failure::silent(1)) }
}
