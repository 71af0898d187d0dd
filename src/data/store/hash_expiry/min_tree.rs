//! A tournament tree over expiry times: the minimum in constant time, updates and searches in logarithmic time.

use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::entry::NEVER;

/// Node 1 is the root, node `n` has the children `2n` and `2n + 1`, and the second half holds the leaves. Leaves
/// that were never set are `NEVER`.
#[derive(Clone)]
pub(super) struct MinTree(Box<[u64]>);

impl Default for MinTree {
    fn default() -> Self {
        MinTree([NEVER; 2].into())
    }
}

impl MinTree {
    fn leaves(&self) -> usize {
        self.0.len() / 2
    }

    pub(super) fn min(&self) -> u64 {
        self.0[1]
    }

    pub(super) fn get(&self, leaf: usize) -> u64 {
        self.0.get(self.leaves() + leaf).copied().unwrap_or(NEVER)
    }

    pub(super) fn set(&mut self, leaf: usize, at_ms: u64) {
        if leaf >= self.leaves() {
            self.resize((leaf + 1).next_power_of_two());
        }
        let mut node = self.leaves() + leaf;
        self.0[node] = at_ms;
        while node > 1 {
            node /= 2;
            self.0[node] = self.0[2 * node].min(self.0[2 * node + 1]);
        }
    }

    /// The leaves from `leaves` on must be `NEVER`.
    pub(super) fn shrink_to(&mut self, leaves: usize) {
        if leaves * 4 <= self.leaves() {
            self.resize(leaves.next_power_of_two());
        }
    }

    fn resize(&mut self, leaves: usize) {
        let (mut nodes, kept) = (vec![NEVER; 2 * leaves], leaves.min(self.leaves()));
        nodes[leaves..][..kept].copy_from_slice(&self.0[self.leaves()..][..kept]);
        for node in (1..leaves).rev() {
            nodes[node] = nodes[2 * node].min(nodes[2 * node + 1]);
        }
        self.0 = nodes.into();
    }

    /// The leaves whose time is before `now_ms`, in order.
    pub(super) fn before(&self, now_ms: u64) -> impl Iterator<Item = usize> {
        let mut pending = vec![1];
        std::iter::from_fn(move || {
            loop {
                match pending.pop()? {
                    node if self.0[node] >= now_ms => {}
                    node if node >= self.leaves() => return Some(node - self.leaves()),
                    node => pending.extend([2 * node + 1, 2 * node]),
                }
            }
        })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl Defrag for MinTree {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.slice(&mut self.0);
    }
}
