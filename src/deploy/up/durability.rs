//! Applies the durability options of `vedette up` to a restarted fleet, and checks that the mode is in force.

use super::cluster;
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, Status};
use crate::client::Failure;
use crate::client::sentinel::client::Client;
use crate::deploy::durability::DurabilityOptions;
use crate::deploy::local_fleet::plan::{CLUSTER, GROUP, Plan};
use std::time::Duration;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The groups to which the options apply. Spare shards take the cluster's settings when they join it.
fn groups<'a>(plan: &Plan, status: &'a Status) -> Vec<&'a GroupStatus> {
    match plan.cluster {
        Some(_) => cluster::shards(status).collect(),
        None => status.groups.iter().filter(|group| group.name == GROUP).collect(),
    }
}

/// Whether the options are in force. Without `--durability`, the mode is the one that the sentinels have stored.
pub(in crate::deploy) fn is_in_force(plan: &Plan, options: DurabilityOptions, status: &Status) -> bool {
    groups(plan, status).iter().map(|group| &group.durability).all(|actual| {
        // The status of an asynchronous group does not include its policy.
        let has_policy =
            actual.is_async() || options.when_degraded.is_none_or(|policy| policy == actual.when_degraded);
        has_policy && actual.is_ready_in(options.durability.unwrap_or(actual.wanted))
    })
}

/// Commits the options, because sentinels take a setting from their file only once. Blocks on the network.
pub(in crate::deploy) fn commit(plan: &Plan, options: DurabilityOptions) -> Result<(), Failure> {
    let Some(sentinel) = plan.sentinels.first() else { return Ok(()) };
    let start: &[&str] = match plan.cluster {
        Some(_) => &["SENTINEL", "CLUSTER", "SET", CLUSTER],
        None => &["SENTINEL", "SET", GROUP],
    };
    let mut client = Client::connect_plain(
        &Address::new(crate::deploy::local_fleet::plan::HOST, sentinel.port),
        COMMIT_TIMEOUT,
    )?;
    for (key, value) in options.assignments() {
        client.call(&[start, &[key, value]].concat())?;
    }
    Ok(())
}

/// The line for the startup overview. Empty for an asynchronous fleet.
pub(in crate::deploy) fn overview(plan: &Plan, status: &Status) -> String {
    match groups(plan, status).iter().map(|group| &group.durability).min_by_key(|actual| actual.mode) {
        Some(weakest) if !weakest.is_async() => {
            format!("  durability   {}, when-degraded {}\n", weakest.mode, weakest.when_degraded)
        }
        _ => String::new(),
    }
}
