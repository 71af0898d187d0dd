//! Runs one changing subcommand: submits the change, waits for its effects and prints the outcome.

use super::WaitOptions;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, Plan, RebalanceMode};
use crate::client::fleet::FleetClient;
use crate::client::output::cluster::{self as render, move_state, move_title};
use crate::client::output::summary::counted;
use crate::client::output::wrap;
use crate::client::progress::note;
use crate::client::{Failure, print, print_json};
use crate::ops::cluster::change::{Change, find_shard, mode_name, open_moves, slots_of};
use crate::ops::cluster::submit::Submitted;
use serde::Serialize;

/// The output with `--json`.
#[derive(Serialize)]
struct Outcome {
    /// `None` if the cluster was removed.
    cluster: Option<ClusterStatus>,
    /// The moves that the change queued, waited for or cancelled.
    moves: Vec<MoveStatus>,
}

pub(crate) fn run(
    session: &mut FleetClient,
    name: &str,
    change: &Change,
    options: &WaitOptions,
) -> Result<(), Failure> {
    if options.dry_run {
        let plan = session.dry_run(name, change)?;
        if options.json {
            return print_json(&plan);
        }
        return print(wrap::to_terminal(render::plan(&plan, matches!(change, Change::Cancel { .. }))));
    }
    if let Change::AddShard { shard, if_absent: true, .. } = change {
        let cluster = session.cluster(name)?;
        if find_shard(&cluster, shard).is_some() {
            if options.json {
                return print_json(&Outcome { cluster: Some(cluster), moves: Vec::new() });
            }
            return print(format!("{name}: {shard} is already a shard\n"));
        }
    }
    let (submitted, moves) = submit(session, name, change)?;
    render::warnings(&submitted.plan.warnings).lines().for_each(note);
    let mut outcome = Outcome { cluster: submitted.after, moves };
    let mut result = Ok(());
    if !options.no_wait {
        outcome.cluster = wait(session, name, change, outcome.cluster, &mut outcome.moves)?;
        result = check_goal(change, &outcome);
        outcome.cluster = outcome.cluster.map(|cluster| session.wait_until_converged(cluster));
    }
    let printed = match result {
        _ if options.json => print_json(&outcome),
        Ok(()) => print(describe(session, name, change, &outcome)),
        Err(_) => Ok(()),
    };
    result.and(printed)
}

/// Commits the change. Also returns the moves that belong to it.
fn submit(
    session: &mut FleetClient,
    name: &str,
    change: &Change,
) -> Result<(Submitted, Vec<MoveStatus>), Failure> {
    let mut change = change.clone();
    let mut joined = Vec::new();
    // Sentinels refuse slots that are already moving. Joining those moves lets an interrupted command be
    // repeated.
    if let Change::Move { slots, target } = &mut change {
        let cluster = session.cluster(name)?;
        let overlaps = |entry: &&MoveStatus| !entry.slots.intersection(slots).is_empty();
        joined.extend(open_moves(&cluster).filter(|entry| entry.target == *target).filter(overlaps).cloned());
        *slots = slots.difference(&slots_of(&joined));
        if slots.is_empty() {
            return Ok((Submitted { before: None, after: Some(cluster), plan: Plan::default() }, joined));
        }
    }
    let submitted = session.submit(name, &change)?;
    if let (Some(before), Some(after)) = (&submitted.before, &submitted.after) {
        let was_open = |entry: &MoveStatus| open_moves(before).any(|open| open.id == entry.id);
        let is_new = |entry: &MoveStatus| entry.id >= before.next_move_id;
        let belongs = |entry: &&MoveStatus| match &change {
            Change::Move { slots, target } => {
                is_new(entry) && entry.target == *target && !entry.slots.intersection(slots).is_empty()
            }
            Change::DrainShard { shard } => is_new(entry) || (was_open(entry) && entry.source == *shard),
            Change::Rebalance { .. } => is_new(entry) || was_open(entry),
            Change::AddShard { .. } => is_new(entry),
            Change::Cancel { .. } => was_open(entry) && entry.state == MoveState::Cancelled,
            _ => false,
        };
        joined.extend(after.moves.iter().filter(belongs).cloned());
    }
    Ok((submitted, joined))
}

fn wait(
    session: &mut FleetClient,
    name: &str,
    change: &Change,
    mut cluster: Option<ClusterStatus>,
    moves: &mut [MoveStatus],
) -> Result<Option<ClusterStatus>, Failure> {
    if !moves.is_empty() && !matches!(change, Change::Cancel { .. }) {
        cluster = Some(session.wait_for_moves(name, moves)?);
    }
    let joined: Vec<&str> = match change {
        Change::Create { shards, .. } => shards.iter().map(|(shard, _)| shard.as_str()).collect(),
        Change::AddShard { shard, .. } => vec![shard],
        _ => return Ok(cluster),
    };
    session.wait_until_serving(name, |shard| joined.contains(&shard)).map(Some)
}

