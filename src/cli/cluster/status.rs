//! `vedette cluster status`: prints the shards, slots and moves of one cluster or of all.

use super::session::find_cluster;
use crate::cli::connection::client::Client;
use crate::cli::output::{cluster as render, summary, wrap};
use crate::cli::{Failure, SentinelOptions, print, print_json};

pub(super) fn run(to: &SentinelOptions, name: Option<&str>, json: bool) -> Result<(), Failure> {
    let status = Client::connect(to)?.status()?;
    let clusters = match name.map(|name| find_cluster(&status, name)) {
        None => status.clusters.iter().collect(),
        Some(Ok(cluster)) => vec![cluster],
        Some(Err(failure)) if status.fresh => return Err(failure),
        // A sentinel without quorum contact may not know the cluster.
        Some(Err(_)) => return Err(Failure::new(summary::fleet(&status))),
    };
    match clusters.as_slice() {
        [cluster] if json && name.is_some() => print_json(cluster)?,
        _ if json => print_json(&clusters)?,
        [] if status.fresh => print("There is no cluster yet; create one with: vedette cluster create\n")?,
        [] => print(summary::fleet(&status) + "\n")?,
        _ => {
            let texts: Vec<String> =
                clusters.iter().map(|cluster| render::status(cluster, &status)).collect();
            print(wrap::to_terminal(texts.join("\n")))?;
        }
    }
    let is_healthy = status.fresh && clusters.iter().all(|cluster| render::is_healthy(cluster, &status));
    if is_healthy { Ok(()) } else { Err(Failure::silent(1)) }
}
