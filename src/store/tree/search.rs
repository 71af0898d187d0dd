//! The way to a member's place, for those who change the tree. Scores are counted, not bisected: a node is seldom in the
//! cache, and reads that do not depend on each other wait together. Only among equal scores are members compared.

use super::{Branch, FANOUT_MAX, Scored};
use crate::stdx::prefetch::prefetch_all;

/// A leaf is searched by the last of every so many, then among those.
const STRIDE: usize = 8;

/// The least score of each branch behind the first; infinite where there is none.
pub(super) type Fences = [f64; FANOUT_MAX];

/// Branches, and what parts them once more side by side: four cache lines say which way to go.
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

    /// To be called whenever a branch has come or gone.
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

/// How many entries stand before this member. A change moves all that stands behind the place, so the whole leaf is
/// asked for at once: both steps of the search and the move wait for memory together.
pub(super) fn place_in_leaf(entries: &[Scored], score: f64, member: &[u8]) -> usize {
    prefetch_all(entries);
    let passed = STRIDE * entries.chunks_exact(STRIDE).filter(|run| run[STRIDE - 1].score < score).count();
    let lower =
        passed + entries[passed..].iter().take(STRIDE - 1).filter(|entry| entry.score < score).count();
    let is_before = |entry: &Scored| entry.order(score, member).is_lt();
    match entries.get(lower) {
        Some(next) if is_before(next) => lower + entries[lower..].partition_point(is_before),
        _ => lower,
    }
}
