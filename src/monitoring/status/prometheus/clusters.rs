//! Metrics for clusters, their shards and their running slot moves. A fleet without clusters exports none.

use super::{Metrics, flag};
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, ShardStatus};
use crate::base::model::status::Status;

pub(super) fn clusters(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let each = |value: &dyn Fn(&ClusterStatus) -> f64| {
        status.clusters.iter().map(|cluster| ([cluster.name.clone()], value(cluster))).collect::<Vec<_>>()
    };
    let label = ["cluster"];
    m.gauge(
        "vedette_cluster_serving",
        "1 while every shard that has slots is serving.",
        label,
        each(&|c| flag(c.serving)),
    )?;
    m.gauge(
        "vedette_cluster_converged",
        "1 while every reachable server in cluster mode has the current slot map.",
        label,
        each(&|c| flag(c.converged)),
    )?;
    m.gauge(
        "vedette_cluster_map_revision",
        "Revision of the slot map.",
        label,
        each(&|c| c.revision as f64),
    )?;
    m.gauge(
        "vedette_cluster_unbalanced_slots",
        "Slots that a rebalance would move now.",
        label,
        each(&|c| c.unbalanced_slots as f64),
    )?;
    m.gauge(
        "vedette_cluster_warnings",
        "Warnings in the status of the cluster.",
        label,
        each(&|c| c.warnings.len() as f64),
    )?;
    m.gauge(
        "vedette_cluster_open_moves",
        "Slot moves that are queued or running.",
        label,
        each(&|c| open_moves(c).count() as f64),
    )?;
    m.gauge(
        "vedette_cluster_moving_slots",
        "Slots in moves that are queued or running.",
        label,
        each(&|c| open_moves(c).map(|slot_move| slot_move.slots.len()).sum::<usize>() as f64),
    )?;
    m.counter(
        "vedette_cluster_moves_committed_total",
        "Slot moves that were committed.",
        label,
        each(&|c| c.moves_committed as f64),
    )?;
    m.counter(
        "vedette_cluster_moves_failed_total",
        "Slot moves that failed and are not retried.",
        label,
        each(&|c| c.moves_failed as f64),
    )?;
    m.counter(
        "vedette_cluster_attempts_aborted_total",
        "Attempts to move slots that were aborted and led to a retry.",
        label,
        each(&|c| c.attempts_aborted as f64),
    )
}

fn open_moves(cluster: &ClusterStatus) -> impl Iterator<Item = &MoveStatus> {
    cluster.moves.iter().filter(|slot_move| slot_move.state.is_open())
}

pub(super) fn shards(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let each = |value: &dyn Fn(&ShardStatus) -> Option<f64>| {
        let all = status.clusters.iter().flat_map(|c| c.shards.iter().map(move |shard| (c, shard)));
        all.filter_map(|(cluster, shard)| Some(([cluster.name.clone(), shard.name.clone()], value(shard)?)))
            .collect::<Vec<_>>()
    };
    // A shard is a group, and the shared label lets queries join shard metrics with group metrics.
    let labels = ["cluster", "group"];
    m.gauge(
        "vedette_shard_slots",
        "Slots that the shard owns.",
        labels,
        each(&|s| Some(s.slots.len() as f64)),
    )?;
    m.gauge(
        "vedette_shard_weight",
        "Relative share of the slots after a rebalance.",
        labels,
        each(&|s| Some(f64::from(s.weight))),
    )?;
    m.gauge(
        "vedette_shard_serving",
        "1 while the master is up and has a slot map that names it.",
        labels,
        each(&|s| Some(flag(s.serving))),
    )?;
    m.gauge(
        "vedette_shard_colocated",
        "1 while the master and all its replicas share one host or zone.",
        labels,
        each(&|s| Some(flag(s.colocated))),
    )?;
    m.gauge("vedette_shard_keys", "Keys on the master.", labels, each(&|s| s.keys.map(|keys| keys as f64)))?;
    m.gauge(
        "vedette_shard_data_bytes",
        "Memory that keys and values use on the master.",
        labels,
        each(&|s| s.data_bytes.map(|bytes| bytes as f64)),
    )
}

/// Labelled by shards and not by move ID, so that the number of series stays bounded. A shard takes part in
/// at most one running move.
pub(super) fn running_moves(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let each = |value: &dyn Fn(&MoveStatus) -> u64| {
        let open = status.clusters.iter().flat_map(|c| open_moves(c).map(move |slot_move| (c, slot_move)));
        open.filter(|(_, slot_move)| slot_move.state != MoveState::Queued)
            .map(|(cluster, slot_move)| {
                let labels = [&cluster.name, &slot_move.source, &slot_move.target].map(String::clone);
                (labels, value(slot_move) as f64)
            })
            .collect::<Vec<_>>()
    };
    let labels = ["cluster", "source", "target"];
    m.gauge("vedette_move_slots", "Slots in the running move.", labels, each(&|m| m.slots.len() as u64))?;
    m.gauge(
        "vedette_move_keys",
        "Keys in the moving slots when the attempt began.",
        labels,
        each(&|m| m.keys_total),
    )?;
    m.gauge("vedette_move_sent_keys", "Keys sent in this attempt.", labels, each(&|m| m.keys_sent))?;
    m.gauge("vedette_move_sent_bytes", "Bytes sent in this attempt.", labels, each(&|m| m.bytes_sent))?;
    m.gauge(
        "vedette_move_attempts",
        "Attempts of the running move, including this one.",
        labels,
        each(&|m| u64::from(m.attempts)),
    )
}
