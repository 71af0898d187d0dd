//! A list value with constant-time pushes and pops at both ends. A short list is one node, and a longer one
//! is a chain of nodes of a few kilobytes each. With `list-compress-depth`, the nodes that are not near an end are
//! compressed.

use super::bytes::SmallBytes;
use super::cow::Retained;
use super::defrag::{Cycle, Defrag};
use super::footprint::estimate;
use super::list_node::{Item, Node, NodeView};
use super::listpack::Element;
use super::packed::ElementBytes;
use super::seed::HashSeed;
use super::unaligned::UnalignedBox;
use std::borrow::Cow;
use std::collections::VecDeque;

/// Size limit for nodes when the configured limit is an item count.
const COUNTED_BYTES_MAX: usize = 8192;

/// A list in 16 bytes, the allocator's smallest size class.
#[derive(Clone)]
pub struct List {
    chain: Chain,
    /// `Limits::list_node` when the list was created. As in Redis 7.0, later changes do not affect the list.
    node_limit: i16,
    /// `Limits::list_compress_depth` when the list was created.
    compress_depth: u8,
}

#[derive(Clone)]
enum Chain {
    One(Node),
    Many(UnalignedBox<Nodes>),
}

/// No node is empty. The first and the last are never compressed.
#[derive(Clone)]
struct Nodes {
    nodes: VecDeque<Node>,
    len: usize,
}

impl Nodes {
    /// Compresses a node if at least `depth` others are on each side of it.
    fn compress(&mut self, number: usize, depth: u8) {
        let depth = usize::from(depth);
        if depth > 0 && number >= depth && number + depth < self.nodes.len() {
            self.nodes[number].compress();
        }
    }

    /// Compresses the nodes that an added node may have moved away from an end.
    fn compress_next_to_ends(&mut self, depth: u8) {
        self.compress(usize::from(depth), depth);
        self.compress(self.nodes.len().saturating_sub(usize::from(depth) + 1), depth);
    }

    /// Releases unused capacity, and decompresses the nodes that a removal has moved near an end.
    fn after_node_removal(&mut self, depth: u8) {
        if self.nodes.capacity() > 4 * (self.nodes.len() + 1) {
            self.nodes.shrink_to(2 * self.nodes.len());
        }
        self.nodes.iter_mut().take(depth.into()).for_each(Node::decompress);
        self.nodes.iter_mut().rev().take(depth.into()).for_each(Node::decompress);
    }
}

/// Reads the items of a node that may be compressed.
struct NodeReader<'a>(Cow<'a, Node>);

impl<'a> NodeReader<'a> {
    /// As [`Node::get`]. An item of a temporary copy cannot be borrowed, so it is copied.
    #[inline]
    fn get(&self, at: usize) -> Option<(ElementBytes<'a>, usize)> {
        match self.0 {
            Cow::Borrowed(node) => node.get(at).map(|(element, next)| (element.into(), next)),
            Cow::Owned(ref node) => {
                let (element, next) = node.get(at)?;
                Some((ElementBytes::Digits(ElementBytes::from(element).to_small()), next))
            }
        }
    }

    fn forward(self) -> impl Iterator<Item = ElementBytes<'a>> {
        let mut at = self.0.first();
        std::iter::from_fn(move || {
            let (item, next) = self.get(at)?;
            at = next;
            Some(item)
        })
    }

    fn backward(self) -> impl Iterator<Item = ElementBytes<'a>> {
        let mut at = self.0.end();
        std::iter::from_fn(move || {
            at = self.0.before(at)?;
            Some(self.get(at)?.0)
        })
    }
}

