//! Plans the moves of a rebalance. Pure functions.
//!
//! A slot only moves from a shard above its share to a shard below its share, so no plan that reaches the same
//! shares moves fewer slots. Among such plans, the planner prefers slots that extend a range of the target, then
//! whole ranges of the source.

use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use crate::sentinel::ledger::cluster::{MOVE_RANGES_MAX, NewMove};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// Bounds the work that an aborted attempt loses, and the share of the keys that pauses at a handover.
pub(super) const MOVE_SLOTS_MAX: usize = 1024;

/// A shard as it will be when the open moves are committed.
#[derive(Clone, Debug)]
pub(super) struct PlanShard {
    pub name: String,
    pub slots: SlotSet,
    /// The part of `slots` that an open move has yet to bring. It cannot move again before that.
    pub incoming: SlotSet,
    pub weight: u32,
}

/// The number of slots that each shard should own. Shares are rounded in the direction that moves fewer slots.
pub(super) fn shares(shards: &[PlanShard]) -> Vec<usize> {
    let slot_count: usize = shards.iter().map(|shard| shard.slots.len()).sum();
    let total: u64 = shards.iter().map(|shard| u64::from(shard.weight)).sum();
    if total == 0 {
        return shards.iter().map(|shard| shard.slots.len()).collect();
    }
    let scaled = |index: usize| u64::from(shards[index].weight) * slot_count as u64;
    let mut shares: Vec<usize> = (0..shards.len()).map(|index| (scaled(index) / total) as usize).collect();
    let mut fractional: Vec<usize> =
        (0..shards.len()).filter(|index| !scaled(*index).is_multiple_of(total)).collect();
    fractional.sort_by_cached_key(|&index| {
        (shards[index].slots.len() <= shares[index], Reverse(scaled(index) % total))
    });
    let left = slot_count - shares.iter().sum::<usize>();
    for index in fractional.into_iter().take(left) {
        shares[index] += 1;
    }
    shares
}

/// The number of slots that a complete rebalance moves.
pub(super) fn unbalanced_slots(shards: &[PlanShard]) -> usize {
    shards.iter().zip(shares(shards)).map(|(shard, share)| shard.slots.len().saturating_sub(share)).sum()
}

/// Contiguous ranges of nearly equal size, with the boundaries that `redis-cli --cluster create` chooses.
pub(super) fn even_split(count: usize) -> impl Iterator<Item = SlotSet> {
    let start = move |index: usize| ((2 * index * SLOT_COUNT + count) / (2 * count)) as Slot;
    (0..count).map(move |index| (start(index)..start(index + 1)).collect())
}

/// The moves that bring the shards closest to their shares, if only those selected by `gives` lose slots and only
/// those selected by `takes` gain slots.
pub(super) fn plan(
    shards: &[PlanShard],
    gives: impl Fn(&PlanShard) -> bool,
    takes: impl Fn(&PlanShard) -> bool,
) -> Vec<NewMove> {
    let movable: Vec<SlotSet> = shards.iter().map(|shard| shard.slots.difference(&shard.incoming)).collect();
    let (mut surplus, mut deficit) = (Vec::new(), Vec::new());
    for ((shard, share), movable) in shards.iter().zip(shares(shards)).zip(&movable) {
        let owned = shard.slots.len();
        surplus.push(if gives(shard) { owned.saturating_sub(share).min(movable.len()) } else { 0 });
        deficit.push(if takes(shard) { share.saturating_sub(owned) } else { 0 });
    }
    let total = surplus.iter().sum::<usize>().min(deficit.iter().sum());
    let mut draft = Draft {
        movable,
        surplus: largest_first(&surplus, total),
        deficit: largest_first(&deficit, total),
        transfers: BTreeMap::new(),
    };
    draft.extend_ranges(shards);
    draft.transfer_rest();
    let moves = draft.transfers.into_iter().flat_map(|((source, target), slots)| {
        split(&slots).into_iter().map(move |slots| NewMove {
            slots,
            source: shards[source].name.clone(),
            target: shards[target].name.clone(),
        })
    });
    moves.collect()
}

