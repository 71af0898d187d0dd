//! A B+tree of members ordered by score and then bytes. Each branch counts the entries below it, so any range
//! converts to ranks in O(log n).

mod search;

use super::bytes::SmallBytes;
use super::defrag::{Cycle, Defrag};
use search::{Inner, place_in_leaf};
use std::cmp::Ordering;
use std::ops::Range;

const LEAF_MAX: usize = 64;
const FANOUT_MAX: usize = 32;

/// One member with its score; never NaN.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Scored {
    pub score: f64,
    pub member: SmallBytes,
}

impl Scored {
    /// The table and the tree can share its member.
    #[inline]
    pub(crate) fn new(score: f64, member: &[u8]) -> Self {
        Scored { score, member: SmallBytes::shareable(member) }
    }

    /// A copy that points to the same member, if that is shareable.
    #[inline]
    pub(crate) fn share(&self) -> Self {
        Scored { score: self.score, member: self.member.share() }
    }

    /// The order of a sorted set.
    #[inline]
    pub(crate) fn order(&self, score: f64, member: &[u8]) -> Ordering {
        // -0 and 0 are the same score.
        self.score
            .partial_cmp(&score)
            .unwrap_or(Ordering::Equal)
            .then_with(|| self.member.as_slice().cmp(member))
    }
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Vec<Scored>),
    Inner(Inner),
}

#[derive(Clone, Debug)]
struct Branch {
    /// A lower bound for this subtree, greater than every entry in earlier branches.
    least: Scored,
    count: usize,
    node: Node,
}

#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Node,
    len: usize,
}

impl Default for Tree {
    fn default() -> Self {
        Tree { root: Node::Leaf(Vec::new()), len: 0 }
    }
}

impl Tree {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Estimates [`Tree::heap_bytes`] from about `samples` leaves.
    pub(super) fn sampled_bytes(&self, mut samples: usize) -> usize {
        self.root.sampled_bytes(self.len, &mut samples)
    }

    /// Makes the equal entry of the tree point to the memory of this one.
    pub(super) fn share_member(&mut self, entry: &Scored) {
        let replace = |own: &mut Scored| {
            if own == entry {
                *own = entry.share();
            }
        };
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Leaf(entries) => {
                    let place = place_in_leaf(entries, entry.score, &entry.member);
                    return entries.get_mut(place).into_iter().for_each(replace);
                }
                Node::Inner(inner) => {
                    let next = inner.branch_of(entry.score, &entry.member);
                    replace(&mut inner.branches[next].least);
                    node = &mut inner.branches[next].node;
                }
            }
        }
    }

    /// Inserts an entry, which must not already be in the tree.
    pub(crate) fn insert(&mut self, entry: Scored) {
        self.len += 1;
        if let Some(right) = self.root.insert(entry) {
            let left = Branch::over(std::mem::replace(&mut self.root, Node::Leaf(Vec::new())));
            self.root = Node::Inner(Inner::of(left.into_iter().chain([right]).collect()));
        }
    }

    pub(crate) fn remove(&mut self, score: f64, member: &[u8]) -> bool {
        let removed = self.root.remove(score, member);
        self.after_removal(removed.into());
        removed
    }

    /// Removes a range of ranks, which must exist, leaf by leaf.
    pub(super) fn drain(&mut self, mut range: Range<usize>, take: &mut dyn FnMut(Scored)) {
        while !range.is_empty() {
            let removed = self.root.drain_leaf(range.start, range.len(), take);
            self.after_removal(removed);
            range.end -= removed;
        }
    }

    fn after_removal(&mut self, count: usize) {
        self.len -= count;
        while let Node::Inner(Inner { branches, .. }) = &mut self.root
            && branches.len() <= 1
        {
            self.root = branches.pop().map_or(Node::Leaf(Vec::new()), |branch| branch.node);
        }
    }

    /// Builds a tree of full leaves from distinct entries in ascending order.
    pub(super) fn from_sorted(entries: Vec<Scored>) -> Self {
        fn group<T>(items: Vec<T>, width: usize, node: fn(Vec<T>) -> Node) -> Vec<Branch> {
            let (count, mut items) = (items.len().div_ceil(width), items.into_iter());
            (0..count).filter_map(|_| Branch::over(node(items.by_ref().take(width).collect()))).collect()
        }
        let len = entries.len();
        let mut level = group(entries, LEAF_MAX, Node::Leaf);
        while level.len() > 1 {
            level = group(level, FANOUT_MAX, |branches| Node::Inner(Inner::of(branches)));
        }
        level.pop().map_or_else(Tree::default, |branch| Tree { root: branch.node, len })
    }

    /// How many entries from the front satisfy `before`, which must hold for a prefix of the order.
    pub(crate) fn count_while(&self, before: impl Fn(&Scored) -> bool) -> usize {
        let (mut node, mut count) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(entries) => return count + entries.partition_point(&before),
                Node::Inner(Inner { branches, .. }) => {
                    let next = branches.partition_point(|branch| before(&branch.least)).saturating_sub(1);
                    count += branches[..next].iter().map(|branch| branch.count).sum::<usize>();
                    node = &branches[next].node;
                }
            }
        }
    }

    pub(crate) fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.count_while(|entry| entry.order(score, member) == Ordering::Less)
    }

    pub(crate) fn get(&self, rank: usize) -> Option<&Scored> {
        let (mut node, mut rank) = (&self.root, rank);
        loop {
            match node {
                Node::Leaf(entries) => return entries.get(rank),
                Node::Inner(Inner { branches, .. }) => {
                    let mut next = None;
                    for branch in branches {
                        if rank < branch.count {
                            next = Some(&branch.node);
                            break;
                        }
                        rank -= branch.count;
                    }
                    node = next?;
                }
            }
        }
    }

    /// Visits the entries of a range of ranks in order.
    pub(crate) fn visit<'a>(&'a self, range: Range<usize>, visit: &mut impl FnMut(&'a Scored)) {
        self.root.visit(range.start, range.end.min(self.len), visit);
    }

    /// The same, from the last to the first.
    pub(crate) fn visit_back<'a>(&'a self, range: Range<usize>, visit: &mut impl FnMut(&'a Scored)) {
        self.root.visit_back(range.start, range.end.min(self.len), visit);
    }
}

