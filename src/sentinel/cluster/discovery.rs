//! Monitors the shards that a server's slot map names and the ledger lacks, so that the map can be adopted.
//!
//! Such a shard gets the quorum and timeouts of another shard, and the password of the files, unless a server that
//! does not get that password may have named it.

use super::view::ClusterView;
use crate::base::model::Address;
use crate::base::model::cluster::{ClusterMap, Shard};
use crate::sentinel::ledger::cluster::ShardDecision;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{REPLICAS_MAX, seal};
use crate::sentinel::monitor::credentials::has_sentinel;

/// Keeps a log entry small. The next entry has the next shards.
const SHARDS_PER_ENTRY: usize = 16;

/// The entry that adds the missing groups and addresses of the wanted shards, if there are any.
pub(super) fn monitor_shards(
    view: ClusterView<'_>,
    map: &ClusterMap,
    is_wanted: impl Fn(&Shard) -> bool,
) -> Option<Vec<Decision>> {
    let wanted = map.shards.iter().filter(|shard| is_wanted(shard));
    let entry: Vec<Decision> =
        wanted.filter_map(|shard| monitor_shard(view, map, shard)).take(SHARDS_PER_ENTRY).flatten().collect();
    (!entry.is_empty()).then_some(entry)
}

fn monitor_shard(view: ClusterView<'_>, map: &ClusterMap, shard: &Shard) -> Option<Vec<Decision>> {
    let (ledger, name) = (view.ledger, || shard.name.clone());
    let is_free = |address: &Address| !address.is_placeholder() && ledger.group_of(address).is_none();
    let mut addresses = shard.nodes().map(|node| node.address.clone()).filter(is_free);
    let mut decisions = Vec::new();
    match ledger.group(&shard.name) {
        None if ledger.capacity_error().is_none() => {
            let other = map.shards.iter().find_map(|other| ledger.group(&other.name))?;
            let address = addresses.next()?;
            let mut known = map.shards.iter().filter_map(|other| ledger.group(&other.name));
            let is_outside =
                known.any(|other| other.settings.sealed_pass.is_some()) && !has_sentinel(ledger, &address);
            // The durability is read from the servers, and the other settings name addresses or weaken guarantees.
            let settings = Settings {
                down_after_ms: other.settings.down_after_ms,
                crash_grace_ms: other.settings.crash_grace_ms,
                host_timeout_ms: other.settings.host_timeout_ms,
                failover_timeout_ms: other.settings.failover_timeout_ms,
                renames: other.settings.renames.clone(),
                sealed_pass: is_outside.then(seal::empty),
                ..Settings::with_quorum(other.settings.quorum)
            };
            decisions.push(Decision::Monitor { group: name(), address, settings, configured: false });
        }
        // The configuration file may name only a master that has been replaced since.
        Some(group)
            if group.history.is_none()
                && group.discovered_in.is_none()
                && view.has_probed(group)
                && view.info(&group.master).is_none()
                && !shard.master.address.is_placeholder() => {}
        _ => return None,
    }
    decisions
        .extend(addresses.take(REPLICAS_MAX).map(|address| Decision::AddReplica { group: name(), address }));
    decisions.push(Decision::Shard(ShardDecision::Discovered { group: name(), cluster_id: map.id.clone() }));
    Some(decisions)
}
