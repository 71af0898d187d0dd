//! The rules for a cluster as a whole. Each shard also has the problems of its group.

use super::Problem;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus};

/// Longer than a failover, for which a move waits too.
const MOVE_WAIT_MAX_MS: u64 = 60_000;
const MOVE_ATTEMPTS_MAX: u32 = 5;

/// `has_outage` tells whether a shard's group has a problem that explains why it does not serve.
pub(crate) fn of_cluster(
    cluster: &ClusterStatus,
    now_ms: u64,
    has_outage: &dyn Fn(&str) -> bool,
) -> Vec<Problem> {
    let name = &cluster.name;
    let mut found = Vec::new();
    if cluster.shards.is_empty() {
        found.push(Problem::from_message("cluster-not-created", name, &cluster.warnings.join(" ")));
    } else {
        found.extend(unserved_slots(cluster, has_outage));
        found.extend(stuck_move(cluster, now_ms, has_outage));
        found.extend(cluster.warnings.iter().map(|warning| {
            // The first words tell the warnings apart, and contain no names that could change.
            let words = warning.split([' ', ':', ',']).filter(|word| !word.is_empty()).take(4);
            let key = format!("cluster-warning/{name}/{}", Vec::from_iter(words).join("-").to_lowercase());
            Problem { key, ..Problem::from_message("cluster-warning", name, warning) }
        }));
    }
    found.iter_mut().for_each(|problem| problem.cluster = Some(name.clone()));
    found
}

fn unserved_slots(cluster: &ClusterStatus, has_outage: &dyn Fn(&str) -> bool) -> Option<Problem> {
    let shards = Vec::from_iter(
        cluster
            .shards
            .iter()
            .filter(|shard| !shard.serving && !shard.slots.is_empty() && !has_outage(&shard.name)),
    );
    let first = &shards.first()?.name;
    let others = if shards.len() > 1 { format!(" and {} more", shards.len() - 1) } else { String::new() };
    let slots: usize = shards.iter().map(|shard| shard.slots.len()).sum();
    let evidence = format!(
        "{slots} slots are not served: the master of {first}{others} lacks its role or the current slot map."
    );
    let servers = shards.iter().map(|shard| shard.master.clone()).collect();
    let problem = Problem { servers, ..Problem::new("shard-not-serving", &cluster.name, evidence) };
    Some(problem.append_remedy("Every server needs `cluster-enabled yes`."))
}

/// Only the first, because the others usually wait for the same reason.
fn stuck_move(cluster: &ClusterStatus, now_ms: u64, has_outage: &dyn Fn(&str) -> bool) -> Option<Problem> {
    let open = || cluster.moves.iter().filter(|it| it.state.is_open());
    let is_idle = open().all(|it| it.state == MoveState::Queued);
    let last_end_ms = cluster.moves.iter().filter_map(|it| it.ended_ms).max().unwrap_or(0);
    let is_stuck = |it: &&MoveStatus| {
        let waited_ms = now_ms.saturating_sub(it.queued_ms.max(last_end_ms));
        waited_ms > MOVE_WAIT_MAX_MS && (is_idle || it.attempts > MOVE_ATTEMPTS_MAX)
    };
    let MoveStatus { id, source, target, reason, .. } =
        open().filter(is_stuck).find(|it| !has_outage(&it.source) && !has_outage(&it.target))?;
    let reason = reason.as_deref().unwrap_or("no attempt has succeeded");
    let message = format!("Move {id} from {source} to {target} makes no progress: {reason}.");
    let cancel =
        format!("To leave the slots where they are, run `vedette cluster cancel {} {id}`.", cluster.name);
    Some(Problem::from_message("move-stuck", &cluster.name, &message).append_remedy(&cancel))
}