/// Capacity for a leaf of `len` entries. Each step is a size class of the allocator, so rounding wastes nothing.
fn leaf_capacity(len: usize) -> usize {
    len.next_multiple_of(if len <= LEAF_MAX / 2 { 4 } else { 8 }).min(LEAF_MAX)
}

#[inline]
fn insert_in_leaf(entries: &mut Vec<Scored>, place: usize, entry: Scored) {
    let len = entries.len();
    if len == entries.capacity() {
        entries.reserve_exact(leaf_capacity(len + 1).saturating_sub(len));
    }
    entries.insert(place, entry);
}

impl Branch {
    /// Returns `None` for an empty node, which must not be in the tree.
    fn over(node: Node) -> Option<Branch> {
        let least = match &node {
            Node::Leaf(entries) => entries.first()?.share(),
            Node::Inner(Inner { branches, .. }) => branches.first()?.least.share(),
        };
        Some(Branch { least, count: node.count(), node })
    }
}

impl Node {
    fn count(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Inner(Inner { branches, .. }) => branches.iter().map(|branch| branch.count).sum(),
        }
    }

    /// `count` is the number of entries below this node.
    fn sampled_bytes(&self, count: usize, samples: &mut usize) -> usize {
        match self {
            Node::Leaf(entries) => {
                *samples = samples.saturating_sub(1);
                entries.capacity() * size_of::<Scored>()
            }
            Node::Inner(Inner { branches, .. }) => {
                let (mut bytes, mut seen) = (0, 0);
                for branch in branches {
                    bytes += branch.node.sampled_bytes(branch.count, samples);
                    seen += branch.count;
                    if *samples == 0 {
                        break;
                    }
                }
                branches.capacity() * size_of::<Branch>()
                    + size_of::<search::Fences>()
                    + bytes
                    + bytes / seen.max(1) * (count - seen)
            }
        }
    }

    fn width(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Inner(Inner { branches, .. }) => branches.len(),
        }
    }

    /// Inserts an entry. Returns the new right sibling if the node was split.
    fn insert(&mut self, entry: Scored) -> Option<Branch> {
        match self {
            Node::Leaf(entries) => {
                let place = place_in_leaf(entries, entry.score, &entry.member);
                if entries.len() < LEAF_MAX {
                    insert_in_leaf(entries, place, entry);
                    return None;
                }
                // Split at the end for ascending inserts, so that leaves stay full. Other splits are uneven: equal
                // halves would all pass through the allocator's size classes together, and leave each one sparse.
                let cut = if place == entries.len() {
                    place
                } else {
                    place.clamp(LEAF_MAX * 3 / 8, LEAF_MAX * 5 / 8)
                };
                let mut right = Vec::with_capacity(leaf_capacity(entries.len() - cut + 1));
                right.extend(entries.drain(cut..));
                entries.shrink_to(leaf_capacity(cut + 1));
                match place.checked_sub(cut) {
                    Some(place) => insert_in_leaf(&mut right, place, entry),
                    None => insert_in_leaf(entries, place, entry),
                }
                Branch::over(Node::Leaf(right))
            }
            Node::Inner(inner) => {
                let next = inner.branch_of(entry.score, &entry.member);
                let branch = &mut inner.branches[next];
                if next == 0 && branch.least.order(entry.score, &entry.member) == Ordering::Greater {
                    branch.least = entry.share();
                }
                let right = branch.node.insert(entry);
                branch.count += 1;
                let right = right?;
                branch.count -= right.count;
                inner.branches.insert(next + 1, right);
                let parted = (inner.branches.len() > FANOUT_MAX).then(|| {
                    let right = inner.branches.split_off(FANOUT_MAX / 2);
                    inner.branches.shrink_to(FANOUT_MAX);
                    Node::Inner(Inner::of(right))
                });
                inner.set_fences();
                Branch::over(parted?)
            }
        }
    }

    fn remove(&mut self, score: f64, member: &[u8]) -> bool {
        match self {
            Node::Leaf(entries) => {
                let place = place_in_leaf(entries, score, member);
                let found = entries.get(place).is_some_and(|e| e.member.as_slice() == member);
                if found {
                    entries.remove(place);
                }
                found
            }
            Node::Inner(inner) => {
                let next = inner.branch_of(score, member);
                let is_removed = inner.branches[next].node.remove(score, member);
                if is_removed {
                    Node::after_removal(inner, next, 1);
                }
                is_removed
            }
        }
    }

    /// Removes up to `count` entries from the leaf that has `rank`, and returns their number.
    fn drain_leaf(&mut self, mut rank: usize, count: usize, take: &mut dyn FnMut(Scored)) -> usize {
        match self {
            Node::Leaf(entries) => {
                let count = count.min(entries.len() - rank);
                entries.drain(rank..rank + count).for_each(take);
                count
            }
            Node::Inner(inner) => {
                let mut next = 0;
                while rank >= inner.branches[next].count {
                    rank -= inner.branches[next].count;
                    next += 1;
                }
                let removed = inner.branches[next].node.drain_leaf(rank, count, take);
                Node::after_removal(inner, next, removed);
                removed
            }
        }
    }

    fn after_removal(inner: &mut Inner, index: usize, count: usize) {
        let width = inner.branches.len();
        inner.branches[index].count -= count;
        if inner.branches[index].count == 0 {
            inner.branches.remove(index);
        } else {
            Node::merge(&mut inner.branches, index);
        }
        if inner.branches.len() != width {
            inner.set_fences();
        }
    }

    /// Merges an underfull branch with a sibling that has room.
    fn merge(branches: &mut Vec<Branch>, index: usize) {
        let full = |branch: &Branch| match branch.node {
            Node::Leaf(_) => LEAF_MAX,
            Node::Inner(_) => FANOUT_MAX,
        };
        if branches[index].node.width() >= full(&branches[index]) / 4 {
            return;
        }
        for left in [index.wrapping_sub(1), index] {
            if left >= branches.len() || left + 1 >= branches.len() {
                continue;
            }
            if branches[left].node.width() + branches[left + 1].node.width() > full(&branches[left]) / 2 {
                continue;
            }
            let right = branches.remove(left + 1);
            branches[left].count += right.count;
            match (&mut branches[left].node, right.node) {
                (Node::Leaf(into), Node::Leaf(from)) => into.extend(from),
                (Node::Inner(into), Node::Inner(from)) => {
                    into.branches.extend(from.branches);
                    into.set_fences();
                }
                _ => unreachable!("all leaves are at one depth"),
            }
            return;
        }
    }

    fn visit<'a>(&'a self, start: usize, end: usize, visit: &mut impl FnMut(&'a Scored)) {
        match self {
            Node::Leaf(entries) => entries[start.min(end)..end].iter().for_each(visit),
            Node::Inner(Inner { branches, .. }) => {
                let mut offset = 0;
                for branch in branches {
                    let (low, high) = (start.max(offset), end.min(offset + branch.count));
                    if low < high {
                        branch.node.visit(low - offset, high - offset, visit);
                    }
                    offset += branch.count;
                    if offset >= end {
                        break;
                    }
                }
            }
        }
    }

    fn visit_back<'a>(&'a self, start: usize, end: usize, visit: &mut impl FnMut(&'a Scored)) {
        match self {
            Node::Leaf(entries) => entries[start.min(end)..end].iter().rev().for_each(visit),
            Node::Inner(Inner { branches, .. }) => {
                let mut offset: usize = branches.iter().map(|branch| branch.count).sum();
                for branch in branches.iter().rev() {
                    offset -= branch.count;
                    let (low, high) = (start.max(offset), end.min(offset + branch.count));
                    if low < high {
                        branch.node.visit_back(low - offset, high - offset, visit);
                    }
                    if offset <= start {
                        break;
                    }
                }
            }
        }
    }
}

