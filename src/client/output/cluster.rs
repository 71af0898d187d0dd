//! Renders clusters as text: the headline, the slot map, shards, moves and the plan of a dry run.

use super::render::{archive, indent, proxies, sentinel_versions, server_versions, table};
use super::summary::{self, counted};
use crate::base::model::cluster::status::{
    ClusterStatus, MoveState, MoveStatus, Plan, RebalanceMode, ShardStatus,
};
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use crate::base::model::message::Message;
use crate::base::model::problems::{self, Problem};
use crate::base::model::status::{GroupStatus, Status};
use crate::monitoring::status::durability;
use crate::monitoring::status::overview::{self, GroupProblems};
use indicatif::BinaryBytes;

/// Characters in a slot bar. Divides the number of slots.
pub(crate) const BAR_WIDTH: usize = 32;
const RANGES_SHOWN: usize = 3;
const ENDED_MOVES_SHOWN: usize = 3;

/// The problems of the cluster and its shards, and those of the sentinels, on which it depends.
pub(crate) fn problems_of(cluster: &ClusterStatus, fleet: &Status) -> Vec<Problem> {
    let applies = |problem: &&Problem| match &problem.cluster {
        Some(name) => *name == cluster.name,
        None => problem.group.is_none(),
    };
    problems::of(fleet).iter().filter(applies).cloned().collect()
}

/// The output of `vedette cluster status` for one cluster.
pub(crate) fn status(cluster: &ClusterStatus, fleet: &Status) -> String {
    let listed = problems_of(cluster, fleet);
    let problems = GroupProblems::new(fleet, &listed);
    let mut text = format!("{}\n\n", verdict(cluster, fleet, &problems));
    text.push_str(&super::problems::text(&listed, fleet.time_ms, false));
    if cluster.shards.is_empty() {
        return text;
    }
    text.push_str(&format!("{}\n", slot_table(cluster)));
    let mut shards = table(&["shard", "state", "master", "replicas", "weight", "keys", "data"]);
    for shard in &cluster.shards {
        let in_sync = group(shard, fleet).map_or(0, overview::replicas_in_sync);
        shards.add_row([
            shard.name.clone(),
            problems.state(&shard.name).to_owned(),
            shard.master.to_string(),
            format!(
                "{in_sync}/{} in sync",
                group(shard, fleet).map_or(shard.replicas.len(), |it| it.local_replicas().count())
            ),
            shard.weight.to_string(),
            shard.keys.map_or(String::new(), |keys| keys.to_string()),
            shard.data_bytes.map_or(String::new(), |bytes| BinaryBytes(bytes).to_string()),
        ]);
    }
    text.push_str(&indent(&shards));
    text.push_str(&durability_table(cluster, fleet));
    let mode = if cluster.rebalance == RebalanceMode::Auto { "auto" } else { "manual" };
    text.push_str(&format!("\nrebalance {mode}, move-rate {}", rate(cluster.move_rate)));
    if cluster.unbalanced_slots > 0 {
        text.push_str(&format!("; a rebalance would move {}", counted(cluster.unbalanced_slots, "slot")));
    }
    text.push('\n');
    let (open, mut ended): (Vec<_>, Vec<_>) = cluster.moves.iter().partition(|entry| entry.state.is_open());
    ended.sort_by_key(|entry| entry.ended_ms);
    for entry in ended.iter().skip(ended.len().saturating_sub(ENDED_MOVES_SHOWN)).chain(&open) {
        text.push_str(&format!("{}: {}\n", move_title(entry), move_state(entry)));
    }
    let archives: String = fleet.archives.iter().filter(|it| it.name == cluster.name).map(archive).collect();
    let proxies = proxies(&Vec::from_iter(fleet.proxies.iter().filter(|it| it.name == cluster.name)), false);
    text + &server_versions(groups(cluster, fleet)) + &sentinel_versions(fleet) + &proxies + &archives
}

