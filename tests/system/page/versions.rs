//! Every process's version in the output of the command line.

use crate::support::fleet::Cluster;
use crate::support::{Ended, spawn_vedette};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn every_sentinel_shows_every_version() {
    let cluster = Cluster::start("--shards 1 --replicas 1");
    for port in &cluster.sentinels {
        for (command, expected, count) in [
            ("status", format!("vedette {VERSION}"), 5),
            ("status --json", format!("\"{VERSION}\""), 5),
            ("peer list", format!(" {VERSION}\n"), 3),
            ("peer list --json", format!("\"{VERSION}\""), 3),
            ("cluster status", format!("vedette {VERSION}: all 2"), 1),
            ("cluster status --json", format!("\"{VERSION}\""), 2),
        ] {
            let line = format!("{command} --sentinel 127.0.0.1:{port}");
            cluster.eventually(&format!("{line} has {expected} {count} times"), || {
                Ended::of(spawn_vedette(line.split(' '))).stdout.matches(&expected).count() == count
            });
        }
    }
}
