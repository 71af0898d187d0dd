//! Defragmentation: moves allocations out of sparse pages, so that the allocator can release those pages.
//!
//! A [`Cycle`] scans the data twice. The first scan measures the pages, and the second reallocates the blocks in
//! sparse ones. Neither changes contents, order or capacity, so commands, cursors and snapshots cannot observe
//! it. A scan can stop at any element. Changes between its steps only make it skip or repeat some blocks.

mod containers;
mod pages;
#[cfg(test)]
mod tests;

pub(super) use pages::Block;
use pages::Pages;

/// A step's budget counts visited elements. A move costs this many, plus one for each `BYTES_PER_COST` copied.
const MOVE_COST: usize = 8;
const BYTES_PER_COST: usize = 64;

pub(crate) trait Defrag {
    /// Visits the allocations that this value owns: first its own blocks, and last at most one part that can
    /// suspend the scan. [`Cycle::each`] and [`Cycle::all`] combine several such parts.
    fn defrag(&mut self, cycle: &mut Cycle);
}

/// Allocations and keys that were moved (hits) or left in place (misses).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DefragCounts {
    pub hits: u64,
    pub misses: u64,
    pub key_hits: u64,
    pub key_misses: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Cycle {
    pages: Pages,
    is_moving: bool,
    /// The indexes at which the nested loops resume, innermost first.
    cursor: Vec<usize>,
    is_suspended: bool,
    budget: usize,
    counts: DefragCounts,
    key_has_moved: bool,
}

impl Cycle {
    /// Continues the scan for about `budget` elements. Returns whether it is complete.
    pub(crate) fn step(&mut self, data: &mut impl Defrag, budget: usize, counts: &mut DefragCounts) -> bool {
        (self.budget, self.is_suspended, self.counts) = (budget.max(1), false, *counts);
        data.defrag(self);
        *counts = self.counts;
        !self.is_suspended
    }

    /// What the second scan can release, according to the first.
    pub(crate) fn reclaimable_bytes(&self) -> u64 {
        self.pages.sparse_free_bytes()
    }

    /// Starts the second scan.
    pub(crate) fn start_moving(&mut self) {
        self.is_moving = true;
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.is_moving
    }

    /// Whether the scan is on its way back to the cursor, past blocks that it has already visited.
    fn is_resuming(&self) -> bool {
        !self.cursor.is_empty()
    }

    fn charge(&mut self, cost: usize) {
        self.budget = self.budget.saturating_sub(cost);
    }

    /// A loop over `0..len` that stops when the budget is used up, and resumes there in the next step.
    #[inline]
    pub(super) fn each(&mut self, len: usize, mut visit: impl FnMut(&mut Cycle, usize)) {
        debug_assert!(!self.is_suspended, "loops in sequence need `all`");
        for index in self.cursor.pop().unwrap_or(0)..len {
            self.is_suspended = self.budget == 0;
            if !self.is_suspended {
                self.charge(usize::from(!self.is_resuming()));
                visit(self, index);
            }
            if self.is_suspended {
                return self.cursor.push(index);
            }
            // The element may have been replaced by one with fewer levels.
            self.cursor.clear();
        }
        self.cursor.clear();
    }

    pub(super) fn all(&mut self, parts: &mut [&mut dyn Defrag]) {
        self.each(parts.len(), |cycle, index| parts[index].defrag(cycle));
    }

    /// Visits one key and counts it once it is complete.
    #[inline]
    pub(super) fn key(&mut self, visit: impl FnOnce(&mut Cycle)) {
        self.key_has_moved &= self.is_resuming();
        visit(self);
        if self.is_moving && !self.is_suspended {
            self.counts.key_hits += u64::from(self.key_has_moved);
            self.counts.key_misses += u64::from(!self.key_has_moved);
        }
    }

    /// Visits a block. Returns whether the caller must reallocate it and report the new one to `moved`.
    fn should_move(&mut self, block: Block) -> bool {
        if block.bytes == 0 || self.is_resuming() {
            return false;
        }
        if !self.is_moving {
            self.pages.add(block);
            return false;
        }
        let is_sparse = self.pages.is_sparse(block);
        self.counts.misses += u64::from(!is_sparse);
        is_sparse
    }

    fn moved(&mut self, block: Block) {
        self.pages.mark_destination(block);
        self.charge(MOVE_COST + block.bytes / BYTES_PER_COST);
        self.counts.hits += 1;
        self.key_has_moved = true;
    }

    /// Visits the block that `owner` points to. `reallocate` must allocate before it frees.
    #[inline]
    pub(super) fn block<T>(
        &mut self,
        owner: &mut T,
        block: impl Fn(&T) -> Block,
        reallocate: impl FnOnce(&mut T),
    ) {
        if self.should_move(block(owner)) {
            reallocate(owner);
            self.moved(block(owner));
        }
    }
}