/// One row per shard. Empty if all shards are asynchronous.
fn durability_table(cluster: &ClusterStatus, fleet: &Status) -> String {
    if groups(cluster, fleet).all(|group| group.durability.is_async()) {
        return String::new();
    }
    let mut rows = table(&["shard", "durability", "when-degraded", "time degraded", "commit latency"]);
    for GroupStatus { name, durability: status, .. } in groups(cluster, fleet) {
        rows.add_row([
            name.clone(),
            durability::mode(status),
            status.when_degraded.to_string(),
            durability::duration(status.time_degraded_ms(fleet.time_ms)),
            status.commit_latency.map(durability::latency).unwrap_or_default(),
        ]);
    }
    format!("\n{}", indent(&rows))
}

/// The first line of `vedette cluster status`. It starts with the same words as that of `vedette status`.
fn verdict(cluster: &ClusterStatus, fleet: &Status, problems: &GroupProblems<'_>) -> String {
    if !fleet.fresh {
        return format!("{} The state of {} below may be stale.", summary::fleet(fleet), cluster.name);
    }
    let name = &cluster.name;
    let shards = counted(cluster.shards.len(), "shard");
    let failing = cluster.shards.iter().filter(|shard| problems.severity(&shard.name).is_some()).count();
    let unserved: usize = cluster.shards.iter().filter(|shard| !shard.serving).map(|s| s.slots.len()).sum();
    if problems::is_cluster_healthy(fleet, name) {
        format!("Healthy: {name} serves all {SLOT_COUNT} slots on {shards}.")
    } else if cluster.shards.is_empty() {
        format!("Unhealthy: {name} is not created yet.")
    } else if cluster.serving && failing == 0 {
        format!("Unhealthy: {name} needs attention, although its shards are ok.")
    } else if cluster.serving {
        let verb = if failing == 1 { "needs" } else { "need" };
        format!("Unhealthy: {failing} of {shards} of {name} {verb} attention.")
    } else {
        format!("Unhealthy: {name} does not serve {unserved} of {SLOT_COUNT} slots.")
    }
}

/// `cluster mycluster  serving  3 shards  1 open move`
pub(crate) fn headline(cluster: &ClusterStatus) -> String {
    let state = if cluster.serving { "serving" } else { "not serving" };
    let mut line = format!("cluster {}  {state}  {}", cluster.name, counted(cluster.shards.len(), "shard"));
    let open = cluster.moves.iter().filter(|entry| entry.state.is_open()).count();
    if open > 0 {
        line.push_str(&format!("  {}", counted(open, "open move")));
    }
    line
}

fn group<'a>(shard: &ShardStatus, fleet: &'a Status) -> Option<&'a GroupStatus> {
    fleet.groups.iter().find(|group| group.name == shard.name)
}

pub(crate) fn groups<'a>(
    cluster: &'a ClusterStatus,
    fleet: &'a Status,
) -> impl Iterator<Item = &'a GroupStatus> {
    cluster.shards.iter().filter_map(|shard| group(shard, fleet))
}

/// One row per shard, with a bar that shows where its slots lie.
pub(crate) fn slot_table(cluster: &ClusterStatus) -> String {
    slot_rows(cluster.shards.iter().map(|shard| (shard.name.as_str(), &shard.slots)))
}

fn slot_rows<'a>(shards: impl Iterator<Item = (&'a str, &'a SlotSet)>) -> String {
    let scale = format!("0{:>width$}", SLOT_COUNT - 1, width = BAR_WIDTH - 1);
    let mut rows = table(&["shard", &scale, "slots", "ranges"]);
    for (name, slots) in shards {
        rows.add_row([name.to_owned(), slot_bar(slots), slots.len().to_string(), ranges(slots)]);
    }
    indent(&rows)
}

/// Each character shows whether the set has all, some or none of the slots in its range.
pub(crate) fn slot_bar(slots: &SlotSet) -> String {
    const CELL: usize = SLOT_COUNT / BAR_WIDTH;
    let cell = |index: usize| {
        let cell = SlotSet::range((index * CELL) as Slot, ((index + 1) * CELL - 1) as Slot);
        match slots.intersection(&cell).len() {
            0 => '·',
            CELL => '█',
            _ => '▒',
        }
    };
    (0..BAR_WIDTH).map(cell).collect()
}