impl List {
    pub fn new(seed: &HashSeed) -> Self {
        // Clamping has no effect on the nodes, because the size limits are reached first.
        let node_limit = seed.limits().list_node().clamp(i16::MIN.into(), i16::MAX.into()) as i16;
        List {
            chain: Chain::One(Node::default()),
            node_limit,
            compress_depth: seed.limits().list_compress_depth(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.chain {
            Chain::One(node) => node.len(),
            Chain::Many(many) => many.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn node(&self, number: usize) -> Option<&Node> {
        match &self.chain {
            Chain::One(node) => (number == 0).then_some(node),
            Chain::Many(many) => many.nodes.get(number),
        }
    }

    /// Iterates over the nodes. Their number is [`List::parts`].
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        (0..self.parts()).filter_map(|number| self.node(number))
    }

    pub(super) fn share(&mut self, retained: &Retained) -> impl Iterator<Item = NodeView> {
        self.many().nodes.iter_mut().map(|node| node.share(retained))
    }

    /// Approximate number of allocations.
    pub(crate) fn parts(&self) -> usize {
        match &self.chain {
            Chain::One(_) => 1,
            Chain::Many(many) => many.nodes.len(),
        }
    }

    /// Estimates the heap size from about `samples` nodes.
    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        match &self.chain {
            Chain::One(node) => node.heap_bytes(),
            Chain::Many(many) => {
                // The nodes at the ends are not typical: they are partly filled, and never compressed.
                let step = (many.nodes.len() / samples.max(1)).max(1);
                let sampled = many.nodes.iter().skip(step / 2).step_by(step).map(Node::heap_bytes);
                let nodes = estimate(many.nodes.len(), samples.saturating_mul(2), sampled);
                size_of_val(&**many) + many.nodes.capacity() * size_of::<Node>() + nodes
            }
        }
    }

    /// Whether `item` fits in the node.
    #[inline]
    fn has_room(node_limit: i16, node: &Node, item: &Item<'_>) -> bool {
        Self::fits(node_limit, node.len() + 1, node.used_bytes() + item.bytes())
    }

    /// Whether one node may hold `len` items of `bytes` in total.
    #[inline]
    fn fits(node_limit: i16, len: usize, bytes: usize) -> bool {
        match node_limit {
            limit @ i16::MIN..=-1 => bytes <= 4096 << (limit.unsigned_abs().min(5) - 1),
            limit => len <= limit as usize && bytes <= COUNTED_BYTES_MAX,
        }
    }

    /// Converts to the multi-node representation if needed and returns it.
    fn many(&mut self) -> &mut Nodes {
        if let Chain::One(node) = &mut self.chain {
            let node = std::mem::take(node);
            let len = node.len();
            let nodes = if len == 0 { VecDeque::new() } else { VecDeque::from([node]) };
            self.chain = Chain::Many(UnalignedBox::new(Nodes { nodes, len }));
        }
        match &mut self.chain {
            Chain::Many(many) => many,
            Chain::One(_) => unreachable!("made many above"),
        }
    }

    pub fn push_back(&mut self, value: &[u8]) {
        let item = Item::new(value);
        let last = match &mut self.chain {
            Chain::One(node) => Some(node),
            Chain::Many(many) => many.nodes.back_mut(),
        };
        match last {
            Some(node) if node.is_empty() || Self::has_room(self.node_limit, node, &item) => {
                node.push_back(&item);
                self.count_up();
            }
            last => {
                if let Some(node) = last {
                    node.shrink();
                }
                let (depth, many) = (self.compress_depth, self.many());
                many.nodes.push_back(Node::of(&item));
                many.compress(many.nodes.len().saturating_sub(usize::from(depth) + 1), depth);
                many.len += 1;
            }
        }
    }

    /// Appends a listpack as one node. Returns false, and changes nothing, if it cannot be stored as it is.
    pub(crate) fn push_node(&mut self, listpack: &[u8]) -> bool {
        let node = Node::parse(listpack).filter(|node| !node.is_empty());
        let Some(node) = node.filter(|node| Self::fits(self.node_limit, node.len(), node.used_bytes()))
        else {
            return false;
        };
        if self.is_empty() {
            self.chain = Chain::One(node);
            return true;
        }
        let (depth, many) = (self.compress_depth, self.many());
        if let Some(last) = many.nodes.back_mut() {
            last.shrink();
        }
        many.len += node.len();
        many.nodes.push_back(node);
        many.compress(many.nodes.len().saturating_sub(usize::from(depth) + 1), depth);
        true
    }

    pub(crate) fn push_front(&mut self, value: &[u8]) {
        let item = Item::new(value);
        let first = match &mut self.chain {
            Chain::One(node) => Some(node),
            Chain::Many(many) => many.nodes.front_mut(),
        };
        match first {
            Some(node) if node.is_empty() || Self::has_room(self.node_limit, node, &item) => {
                node.push_front(&item);
                self.count_up();
            }
            first => {
                if let Some(node) = first {
                    node.shrink();
                }
                let (depth, many) = (self.compress_depth, self.many());
                many.nodes.push_front(Node::of(&item));
                many.compress(usize::from(depth), depth);
                many.len += 1;
            }
        }
    }

    #[inline]
    fn count_up(&mut self) {
        if let Chain::Many(many) = &mut self.chain {
            many.len += 1;
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<SmallBytes> {
        self.pop_with(false, SmallBytes::new)
    }

    pub(crate) fn pop_back(&mut self) -> Option<SmallBytes> {
        self.pop_with(true, SmallBytes::new)
    }

    /// Passes the item at one end to `read`, and removes it.
    #[inline]
    pub(crate) fn pop_with<R>(&mut self, from_back: bool, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let node = self.node(if from_back { self.parts().checked_sub(1)? } else { 0 })?;
        let (item, _) = node.get(if from_back { node.before(node.end())? } else { node.first() })?;
        let result = read(item.bytes(&mut itoa::Buffer::new()));
        if from_back {
            self.drop_back(1);
        } else {
            self.drop_front(1);
        }
        Some(result)
    }

    fn drop_front(&mut self, mut count: usize) {
        match &mut self.chain {
            Chain::One(node) => node.drop_front(count),
            Chain::Many(many) => {
                many.len -= count.min(many.len);
                let nodes_before = many.nodes.len();
                while let Some(node) = many.nodes.front_mut().filter(|_| count > 0) {
                    if node.len() > count {
                        node.drop_front(count);
                        break;
                    }
                    count -= node.len();
                    many.nodes.pop_front();
                }
                if many.nodes.len() < nodes_before {
                    many.after_node_removal(self.compress_depth);
                }
            }
        }
    }

    fn drop_back(&mut self, mut count: usize) {
        match &mut self.chain {
            Chain::One(node) => node.drop_back(count),
            Chain::Many(many) => {
                many.len -= count.min(many.len);
                let nodes_before = many.nodes.len();
                while let Some(node) = many.nodes.back_mut().filter(|_| count > 0) {
                    if node.len() > count {
                        node.drop_back(count);
                        break;
                    }
                    count -= node.len();
                    many.nodes.pop_back();
                }
                if many.nodes.len() < nodes_before {
                    many.after_node_removal(self.compress_depth);
                }
            }
        }
    }

    /// Returns the node and the index within it of the item at `index`, searching from the nearer end.
    fn seek(&self, index: usize) -> Option<(usize, usize)> {
        if index >= self.len() {
            return None;
        }
        let Chain::Many(many) = &self.chain else { return Some((0, index)) };
        if index < many.len / 2 {
            let mut left = index;
            for (number, node) in many.nodes.iter().enumerate() {
                if left < node.len() {
                    return Some((number, left));
                }
                left -= node.len();
            }
        } else {
            let mut end = many.len;
            for (number, node) in many.nodes.iter().enumerate().rev() {
                let start = end - node.len();
                if index >= start {
                    return Some((number, index - start));
                }
                end = start;
            }
        }
        None
    }

    pub(crate) fn get(&self, index: usize) -> Option<ElementBytes<'_>> {
        let (number, place) = self.seek(index)?;
        let node = self.node(number)?.plain();
        let at = node.seek(place);
        NodeReader(node).get(at).map(|(item, _)| item)
    }

    /// Index of the first item equal to `value`.
    pub(crate) fn position(&self, value: &[u8]) -> Option<usize> {
        let (wanted, mut before) = (Element::parse(value), 0);
        for node in self.nodes() {
            if let Some(number) = node.position(wanted) {
                return Some(before + number);
            }
            before += node.len();
        }
        None
    }

    /// Modifies a node and splits it if it has become too large.
    fn change(&mut self, number: usize, change: impl FnOnce(&mut Node)) {
        let node_limit = self.node_limit;
        let is_long = |node: &Node| node.len() > 1 && !Self::has_room(node_limit, node, &Item::new(b""));
        if let Chain::One(node) = &mut self.chain {
            change(node);
            if !is_long(node) {
                return;
            }
            let upper = node.split();
            let many = self.many();
            many.len += upper.len();
            many.nodes.push_back(upper);
            return;
        }
        let (depth, many) = (self.compress_depth, self.many());
        let Some(node) = many.nodes.get_mut(number) else { return };
        node.decompress();
        let before = node.len();
        change(node);
        many.len = many.len + node.len() - before;
        if is_long(node) {
            let upper = node.split();
            many.nodes.insert(number + 1, upper);
            many.compress(number + 1, depth);
            many.compress_next_to_ends(depth);
        }
        many.compress(number, depth);
    }

    pub(crate) fn set(&mut self, index: usize, value: &[u8]) -> bool {
        let Some((number, place)) = self.seek(index) else { return false };
        self.change(number, |node| node.set(node.seek(place), &Item::new(value)));
        true
    }

    /// Inserts an item before `index`, or at the end if `index` is out of range.
    pub(crate) fn insert(&mut self, index: usize, value: &[u8]) {
        let Some((number, place)) = self.seek(index) else { return self.push_back(value) };
        self.change(number, |node| node.insert(node.seek(place), &Item::new(value)));
    }

    /// Removes up to `limit` items equal to `value`, from the front or from the back.
    pub(crate) fn remove_equal(&mut self, value: &[u8], limit: usize, from_back: bool) -> usize {
        let item = Item::new(value);
        let many = match &mut self.chain {
            Chain::One(node) => return node.remove_equal(&item, limit, from_back),
            Chain::Many(many) => &mut **many,
        };
        let (mut removed, mut has_empty_node) = (0, false);
        for step in 0..many.nodes.len() {
            if removed == limit {
                break;
            }
            let number = if from_back { many.nodes.len() - 1 - step } else { step };
            let count = many.nodes[number].remove_equal(&item, limit - removed, from_back);
            if count > 0 {
                removed += count;
                has_empty_node |= many.nodes[number].is_empty();
                many.compress(number, self.compress_depth);
            }
        }
        if has_empty_node {
            many.nodes.retain(|node| !node.is_empty());
            many.after_node_removal(self.compress_depth);
        }
        many.len -= removed;
        removed
    }

    /// Keeps `start..end` only.
    pub(crate) fn keep(&mut self, start: usize, end: usize) {
        self.drop_back(self.len() - end.min(self.len()));
        self.drop_front(start.min(self.len()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = ElementBytes<'_>> {
        self.nodes().flat_map(|node| NodeReader(node.plain()).forward())
    }

    /// From the last to the first.
    pub(crate) fn iter_back(&self) -> impl Iterator<Item = ElementBytes<'_>> {
        let nodes = (0..self.parts()).rev().filter_map(|number| self.node(number));
        nodes.flat_map(|node| NodeReader(node.plain()).backward())
    }

    /// Visits `count` items from `start`. Faster than the iterator, which copies the items of compressed nodes.
    #[inline(always)]
    pub(crate) fn visit(&self, start: usize, mut count: usize, mut visit: impl FnMut(&[u8])) {
        let Some((first, mut place)) = self.seek(start) else { return };
        let mut digits = itoa::Buffer::new();
        for node in (first..).map_while(|number| self.node(number)).map(Node::plain) {
            for element in node.items(node.seek(std::mem::take(&mut place))) {
                if count == 0 {
                    return;
                }
                visit(element.bytes(&mut digits));
                count -= 1;
            }
        }
    }
}

impl std::fmt::Debug for List {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter().map(|value| value.to_small())).finish()
    }
}

impl Defrag for List {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.chain {
            Chain::One(node) => node.defrag(cycle),
            Chain::Many(nodes) => nodes.defrag(cycle),
        }
    }
}

impl Defrag for Nodes {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.nodes.defrag(cycle);
    }
}

