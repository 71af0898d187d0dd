//! The plan and the result of an import, as text or JSON.

use super::options::ImportOptions;
use super::shard::NewShard;
use super::source::SourceState;
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::client::output::{cluster, render};
use crate::client::{Failure, print, print_json};
use crate::ops::drill::scoring::figure;
use serde::Serialize;
use std::time::Duration;

const NOT_COPIED: &str = "Functions are copied. The script cache, ACL users and configuration are not: create the \
                          users on the\nnew servers, and load scripts again where EVALSHA answers NOSCRIPT.\n";

#[derive(Serialize)]
pub(super) struct Report {
    cluster: String,
    dry_run: bool,
    shards: Vec<ShardReport>,
    /// The addresses that clients need.
    seeds: Vec<Address>,
    /// From the pause of the old cluster until the new one served.
    pause_ms: Option<u64>,
    old_cluster: Option<OldCluster>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct ShardReport {
    name: String,
    slots: SlotSet,
    old_master: Address,
    keys: u64,
    master: Address,
    replicas: Vec<Address>,
}

#[derive(Serialize)]
struct OldCluster {
    /// Otherwise its writes are paused.
    stopped: bool,
    nodes: Vec<Address>,
    /// Failed nodes that could be neither paused nor stopped.
    unreachable: Vec<Address>,
}

impl Report {
    pub(super) fn new(options: &ImportOptions, shards: &[NewShard], state: &SourceState) -> Self {
        let shards: Vec<ShardReport> = (shards.iter().zip(&state.masters))
            .map(|(shard, old)| ShardReport {
                name: shard.name.clone(),
                slots: shard.slots.clone(),
                old_master: old.address.clone(),
                keys: old.info.keys(),
                master: shard.master().clone(),
                replicas: shard.replicas().cloned().collect(),
            })
            .collect();
        let names = |is_affected: fn(&ShardReport) -> bool| {
            let names: Vec<&str> =
                shards.iter().filter(|shard| is_affected(shard)).map(|s| s.name.as_str()).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        let alone = names(|shard| shard.replicas.is_empty());
        let colocated = names(|shard| {
            !shard.replicas.is_empty() && shard.replicas.iter().all(|r| r.host == shard.master.host)
        });
        let warnings = [
            alone.map(|names| format!("no failover is possible without a replica: {names}")),
            colocated.map(|names| format!("the master and all its replicas share one host: {names}")),
            (!state.failed.is_empty()).then(|| {
                format!(
                    "old nodes that are down must not be started after the import: {}",
                    join(&state.failed, ", ")
                )
            }),
        ];
        Report {
            cluster: options.name.clone(),
            dry_run: options.dry_run,
            seeds: shards.iter().map(|shard| shard.master.clone()).collect(),
            shards,
            pause_ms: None,
            old_cluster: None,
            warnings: warnings.into_iter().flatten().collect(),
        }
    }

    pub(super) fn complete(
        &mut self,
        pause: Duration,
        nodes: Vec<Address>,
        unreachable: Vec<Address>,
        stopped: bool,
    ) {
        self.pause_ms = Some(pause.as_millis() as u64);
        self.old_cluster = Some(OldCluster { stopped, nodes, unreachable });
    }

    /// The table of shards, and the warnings.
    pub(super) fn plan(&self) -> String {
        let mut table = render::table(&["SHARD", "SLOTS", "OLD MASTER", "KEYS", "MASTER", "REPLICAS"]);
        for shard in &self.shards {
            table.add_row([
                shard.name.clone(),
                cluster::ranges(&shard.slots),
                shard.old_master.to_string(),
                shard.keys.to_string(),
                shard.master.to_string(),
                join(&shard.replicas, " "),
            ]);
        }
        let warnings: Vec<String> =
            self.warnings.iter().map(|warning| format!("warning: {warning}\n")).collect();
        format!("{}\n{}", render::indent(&table).trim_end(), warnings.concat())
    }

    pub(super) fn print(&self, json: bool) -> Result<(), Failure> {
        if json {
            return print_json(self);
        }
        let (name, plan) = (&self.cluster, self.plan());
        let (Some(pause_ms), Some(old)) = (self.pause_ms, &self.old_cluster) else {
            return print(format!(
                "All checks passed; nothing was changed. Cluster {name} would be:\n{plan}{NOT_COPIED}"
            ));
        };
        let old = if old.stopped {
            "The old cluster is shut down. Disable its services.".to_owned()
        } else {
            paused_advice(&old.nodes)
        };
        print(format!(
            "Cluster {name} is serving. Writes were paused for {}.\n{plan}\nPoint clients at: {}\n\n{old}\n{NOT_COPIED}",
            figure(pause_ms * 1000),
            join(&self.seeds, ",")
        ))
    }
}

pub(super) fn paused_advice(nodes: &[Address]) -> String {
    format!(
        "Writes to the old cluster stay paused for 10 years, but it still answers reads with old data, and a\nrestart \
         of a node ends its pause. Stop and disable its services now, or send SHUTDOWN to:\n  {}",
        join(nodes, " ")
    )
}

fn join(addresses: &[Address], separator: &str) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(separator)
}