/// The slots as ranges, shortened if there are many.
pub(crate) fn ranges(slots: &SlotSet) -> String {
    let shown = SlotSet::from_ranges(slots.ranges().take(RANGES_SHOWN).map(|range| range.into_inner()));
    match slots.ranges().len().saturating_sub(RANGES_SHOWN) {
        _ if slots.is_empty() => "none".to_owned(),
        0 => shown.to_string(),
        more => format!("{shown} and {more} more"),
    }
}

pub(crate) fn rate(bytes_per_second: u64) -> String {
    match bytes_per_second {
        0 => "unlimited".to_owned(),
        rate => format!("{}/s", BinaryBytes(rate)),
    }
}

/// `move 3, slots 0-99 from shard-1 to shard-2`
pub(crate) fn move_title(entry: &MoveStatus) -> String {
    format!("move {}, slots {} from {} to {}", entry.id, ranges(&entry.slots), entry.source, entry.target)
}

/// `copying, 120 of 900 keys, 12.00 KiB, attempt 2`
pub(crate) fn move_state(entry: &MoveStatus) -> String {
    let mut text = entry.state.name().to_owned();
    if entry.state == MoveState::Copying && entry.keys_total > 0 {
        let bytes = BinaryBytes(entry.bytes_sent);
        text.push_str(&format!(", {} of {} keys, {bytes}", entry.keys_sent, entry.keys_total));
    }
    if entry.attempts > 1 && entry.state != MoveState::Queued {
        text.push_str(&format!(", attempt {}", entry.attempts));
    }
    if let Some(reason) = &entry.reason
        && matches!(entry.state, MoveState::Queued | MoveState::Failed)
    {
        text.push_str(&format!(": {reason}"));
    }
    text
}

/// The output of `--dry-run`. `cancels` is true if the plan's moves would be cancelled instead of queued.
pub(crate) fn plan(plan: &Plan, cancels: bool) -> String {
    let mut text = format!("Dry run: nothing was changed in {}.\n", plan.cluster);
    if plan.moves.is_empty() {
        text.push_str(if cancels { "No move would be cancelled.\n" } else { "No slot would move.\n" });
    } else {
        let slots = counted(plan.moves.iter().map(|entry| entry.slots.len()).sum(), "slot");
        let verb = if cancels { "cancel" } else { "queue" };
        text.push_str(&format!("\nIt would {verb} {} of {slots}:\n", counted(plan.moves.len(), "move")));
        let mut moves = table(&["from", "to", "slots", "estimated data", "ranges"]);
        for entry in &plan.moves {
            moves.add_row([
                entry.source.clone(),
                entry.target.clone(),
                entry.slots.len().to_string(),
                entry.estimated_bytes.map_or(String::new(), |bytes| BinaryBytes(bytes).to_string()),
                ranges(&entry.slots),
            ]);
        }
        text.push_str(&indent(&moves));
    }
    if !plan.shards.is_empty() {
        text.push_str("\nThe slots afterwards:\n");
        text.push_str(&slot_rows(plan.shards.iter().map(|shard| (shard.name.as_str(), &shard.slots))));
    }
    text + &warnings(&plan.warnings)
}

pub(crate) fn warnings(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("warning: {}\n", with_shell_commands(warning))).collect()
}

/// Replaces the `SENTINEL CLUSTER` commands in a sentinel's advice with those of the command line.
pub(crate) fn with_shell_commands(advice: &str) -> String {
    if let Some(Message::OnlyShard { shard, cluster, .. }) = Message::parse(advice) {
        return Message::OnlyShard { shard, cluster, force: "--force" }.to_string();
    }
    let mut parts = advice.split("SENTINEL CLUSTER ");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (subcommand, rest) = part.split_at(part.find(' ').unwrap_or(part.len()));
        text.push_str(&format!("vedette cluster {}{rest}", subcommand.to_ascii_lowercase()));
    }
    text
}
