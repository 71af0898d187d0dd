//! The rules for a cluster as a whole. Each shard also has the problems of its group.

use super::{Problem, ProblemKind, sentence};
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus};
use crate::base::model::remedy::{Action, ClusterWarning, Finding, Step};

/// Longer than a failover, for which a move waits too.
const MOVE_WAIT_MAX_MS: u64 = 60_000;
const MOVE_ATTEMPTS_MAX: u32 = 5;

/// `warnings` is `None` outside the sentinel. `has_outage` tells whether a shard's group has a problem that explains
/// why it does not serve.
pub(crate) fn of_cluster(
    cluster: &ClusterStatus,
    warnings: Option<&[ClusterWarning]>,
    now_ms: u64,
    has_outage: &dyn Fn(&str) -> bool,
) -> Vec<Problem> {
    let name = &cluster.name;
    let from_text = |(index, text): (usize, &String)| ClusterWarning {
        id: index.to_string(),
        finding: Finding::new(text),
    };
    let warnings =
        warnings.map_or_else(|| cluster.warnings.iter().enumerate().map(from_text).collect(), <[_]>::to_vec);
    let problem = |kind: ProblemKind, finding: Finding| {
        let problem = Problem::new(kind, name, sentence(&finding.evidence));
        if finding.steps.is_empty() { problem } else { problem.with_steps(finding.steps) }
    };
    let mut found = Vec::new();
    if cluster.shards.is_empty() {
        let finding = warnings.into_iter().next().map(|warning| warning.finding).unwrap_or_default();
        found.push(problem(ProblemKind::ClusterNotCreated, finding));
    } else {
        found.extend(unserved_slots(cluster, has_outage));
        found.extend(stuck_move(cluster, now_ms, has_outage));
        for ClusterWarning { id, finding } in warnings {
            let problem = problem(ProblemKind::ClusterWarning, finding);
            found.push(Problem { key: format!("{}/{id}", problem.key), ..problem });
        }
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
    Some(Problem { servers, ..Problem::new(ProblemKind::ShardNotServing, &cluster.name, evidence) })
}

/// Only the first, because the others usually wait for the same reason.
fn stuck_move(cluster: &ClusterStatus, now_ms: u64, has_outage: &dyn Fn(&str) -> bool) -> Option<Problem> {
    let open = || cluster.moves.iter().filter(|it| it.state.is_open());
    let is_idle = open().all(|it| it.state == MoveState::Queued);
    let last_end_ms = cluster.moves.iter().filter_map(|it| it.ended_ms).max().unwrap_or(0);
    let is_stuck = |it: &&MoveStatus| {
        let waited_ms = now_ms.saturating_sub(it.queued_ms.max(last_end_ms));
        (is_idle && waited_ms > MOVE_WAIT_MAX_MS) || it.attempts > MOVE_ATTEMPTS_MAX
    };
    let MoveStatus { id, source, target, reason, .. } =
        open().filter(is_stuck).find(|it| !has_outage(&it.source) && !has_outage(&it.target))?;
    let reason = reason.as_deref().unwrap_or("no attempt has succeeded");
    let evidence = format!("Move {id} from {source} to {target} makes no progress: {reason}.");
    let cancel = Step::new(Action::Configure, "To leave the slots where they are, run").command(&[
        "cluster",
        "cancel",
        &cluster.name,
        &id.to_string(),
    ]);
    Some(Problem::new(ProblemKind::MoveStuck, &cluster.name, evidence).append(cancel))
}