impl Defrag for Tree {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.root.defrag(cycle);
    }
}

impl Defrag for Node {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match self {
            Node::Leaf(entries) => entries.defrag(cycle),
            Node::Inner(inner) => inner.defrag(cycle),
        }
    }
}

impl Defrag for Branch {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.least.defrag(cycle);
        self.node.defrag(cycle);
    }
}

impl Defrag for Scored {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.member.defrag(cycle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    /// Three levels, filled and emptied, with runs of one score that are longer than a node.
    #[test]
    fn handles_equal_and_infinite_scores() {
        const SCORES: [f64; 6] = [f64::NEG_INFINITY, -1.5, -0.0, 0.0, 7.0, f64::INFINITY];
        let mut rng = Rng::with_seed(1);
        let scored = |n: usize| Scored {
            score: SCORES[n % SCORES.len()],
            member: SmallBytes::new(n.to_string().as_bytes()),
        };
        let mut all: Vec<_> = (0..20_000).map(scored).collect();
        rng.shuffle(&mut all);
        let mut tree = Tree::default();
        all.iter().for_each(|entry| tree.insert(entry.clone()));
        all.sort_by(|one, other| one.order(other.score, &other.member));
        assert!(all.iter().enumerate().all(|(rank, entry)| tree.get(rank) == Some(entry)));
        rng.shuffle(&mut all);
        assert!(all.iter().all(|entry| tree.remove(entry.score, &entry.member)));
        assert!(tree.is_empty());
    }

    /// The allocator keeps the pages of a size class at about the most that was ever in use.
    #[test]
    fn evenly_spread_inserts_do_not_move_all_leaves_between_size_classes() {
        fn add_capacities(node: &Node, capacities: &mut [usize; LEAF_MAX + 1]) {
            match node {
                Node::Leaf(entries) => capacities[entries.capacity()] += entries.capacity(),
                Node::Inner(inner) => {
                    inner.branches.iter().for_each(|branch| add_capacities(&branch.node, capacities))
                }
            }
        }
        let (mut tree, mut peaks) = (Tree::default(), [0_usize; LEAF_MAX + 1]);
        for n in 0..40_000_u32 {
            tree.insert(Scored { score: f64::from(n * 7919 % 100_003), member: SmallBytes::new(b"") });
            if n % 100 == 99 {
                let mut capacities = [0; LEAF_MAX + 1];
                add_capacities(&tree.root, &mut capacities);
                peaks = std::array::from_fn(|at| peaks[at].max(capacities[at]));
            }
        }
        let slots: usize = peaks.iter().sum();
        assert!(slots < tree.len() * 3 / 2, "{slots}");
    }

    #[test]
    fn keeps_order_and_ranks_like_a_sorted_vector() {
        for seed in 0..6 {
            let mut rng = Rng::with_seed(seed);
            let mut tree = Tree::default();
            let mut model: Vec<Scored> = Vec::new();
            for step in 0..12_000 {
                let grow = if step < 7_000 { 3 } else { 1 };
                let entry = Scored {
                    score: f64::from(rng.i32(-50..50)),
                    member: SmallBytes::new(format!("m{}", rng.u32(..4000)).as_bytes()),
                };
                let place = model.partition_point(|e| e.order(entry.score, &entry.member) == Ordering::Less);
                let there = model.get(place) == Some(&entry);
                if rng.u32(..4) < grow {
                    if !there {
                        model.insert(place, entry.clone());
                        tree.insert(entry);
                    }
                } else if let Some(victim) = (!model.is_empty()).then(|| rng.usize(..model.len())) {
                    let victim = model.remove(victim);
                    assert!(tree.remove(victim.score, &victim.member));
                    assert!(!tree.remove(victim.score, &victim.member));
                }
                assert_eq!(tree.len(), model.len());
                if step % 97 == 0 && !model.is_empty() {
                    let rank = rng.usize(..model.len());
                    assert_eq!(tree.get(rank), model.get(rank));
                    assert_eq!(tree.rank(model[rank].score, &model[rank].member), rank);
                    let end = rng.usize(rank..=model.len());
                    let mut seen = Vec::new();
                    tree.visit(rank..end, &mut |e| seen.push(e.clone()));
                    assert_eq!(seen, model[rank..end]);
                    seen.clear();
                    tree.visit_back(rank..end, &mut |e| seen.push(e.clone()));
                    seen.reverse();
                    assert_eq!(seen, model[rank..end]);
                }
            }
        }
    }
}
