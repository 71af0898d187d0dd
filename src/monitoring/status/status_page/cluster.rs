//! The card of one cluster: its slot map, shards and slot moves.

use super::group::{Groups, ShardParts, fact};
use super::{counted, fold, plural, problems, slot_bar, span, thousands};
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, RebalanceMode, ShardStatus};
use crate::base::model::problems::Problem;
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::usage::size;
use crate::monitoring::status::view::{Element, el};
use std::borrow::Cow;

/// Rows beyond these counts are collapsed.
const OPEN_MOVES_SHOWN: usize = 5;
const ENDED_MOVES_SHOWN: usize = 1;
const RANGES_SHOWN: usize = 3;

pub(super) fn card(cluster: &ClusterStatus, groups: &Groups<'_>, problems: &[Problem]) -> Element {
    let cluster = &*without_switchover_pauses(cluster, groups);
    let (mut open, mut ended): (Vec<_>, Vec<_>) = cluster.moves.iter().partition(|m| m.state.is_open());
    open.sort_by_key(|slot_move| slot_move.state == MoveState::Queued);
    ended.sort_by_key(|slot_move| std::cmp::Reverse((slot_move.ended_ms, slot_move.id)));
    let name = &cluster.name;
    let own = problems.iter().filter(|problem| problem.cluster.as_ref() == Some(name));
    let (tone, state) = match problems::worst(own) {
        Some(severity) => (problems::tone(Some(severity)), severity.name()),
        None if !groups.status.fresh => ("idle", "unknown"),
        None if !open.is_empty() => ("busy", "moving slots"),
        None => ("ok", "ok"),
    };
    let revision = if cluster.converged { "" } else { ", not yet on all servers" };
    let head = el("div", "cardhead")
        .child(el("h2", "").text(format!("Cluster {}", cluster.name)))
        .child(el("span", &format!("pill {tone}")).text(state))
        .child(el("span", "epoch").text(format!("map revision {}{revision}", cluster.revision)));
    let shards = cluster.shards.iter().enumerate();
    let shards =
        shards.filter_map(|(index, shard)| Some((groups.get(&shard.name)?, Some(shard_parts(index, shard)))));
    el("section", &format!("card cluster {tone}"))
        .attr("data-key", fold::id(name))
        .child(head)
        .child(el("p", "summary").text(summary(cluster)))
        .child(slot_bar::drawing(cluster))
        .child(groups.list(&format!("shards {name}"), "shard", shards.collect()))
        .child(moves(name, "Open moves", &open, OPEN_MOVES_SHOWN))
        .child(moves(name, "Recent moves", &ended, ENDED_MOVES_SHOWN))
        .child(facts(cluster))
}

/// The slots of a shard in a planned switchover are not drawn as an outage.
fn without_switchover_pauses<'a>(cluster: &'a ClusterStatus, groups: &Groups<'_>) -> Cow<'a, ClusterStatus> {
    let mut shown = Cow::Borrowed(cluster);
    for (index, shard) in cluster.shards.iter().enumerate() {
        if !shard.serving && groups.is_switching(&shard.name) {
            shown.to_mut().shards[index].serving = true;
        }
    }
    shown
}

fn summary(cluster: &ClusterStatus) -> String {
    let count = cluster.shards.len();
    let mut text = format!("{count} shard{}", plural(count));
    if let Some(keys) = cluster.shards.iter().map(|shard| shard.keys).sum::<Option<u64>>() {
        text.push_str(&format!(", {}", counted(keys, "key")));
    }
    let down = cluster.shards.iter().filter(|shard| !shard.serving);
    match down.map(|shard| shard.slots.len()).sum::<usize>() {
        0 => format!("{text}."),
        slots => format!("{text}. Not served: {}.", counted(slots as u64, "slot")),
    }
}

fn moves(cluster: &str, title: &str, moves: &[&MoveStatus], shown: usize) -> Element {
    let part = el("div", "moves");
    if moves.is_empty() {
        return part;
    }
    let rows = moves.iter().copied().map(move_row).collect();
    part.child(el("h3", "").text(title)).child(fold::list(
        &format!("{title} {cluster}"),
        "more move",
        rows,
        shown,
    ))
}

