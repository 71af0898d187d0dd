//! Position search for inserts and removals. Scores are counted linearly instead of bisected, because nodes
//! are rarely cached and independent loads overlap their cache misses. Members are only compared when scores
//! are equal.

use super::{Branch, FANOUT_MAX, Scored};
use crate::base::stdx::prefetch::prefetch_all;
use crate::data::store::defrag::{Cycle, Defrag};

/// A leaf search first checks the last entry of each block of this size, then searches within one block.
const STRIDE: usize = 8;

/// The lowest score of each branch after the first. Unused slots are infinite.
pub(super) type Fences = [f64; FANOUT_MAX];

/// An inner node. The separator scores are duplicated in one array, so choosing a branch reads only 4 cache
/// lines.
#[derive(Clone, Debug)]
pub(super) struct Inner {
    pub(super) branches: Vec<Branch>,
    fences: Box<Fences>,
}

impl Inner {
    pub(super) fn of(branches: Vec<Branch>) -> Self {
        let mut inner = Inner { branches, fences: Box::default() };
        inner.set_fences();
        inner
    }

    /// Must be called after a branch is added or removed.
    pub(super) fn set_fences(&mut self) {
        self.fences.fill(f64::INFINITY);
        for (fence, branch) in self.fences.iter_mut().zip(self.branches.iter().skip(1)) {
            *fence = branch.least.score;
        }
    }

    /// The last branch that begins at or before this member, or else the first.
    #[inline]
    pub(super) fn branch_of(&self, score: f64, member: &[u8]) -> usize {
        let lower = self.fences.iter().filter(|&&fence| fence < score).count();
        if self.fences.get(lower) != Some(&score) {
            return lower;
        }
        lower + self.branches[lower + 1..].partition_point(|next| next.least.order(score, member).is_le())
    }
}

/// Number of entries before this member. A change shifts all later entries, so the whole leaf is prefetched
/// to overlap the cache misses of the search and the shift.
pub(super) fn place_in_leaf(entries: &[Scored], score: f64, member: &[u8]) -> usize {
    prefetch_all(entries);
    let passed =
        STRIDE * entries.as_chunks::<STRIDE>().0.iter().filter(|run| run[STRIDE - 1].score < score).count();
    let lower =
        passed + entries[passed..].iter().take(STRIDE - 1).filter(|entry| entry.score < score).count();
    let is_before = |entry: &Scored| entry.order(score, member).is_lt();
    match entries.get(lower) {
        Some(next) if is_before(next) => lower + entries[lower..].partition_point(is_before),
        _ => lower,
    }
}

impl Defrag for Inner {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.boxed(&mut self.fences);
        self.branches.defrag(cycle);
    }
}