/// Fails unless the slots are where the change was meant to put them.
fn check_goal(change: &Change, outcome: &Outcome) -> Result<(), Failure> {
    let owned_by = |shard: &str| {
        let shard = outcome.cluster.as_ref().and_then(|cluster| find_shard(cluster, shard));
        shard.map(|shard| shard.slots.clone()).unwrap_or_default()
    };
    let is_committed = |entry: &&MoveStatus| entry.state == MoveState::Committed;
    let unfinished: Vec<&MoveStatus> = outcome.moves.iter().filter(|entry| !is_committed(entry)).collect();
    let problem = match change {
        Change::Cancel { .. } => None,
        Change::Move { slots, target } => {
            let moved = slots_of(outcome.moves.iter().filter(is_committed));
            let left = slots.difference(&owned_by(target)).difference(&moved);
            (!left.is_empty()).then(|| format!("{target} does not own slots {}", render::ranges(&left)))
        }
        Change::DrainShard { shard } => {
            let left = owned_by(shard);
            (!left.is_empty()).then(|| format!("{shard} still owns slots {}", render::ranges(&left)))
        }
        _ if unfinished.is_empty() => None,
        _ => Some(format!("{} of {} did not commit", unfinished.len(), counted(outcome.moves.len(), "move"))),
    };
    match (problem, unfinished.first()) {
        (None, _) => Ok(()),
        (Some(problem), None) => Err(Failure::new(format!("{problem}; run the command again"))),
        (Some(problem), Some(entry)) => {
            Err(Failure::new(format!("{problem}; move {} {}", entry.id, move_state(entry))))
        }
    }
}

fn describe(session: &FleetClient, name: &str, change: &Change, outcome: &Outcome) -> String {
    let Some(cluster) = &outcome.cluster else {
        return format!("{name}: removed with its last shard; the group keeps its data\n");
    };
    let moves = &outcome.moves;
    let is_running = moves.iter().any(|entry| entry.state.is_open());
    let slots = counted(moves.iter().map(|entry| entry.slots.len()).sum(), "slot");
    let moved = format!("{slots} {}", if is_running { "will move" } else { "moved" });
    let line = match change {
        Change::Create { .. } => format!("created with {}", counted(cluster.shards.len(), "shard")),
        Change::AddShard { shard, weight: Some(0), .. } => format!("added {shard} without slots"),
        Change::AddShard { shard, .. } if moves.is_empty() && cluster.rebalance == RebalanceMode::Auto => {
            format!("added {shard}; it gets its slots when the open moves have ended")
        }
        Change::AddShard { shard, .. } if moves.is_empty() => {
            let rebalance = session.command(&["cluster", "rebalance", name]);
            format!("added {shard} without slots; give it its share with: {rebalance}")
        }
        Change::AddShard { shard, .. } => format!("added {shard}; {moved}"),
        Change::DrainShard { shard } if is_running => format!("draining {shard}; {moved}"),
        Change::DrainShard { shard } => {
            let remove = session.command(&["cluster", "remove-shard", name, shard]);
            format!("{shard} has no slots; remove it with: {remove}")
        }
        Change::RemoveShard { shard, .. } => format!("removed {shard}; its group is still monitored"),
        Change::AbandonShard { shard } => format!(
            "abandoned {shard} and its keys; once its servers cannot return, run: {}",
            session.command(&["group", "remove", shard])
        ),
        Change::Move { target, .. } if is_running => format!("{moved} to {target}"),
        Change::Move { slots, target } => format!("{target} owns slots {}", render::ranges(slots)),
        Change::Rebalance { .. } if moves.is_empty() => "already balanced".to_owned(),
        Change::Rebalance { .. } => moved,
        Change::Cancel { .. } => format!("cancelled {}", counted(moves.len(), "move")),
        Change::SetRebalance(mode) => format!("rebalance is {}", mode_name(*mode)),
        Change::SetMoveRate(rate) => format!("move-rate is {}", render::rate(*rate)),
    };
    let mut text = String::new();
    if is_running || matches!(change, Change::Cancel { .. }) {
        text.extend(moves.iter().map(|entry| format!("  {}: {}\n", move_title(entry), move_state(entry))));
    } else if matches!(change, Change::Create { .. } | Change::AbandonShard { .. }) || !moves.is_empty() {
        text.push_str(&render::slot_table(cluster));
    }
    // The first line is not wrapped, because it may end in a command.
    format!("{name}: {line}\n{}", wrap::to_terminal(text))
}