/// Like `plan`, but the `skipped` shards keep their slots, and the others share the rest.
pub(super) fn plan_without(
    shards: &[PlanShard],
    skipped: &BTreeSet<String>,
    gives: impl Fn(&PlanShard) -> bool,
) -> Vec<NewMove> {
    let others: Vec<PlanShard> =
        shards.iter().filter(|shard| !skipped.contains(&shard.name)).cloned().collect();
    plan(&others, gives, |_| true)
}

/// Takes `total` units from `amounts`, each from the amount that has the most left.
fn largest_first(amounts: &[usize], total: usize) -> Vec<usize> {
    let mut left: BinaryHeap<_> =
        amounts.iter().enumerate().map(|(index, amount)| (*amount, index)).collect();
    let mut taken = vec![0; amounts.len()];
    for _ in 0..total {
        if let Some(mut largest) = left.peek_mut() {
            largest.0 -= 1;
            taken[largest.1] += 1;
        }
    }
    taken
}

/// A plan under construction. Shards are identified by their position.
struct Draft {
    movable: Vec<SlotSet>,
    /// Slots that each shard has yet to give.
    surplus: Vec<usize>,
    /// Slots that each shard has yet to take. Both lists have the same sum.
    deficit: Vec<usize>,
    /// By source and target.
    transfers: BTreeMap<(usize, usize), SlotSet>,
}

impl Draft {
    fn transfer(&mut self, source: usize, target: usize, slots: &SlotSet) {
        self.movable[source] = self.movable[source].difference(slots);
        self.surplus[source] -= slots.len();
        self.deficit[target] -= slots.len();
        let planned = self.transfers.entry((source, target)).or_default();
        *planned = planned.union(slots);
    }

    /// Shifts the boundaries between neighbouring ranges, which creates no new range.
    fn extend_ranges(&mut self, shards: &[PlanShard]) {
        let mut owners = vec![0; SLOT_COUNT];
        for (index, shard) in shards.iter().enumerate() {
            shard.slots.iter().for_each(|slot| owners[usize::from(slot)] = index);
        }
        for (target, shard) in shards.iter().enumerate() {
            for range in shard.slots.ranges() {
                self.extend(target, (0..*range.start()).rev(), &owners);
                self.extend(target, *range.end() + 1..SLOT_COUNT as Slot, &owners);
            }
        }
    }

    /// Gives `target` the first slots of `outward`, as far as their owner can give them.
    fn extend(&mut self, target: usize, outward: impl Iterator<Item = Slot>, owners: &[usize]) {
        let mut outward = outward.peekable();
        let Some(source) = outward.peek().map(|slot| owners[usize::from(*slot)]) else { return };
        let count = self.surplus[source].min(self.deficit[target]);
        let slots: SlotSet =
            outward.take(count).take_while(|slot| self.movable[source].contains(*slot)).collect();
        if !slots.is_empty() {
            self.transfer(source, target, &slots);
        }
    }

    fn transfer_rest(&mut self) {
        let mut target = 0;
        for source in 0..self.surplus.len() {
            while self.surplus[source] > 0 && target < self.deficit.len() {
                match self.surplus[source].min(self.deficit[target]) {
                    0 => target += 1,
                    count => self.transfer(source, target, &pick(&self.movable[source], count)),
                }
            }
        }
    }
}

/// `count` slots from the shortest ranges, so that at most one range is cut.
fn pick(slots: &SlotSet, count: usize) -> SlotSet {
    let mut ranges: Vec<_> = slots.ranges().collect();
    ranges.sort_by_key(|range| range.len());
    ranges.into_iter().flat_map(Iterator::rev).take(count).collect()
}

/// Cuts a set into the pieces that one move may have.
fn split(slots: &SlotSet) -> Vec<SlotSet> {
    let ranges: Vec<_> = slots.ranges().collect();
    let mut pieces = Vec::new();
    for ranges in ranges.chunks(MOVE_RANGES_MAX) {
        let slots: Vec<Slot> = ranges.iter().cloned().flatten().collect();
        pieces.extend(slots.chunks(MOVE_SLOTS_MAX).map(|piece| piece.iter().copied().collect::<SlotSet>()));
    }
    pieces
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