const _: () = assert!(size_of::<List>() == 16);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::Limits;

    fn item(rng: &mut Rng) -> Vec<u8> {
        match rng.u8(..6) {
            0 => rng.u8(..8).to_string().into_bytes(),
            1 => (rng.i64(..) >> rng.u32(..64)).to_string().into_bytes(),
            2 => vec![b'x'; rng.usize(..300)],
            _ => vec![b'a' + rng.u8(..8)],
        }
    }

    /// Covers nodes with a few items, hundreds of items and a single item, with and without compression.
    #[test]
    fn matches_vec_model() {
        for (seed, list_node, list_compress_depth) in
            [(5, 4, 0), (6, -1, 1), (7, -2, 0), (8, 1, 1), (9, 4, 3)]
        {
            let mut rng = Rng::with_seed(seed);
            let hash_seed = HashSeed::new(1);
            hash_seed.limits().set(Limits { list_node, list_compress_depth, ..Limits::default() });
            let mut list = List::new(&hash_seed);
            let mut model: Vec<Vec<u8>> = Vec::new();
            let value = |item: SmallBytes| item.to_vec();
            for step in 0..12_000 {
                let item = item(&mut rng);
                match rng.u8(..12) {
                    0..3 => {
                        list.push_back(&item);
                        model.push(item);
                    }
                    3..6 => {
                        list.push_front(&item);
                        model.insert(0, item);
                    }
                    6 => assert_eq!(list.pop_back().map(value), model.pop()),
                    7 => {
                        let first = (!model.is_empty()).then(|| model.remove(0));
                        assert_eq!(list.pop_front().map(value), first);
                    }
                    8 => {
                        let index = rng.usize(..=model.len());
                        list.insert(index, &item);
                        model.insert(index, item);
                    }
                    9 if !model.is_empty() => {
                        let index = rng.usize(..model.len());
                        assert!(list.set(index, &item));
                        model[index] = item;
                    }
                    10 if step % 50 == 0 => {
                        let limit = rng.usize(1..40);
                        let back = rng.bool();
                        let mut places: Vec<usize> = (0..model.len()).filter(|&i| model[i] == item).collect();
                        if back {
                            places.reverse();
                        }
                        places.truncate(limit);
                        assert_eq!(list.remove_equal(&item, limit, back), places.len());
                        places.sort_unstable();
                        for place in places.into_iter().rev() {
                            model.remove(place);
                        }
                    }
                    _ if step % 1000 == 0 => {
                        let start = rng.usize(..=model.len() / 4);
                        let end = model.len() - rng.usize(..=model.len() / 4);
                        list.keep(start, end);
                        model = model[start..end].to_vec();
                    }
                    _ => {}
                }
                assert_eq!(list.len(), model.len());
                if step % 100 == 0 {
                    assert!(list.iter().map(|value| value.to_vec()).eq(model.iter().cloned()));
                    assert!(list.iter_back().map(|value| value.to_vec()).eq(model.iter().rev().cloned()));
                    for wanted in model.iter().step_by(model.len() / 3 + 1).chain([&b"absent".to_vec()]) {
                        assert_eq!(list.position(wanted), model.iter().position(|other| other == wanted));
                    }
                    let start = rng.usize(..=model.len());
                    let mut range = Vec::new();
                    list.visit(start, 10, |value| range.push(value.to_vec()));
                    assert!(range.iter().eq(model[start..].iter().take(10)));
                    if start < model.len() {
                        assert_eq!(list.get(start).map(|value| value.to_vec()).as_ref(), model.get(start));
                    }
                }
            }
        }
    }

    #[test]
    fn exactly_the_interior_nodes_are_compressed() {
        let (seed, mut rng) = (HashSeed::new(1), Rng::with_seed(1));
        seed.limits().set(Limits { list_node: 3, list_compress_depth: 2, ..Limits::default() });
        let mut list = List::new(&seed);
        for _ in 0..3000 {
            let (item, index) = ([b'a' + rng.u8(..8); 200], rng.usize(..=list.len()));
            match rng.u8(..20) {
                0..5 => list.push_back(&item),
                5..10 => list.push_front(&item),
                10..15 => list.insert(index, &item),
                15 => _ = list.set(index, &item),
                16 => _ = list.pop_front(),
                17 => _ = list.pop_back(),
                18 => _ = list.remove_equal(&item, 5, rng.bool()),
                _ => list.keep(index / 4, list.len() - index / 4),
            }
            for (number, node) in list.nodes().enumerate() {
                assert_eq!(node.is_compressed(), number >= 2 && number + 2 < list.parts());
            }
        }
    }
}