fn shard_parts(index: usize, shard: &ShardStatus) -> ShardParts {
    let drain = if shard.slots.is_empty() { "drained" } else { "draining" };
    let count = counted(shard.slots.len() as u64, "slot");
    let mut sizes = vec![match shard.slots.ranges().len() {
        0 => count,
        1..=RANGES_SHOWN => format!("{count} ({})", listed(&shard.slots)),
        ranges => format!("{count} in {ranges} ranges"),
    }];
    let slots = el("dd", "").child(ranges(&format!("slots {}", shard.name), &shard.slots));
    sizes.extend(shard.data_bytes.map(size));
    ShardParts {
        colour: slot_bar::colour(index),
        tags: Vec::from_iter((shard.weight == 0).then(|| el("span", "tag busy").text(drain))),
        size: sizes.join(" \u{b7} "),
        facts: vec![
            el("div", "").child(el("dt", "").text("Slots")).child(slots),
            fact("Keys", shard.keys.map_or("unknown".to_owned(), thousands)),
            fact("Weight", shard.weight.to_string()),
        ],
    }
}

fn listed(slots: &SlotSet) -> String {
    slots.to_string().replace(',', ", ")
}

/// The first few ranges, which open to the others. `name` identifies that fold.
fn ranges(name: &str, slots: &SlotSet) -> Element {
    let all = || slots.ranges().map(std::ops::RangeInclusive::into_inner);
    let first = listed(&SlotSet::from_ranges(all().take(RANGES_SHOWN)));
    match slots.ranges().len().saturating_sub(RANGES_SHOWN) {
        0 if slots.is_empty() => el("span", "").text("none"),
        0 => el("span", "").text(first),
        more => fold::closed(name, format!("{first} and {more} more"))
            .text(listed(&SlotSet::from_ranges(all().skip(RANGES_SHOWN)))),
    }
}

fn move_row(slot_move: &MoveStatus) -> Element {
    let tone = match slot_move.state {
        MoveState::Copying | MoveState::Handover => "tag busy",
        MoveState::Committed => "tag ok",
        MoveState::Failed => "tag bad",
        MoveState::Queued | MoveState::Cancelled => "tag",
    };
    let mut detail = format!("move {}", slot_move.id);
    if slot_move.attempts > 1 {
        detail.push_str(&format!(", attempt {}", slot_move.attempts));
    }
    if let Some(ended_ms) = slot_move.ended_ms {
        let at: String = calendar::rfc3339(Wall(ended_ms)).replace('T', " ").chars().take(19).collect();
        detail.push_str(&format!(", {at}, after {}", span(ended_ms.saturating_sub(slot_move.queued_ms))));
    }
    let line = el("div", "line")
        .child(el("span", tone).text(slot_move.state.name()))
        .child(el("strong", "").text(format!("{} \u{2192} {}", slot_move.source, slot_move.target)))
        .child(el("span", "").text(counted(slot_move.slots.len() as u64, "slot")))
        .child(
            el("div", "mono dim")
                .child(ranges(&format!("move {} {}", slot_move.source, slot_move.id), &slot_move.slots)),
        )
        .child(el("span", "id dim").text(detail));
    // A committed move may still carry the reason of an earlier attempt.
    let reason = slot_move.reason.as_deref().filter(|_| slot_move.state != MoveState::Committed);
    el("li", "move")
        .child(line)
        .children(progress(slot_move))
        .children(reason.map(|reason| problems::with_code(el("p", "error"), reason)))
}

fn progress(slot_move: &MoveStatus) -> Option<Element> {
    let MoveStatus { keys_sent, keys_total, bytes_sent, .. } = *slot_move;
    let percent = match slot_move.state {
        // Keys written during the copy are sent too, so the count can exceed the total.
        MoveState::Copying => keys_sent.saturating_mul(100).checked_div(keys_total).unwrap_or(0).min(99),
        MoveState::Handover => 100,
        _ => return None,
    };
    let bar = el("progress", "")
        .attr("max", "100")
        .attr("value", percent.to_string())
        .attr("aria-label", format!("progress of move {}", slot_move.id));
    let text = format!("{} of {}, {}", thousands(keys_sent), counted(keys_total, "key"), size(bytes_sent));
    Some(
        el("div", "gapline")
            .child(bar)
            .child(el("strong", "").text(format!("{percent}%")))
            .child(el("span", "dim").text(text)),
    )
}

fn facts(cluster: &ClusterStatus) -> Element {
    let rebalance = match cluster.rebalance {
        RebalanceMode::Auto => "automatic",
        RebalanceMode::Manual => "manual",
    };
    let rate = match cluster.move_rate {
        0 => "unlimited".to_owned(),
        rate => format!("{}/s", size(rate)),
    };
    let facts = [
        ("Rebalance", rebalance.to_owned()),
        ("Unbalanced slots", thousands(cluster.unbalanced_slots as u64)),
        ("Move rate limit", rate),
        ("Moves committed", thousands(cluster.moves_committed)),
        ("Moves failed", thousands(cluster.moves_failed)),
        ("Attempts aborted", thousands(cluster.attempts_aborted)),
    ];
    el("dl", "facts").children(facts.map(|(name, value)| fact(name, value)))
}
