//! Defragmentation of the standard containers. The methods of [`Cycle`] visit only a container's own memory, and
//! the implementations of [`Defrag`] also visit its elements.

use super::{Block, Cycle, Defrag};
use crate::data::store::unaligned::reallocate_box;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The nodes of a standard B-tree can only be moved by rebuilding it in one step, so larger trees stay.
const TREE_ENTRIES_MAX: usize = 2048;
const TREE_NODE_ENTRIES: usize = 11;
const TREE_NODE_HEADER_BYTES: usize = 16;

/// Estimates the nodes of a B-tree from its keys, which are adjacent within a node.
fn tree_nodes<'a, K: 'a>(
    keys: impl Iterator<Item = &'a K>,
    value_bytes: usize,
) -> impl Iterator<Item = Block> {
    let bytes = TREE_NODE_HEADER_BYTES + TREE_NODE_ENTRIES * (size_of::<K>() + value_bytes);
    let mut next = 0;
    keys.map(move |key| Block { bytes, ..Block::of(key) })
        .filter(move |node| std::mem::replace(&mut next, node.address + size_of::<K>()) != node.address)
}

impl Cycle {
    #[inline]
    pub(in crate::data::store) fn boxed<T>(&mut self, boxed: &mut Box<T>) {
        self.block(boxed, |boxed| Block::of(&**boxed), reallocate_box);
    }

    #[inline]
    pub(in crate::data::store) fn slice<T: Copy>(&mut self, slice: &mut Box<[T]>) {
        self.block(slice, |slice| Block::of(&**slice), |slice| *slice = Box::from(&**slice));
    }

    pub(in crate::data::store) fn vec<T>(&mut self, vec: &mut Vec<T>) {
        let block =
            |vec: &Vec<T>| Block { address: vec.as_ptr().addr(), bytes: vec.capacity() * size_of::<T>() };
        self.block(vec, block, |vec| {
            let mut old = std::mem::replace(vec, Vec::with_capacity(vec.capacity()));
            vec.append(&mut old);
        });
    }

    /// `key_heap` returns the allocation that a key points to, if it has one.
    pub(in crate::data::store) fn map<K: Clone + Ord, V>(
        &mut self,
        map: &mut BTreeMap<K, V>,
        key_heap: fn(&K) -> Option<&[u8]>,
    ) {
        let blocks = |map: &BTreeMap<K, V>| {
            tree_nodes(map.keys(), size_of::<V>())
                .chain(map.keys().filter_map(key_heap).map(Block::of))
                .collect()
        };
        self.tree(map.len(), map, blocks, |map| {
            map.into_iter().map(|(key, value)| (key.clone(), value)).collect()
        });
    }

    pub(in crate::data::store) fn set<K: Ord>(&mut self, set: &mut BTreeSet<K>) {
        self.tree(set.len(), set, |set| tree_nodes(set.iter(), 0).collect(), |set| set.into_iter().collect());
    }

    fn tree<T: Default>(
        &mut self,
        len: usize,
        tree: &mut T,
        blocks: impl Fn(&T) -> Vec<Block>,
        rebuild: fn(T) -> T,
    ) {
        if len > TREE_ENTRIES_MAX || self.is_resuming() {
            return;
        }
        self.charge(len);
        if blocks(tree).into_iter().filter(|&block| self.should_move(block)).count() > 0 {
            *tree = rebuild(std::mem::take(tree));
            blocks(tree).into_iter().for_each(|block| self.moved(block));
        }
    }

    /// Visits the first values of a map. Resuming has to skip the earlier ones, which limits their number.
    pub(in crate::data::store) fn values<K, V: Defrag>(&mut self, map: &mut BTreeMap<K, V>) {
        let len = map.len().min(TREE_ENTRIES_MAX);
        let mut values = map.values_mut().enumerate();
        self.each(len, |cycle, index| {
            if let Some((_, value)) = values.find(|(at, _)| *at == index) {
                value.defrag(cycle);
            }
        });
    }
}

impl<T: Defrag> Defrag for Box<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.boxed(self);
        T::defrag(self, cycle);
    }
}

impl<T: Defrag> Defrag for Option<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if let Some(value) = self {
            value.defrag(cycle);
        }
    }
}

impl<T: Defrag> Defrag for Vec<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.vec(self);
        cycle.each(self.len(), |cycle, index| self[index].defrag(cycle));
    }
}

impl<T: Defrag> Defrag for VecDeque<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        let block = |deque: &Self| Block {
            bytes: deque.capacity() * size_of::<T>(),
            ..Block::of(deque.as_slices().0)
        };
        cycle.block(self, block, |deque| {
            let mut old = std::mem::replace(deque, VecDeque::with_capacity(deque.capacity()));
            deque.append(&mut old);
        });
        cycle.each(self.len(), |cycle, index| self[index].defrag(cycle));
    }
}
