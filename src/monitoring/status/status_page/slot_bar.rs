//! The slot map of a cluster drawn as a bar: one colour per shard, and a strip below it for moving slots.

use super::thousands;
use crate::base::model::cluster::status::{ClusterStatus, MoveState};
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use crate::monitoring::status::view::{Element, el};
use std::fmt::Write;

/// The number of `hue` classes in the style sheet.
const COLOURS: usize = 12;
/// With more ranges than this, the lines between them would hide the colours.
const SEPARATED_RANGES_MAX: usize = 128;
/// A map with more ranges is sampled at this resolution, which bounds the size of each live update.
const COLUMNS: usize = 1024;
const COLUMN_SLOTS: usize = SLOT_COUNT / COLUMNS;

/// The CSS class for the colour of the shard at this position.
pub(super) fn colour(shard_index: usize) -> String {
    format!("hue{}", shard_index % COLOURS)
}

pub(super) fn drawing(cluster: &ClusterStatus) -> Element {
    let ranges: usize = cluster.shards.iter().map(|shard| shard.slots.ranges().len()).sum();
    let owners = cluster.shards.iter().enumerate().filter(|(_, shard)| !shard.slots.is_empty());
    let owners = owners.map(|(index, shard)| {
        let slots = if ranges > COLUMNS { sampled(&shard.slots) } else { shard.slots.clone() };
        let (class, state) = if shard.serving { ("", "") } else { (" down", ", not serving") };
        let title = format!("{}: {} slots{state}", shard.name, thousands(shard.slots.len() as u64));
        area(&slots, &format!("{}{class}", colour(index)), title)
    });
    let class = if ranges <= SEPARATED_RANGES_MAX { "slotbar separated" } else { "slotbar" };
    let bar = strip(class).attr("role", "img").child(el("title", "").text("Slots by shard")).children(owners);

    let open = cluster.moves.iter().filter(|slot_move| slot_move.state.is_open());
    let moving: Vec<Element> = open
        .map(|slot_move| {
            let target = cluster.shards.iter().position(|shard| shard.name == slot_move.target);
            let class = if slot_move.state == MoveState::Queued { " queued" } else { "" };
            let title = format!("move {}: {} to {}", slot_move.id, slot_move.source, slot_move.target);
            area(&widened(&slot_move.slots), &format!("{}{class}", colour(target.unwrap_or(0))), title)
        })
        .collect();
    let caption = if moving.is_empty() { "" } else { "lower strip: moving slots, in the target's colour" };
    let moving = (!moving.is_empty()).then(|| {
        strip("movebar").attr("role", "img").child(el("title", "").text("Moving slots")).children(moving)
    });
    let axis = ["0".to_owned(), caption.to_owned(), (SLOT_COUNT - 1).to_string()];
    el("div", "slotmap")
        .child(bar)
        .children(moving)
        .child(el("div", "axis dim").children(axis.map(|text| el("span", "").text(text))))
}

fn strip(class: &str) -> Element {
    el("svg", class).attr("viewBox", format!("0 0 {SLOT_COUNT} 1")).attr("preserveAspectRatio", "none")
}

fn area(slots: &SlotSet, class: &str, title: String) -> Element {
    let mut outline = String::new();
    for range in slots.ranges() {
        let (first, end) = (usize::from(*range.start()), usize::from(*range.end()) + 1);
        let _ = write!(outline, "M{first} 0H{end}V1H{first}z");
    }
    el("path", class).attr("d", outline).child(el("title", "").text(title))
}

fn column_range(column: usize) -> (Slot, Slot) {
    ((column * COLUMN_SLOTS) as Slot, ((column + 1) * COLUMN_SLOTS - 1) as Slot)
}

/// The columns whose sample slot is in `slots`. The sample's position varies from column to column, so that
/// interleaved shards all appear.
fn sampled(slots: &SlotSet) -> SlotSet {
    let is_sampled = |column: &usize| slots.contains((column * COLUMN_SLOTS + column % COLUMN_SLOTS) as Slot);
    SlotSet::from_ranges((0..COLUMNS).filter(is_sampled).map(column_range))
}

/// Every column that has one of `slots`, so that a move of a single slot is visible.
fn widened(slots: &SlotSet) -> SlotSet {
    let column = |slot: &Slot| column_range(usize::from(*slot) / COLUMN_SLOTS);
    SlotSet::from_ranges(slots.ranges().map(|range| (column(range.start()).0, column(range.end()).1)))
}
