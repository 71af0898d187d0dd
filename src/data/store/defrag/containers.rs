//! Defragmentation of the standard containers. The methods of [`Cycle`] visit only a container's own memory, and
//! the implementations of [`Defrag`] also visit its elements.

use super::{Block, Cycle, Defrag};
use crate::data::store::unaligned::reallocate_box;
use std::collections::VecDeque;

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
}

impl Defrag for () {
    fn defrag(&mut self, _: &mut Cycle) {}
}

impl Defrag for u32 {
    fn defrag(&mut self, _: &mut Cycle) {}
}

impl Defrag for u64 {
    fn defrag(&mut self, _: &mut Cycle) {}
}

/// A key and its value. Only the value may suspend the scan.
impl<K: Defrag, V: Defrag> Defrag for (K, V) {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.0.defrag(cycle);
        self.1.defrag(cycle);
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
