//! The card of one cluster: its slot map, shards, slot moves and warnings.

use super::{bytes, plural, slot_bar, span, thousands};
use crate::model::cluster::SlotSet;
use crate::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, RebalanceMode, ShardStatus};
use crate::model::status::Status;
use crate::observe::view::{Element, el};
use crate::stdx::calendar;
use crate::stdx::time::Wall;

/// Rows beyond these counts are collapsed.
const SHARDS_SHOWN: usize = 8;
const OPEN_MOVES_SHOWN: usize = 5;
const WARNINGS_SHOWN: usize = 3;
const ENDED_MOVES_SHOWN: usize = 3;
const RANGES_SHOWN: usize = 3;

/// `None` without clusters. The cards have their own parent, because the page's script recreates elements
/// without a key that have siblings with one.
pub(super) fn cards(status: &Status) -> Option<Element> {
    let cards = status.clusters.iter().enumerate().map(|(key, cluster)| card(cluster, status, key));
    (!status.clusters.is_empty()).then(|| el("div", "clusters").children(cards))
}

fn card(cluster: &ClusterStatus, status: &Status, key: usize) -> Element {
    let (mut open, mut ended): (Vec<_>, Vec<_>) = cluster.moves.iter().partition(|m| m.state.is_open());
    open.sort_by_key(|slot_move| slot_move.state == MoveState::Queued);
    ended.sort_by_key(|slot_move| std::cmp::Reverse((slot_move.ended_ms, slot_move.id)));
    let (tone, state) = match cluster {
        _ if !cluster.serving => ("bad", "not serving"),
        _ if !open.is_empty() => ("busy", "moving slots"),
        _ if !cluster.warnings.is_empty() => ("warn", "serving"),
        _ => ("ok", "serving"),
    };
    let revision = if cluster.converged { "" } else { ", not yet on all servers" };
    let head = el("div", "cardhead")
        .child(el("h2", "").text(format!("Cluster {}", cluster.name)))
        .child(el("span", &format!("pill {tone}")).text(state))
        .child(el("span", "epoch").text(format!("map revision {}{revision}", cluster.revision)));
    let warnings = cluster.warnings.iter().map(|warning| el("li", "note warn").text(&**warning));
    // Every part is always present, so that live updates keep expanded lists open.
    el("section", &format!("card cluster {tone}{}", if status.fresh { "" } else { " old" }))
        .attr("data-key", format!("c{key}"))
        .child(head)
        .child(el("p", "summary").text(summary(cluster)))
        .child(list(None, "warning", warnings.collect(), WARNINGS_SHOWN))
        .child(slot_bar::drawing(cluster))
        .child(shards(cluster, status))
        .child(list(Some("Open moves"), "move", open.into_iter().map(move_row).collect(), OPEN_MOVES_SHOWN))
        .child(list(
            Some("Recent moves"),
            "move",
            ended.into_iter().map(move_row).collect(),
            ENDED_MOVES_SHOWN,
        ))
        .child(facts(cluster))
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

fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", thousands(count), if count == 1 { "" } else { "s" })
}

/// A list whose rows after the first `shown` are collapsed. Empty if there are no rows.
fn list(title: Option<&str>, noun: &str, mut rows: Vec<Element>, shown: usize) -> Element {
    let part = el("div", "part");
    if rows.is_empty() {
        return part;
    }
    let rest = rows.split_off(shown.min(rows.len()));
    let collapsed = (!rest.is_empty()).then(|| {
        el("details", "")
            .child(el("summary", "").text(counted(rest.len() as u64, &format!("more {noun}"))))
            .child(el("ul", "").children(rest))
    });
    part.children(title.map(|title| el("h3", "").text(title)))
        .child(el("ul", "").children(rows))
        .children(collapsed)
}

fn shards(cluster: &ClusterStatus, status: &Status) -> Element {
    let mut shards: Vec<_> = cluster.shards.iter().enumerate().collect();
    // Shards that are not serving must not be in the collapsed part.
    if shards.len() > SHARDS_SHOWN {
        shards.sort_by_key(|(_, shard)| shard.serving);
    }
    list(
        None,
        "shard",
        shards.into_iter().map(|(index, shard)| shard_row(index, shard, status)).collect(),
        SHARDS_SHOWN,
    )
}

fn shard_row(index: usize, shard: &ShardStatus, status: &Status) -> Element {
    let group = status.groups.iter().find(|group| group.name == shard.name);
    let tag = |tone: &str, text: String| el("span", &format!("tag {tone}")).text(text);
    let name = el("div", "name")
        .child(el("strong", &slot_bar::colour(index)).text(&*shard.name))
        .children((!shard.serving).then(|| tag("bad", "not serving".to_owned())))
        .children(group.and_then(super::group::durability_tag))
        .children(shard.colocated.then(|| tag("warn", "colocated".to_owned())))
        .children(
            (shard.weight == 0)
                .then(|| tag("busy", if shard.slots.is_empty() { "drained" } else { "draining" }.to_owned())),
        );
    let keys = shard.keys.map_or("keys unknown".to_owned(), |keys| counted(keys, "key"));
    let size = shard.data_bytes.map(bytes).unwrap_or_default();
    let replicas = counted(shard.replicas.len() as u64, "replica");
    let cell = |first: Element, second: Element| el("div", "").child(first).child(second);
    el("li", if shard.serving { "shard" } else { "shard down" })
        .child(cell(name, el("div", "dim").text(format!("weight {}", shard.weight))))
        .child(cell(
            el("div", "").text(counted(shard.slots.len() as u64, "slot")),
            el("div", "mono dim").text(ranges(&shard.slots)),
        ))
        .child(cell(el("div", "mono").text(shard.master.to_string()), el("div", "dim").text(replicas)))
        .child(cell(el("div", "").text(keys), el("div", "dim").text(size)))
}

/// The first few ranges, and the number of the others.
fn ranges(slots: &SlotSet) -> String {
    let first = slots.ranges().take(RANGES_SHOWN).map(std::ops::RangeInclusive::into_inner);
    let text = SlotSet::from_ranges(first).to_string().replace(',', ", ");
    match slots.ranges().len().saturating_sub(RANGES_SHOWN) {
        0 => text,
        more => format!("{text} and {more} more"),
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
        .child(el("span", "mono dim").text(ranges(&slot_move.slots)))
        .child(el("span", "id dim").text(detail));
    // A committed move may still carry the reason of an earlier attempt.
    let reason = slot_move.reason.as_deref().filter(|_| slot_move.state != MoveState::Committed);
    el("li", "move")
        .child(line)
        .children(progress(slot_move))
        .children(reason.map(|reason| el("p", "error").text(reason)))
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
    let text = format!("{} of {}, {}", thousands(keys_sent), counted(keys_total, "key"), bytes(bytes_sent));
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
        rate => format!("{}/s", bytes(rate)),
    };
    let facts = [
        ("Rebalance", rebalance.to_owned()),
        ("Unbalanced slots", thousands(cluster.unbalanced_slots as u64)),
        ("Move rate limit", rate),
        ("Moves committed", thousands(cluster.moves_committed)),
        ("Moves failed", thousands(cluster.moves_failed)),
        ("Attempts aborted", thousands(cluster.attempts_aborted)),
    ];
    el("dl", "facts").children(
        facts.map(|(name, value)| {
            el("div", "").child(el("dt", "").text(name)).child(el("dd", "").text(value))
        }),
    )
}
