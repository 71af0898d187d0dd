//! Unordered entries stored in chunks. An entry's index stays valid until something is removed. Inserts never
//! reorder entries, and spare capacity is limited to a few entries.

use super::defrag::{Cycle, Defrag};
use crate::base::stdx::prefetch::prefetch;

/// Entries per full chunk. For every entry size in use, this gives an allocator size class, so nothing is
/// lost to rounding.
const CHUNK: usize = 32;

#[derive(Clone)]
pub(crate) struct Rows<T> {
    full: Vec<Box<[T; CHUNK]>>,
    /// Always shorter than a chunk.
    tail: Vec<T>,
}

impl<T> Default for Rows<T> {
    fn default() -> Self {
        Rows { full: Vec::new(), tail: Vec::new() }
    }
}

impl<T> Rows<T> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.full.len() * CHUNK + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        match self.full.get(at / CHUNK) {
            Some(chunk) => Some(&chunk[at % CHUNK]),
            None => self.tail.get(at - self.full.len() * CHUNK),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let before = self.full.len() * CHUNK;
        match self.full.get_mut(at / CHUNK) {
            Some(chunk) => Some(&mut chunk[at % CHUNK]),
            None => self.tail.get_mut(at - before),
        }
    }

    /// Prefetches the chunk pointers.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch(&*self.full);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.full.iter().flat_map(|chunk| chunk.iter()).chain(&self.tail)
    }

    pub(super) fn map(&self, copy: impl Fn(&T) -> T) -> Self {
        let full = self.full.iter().map(|chunk| Box::new(chunk.each_ref().map(&copy))).collect();
        Rows { full, tail: self.tail.iter().map(copy).collect() }
    }

    /// Appends an entry and returns its index.
    pub(crate) fn push(&mut self, entry: T) -> usize {
        let (place, at) = (self.len(), self.tail.len());
        if at == self.tail.capacity() {
            let more = match at {
                _ if !self.full.is_empty() => 8,
                0 => 1,
                1..8 => 2,
                _ => 8,
            };
            self.tail.reserve_exact(more.min(CHUNK - at));
        }
        self.tail.push(entry);
        if self.tail.len() == CHUNK {
            match std::mem::take(&mut self.tail).into_boxed_slice().try_into() {
                Ok(chunk) => {
                    if self.full.len() == self.full.capacity() {
                        self.full.reserve_exact(2);
                    }
                    self.full.push(chunk);
                }
                // Unreachable because the length was just checked, but keep the entries anyway.
                Err(tail) => self.tail = tail.into_vec(),
            }
        }
        place
    }

    /// Removes an entry and moves the last one into its position.
    pub(crate) fn swap_remove(&mut self, at: usize) -> Option<T> {
        if at >= self.len() {
            return None;
        }
        if self.tail.is_empty() {
            let chunk: Box<[T]> = self.full.pop()?;
            self.tail = chunk.into_vec();
        }
        let last = self.tail.pop()?;
        let taken = match self.get_mut(at) {
            Some(entry) => std::mem::replace(entry, last),
            None => last,
        };
        let len = self.tail.len();
        if self.tail.capacity() > len + 16 {
            self.tail.shrink_to(len + 4);
        }
        Some(taken)
    }

    /// Passes each entry to `take`, freeing memory chunk by chunk.
    pub(crate) fn take_apart(self, mut take: impl FnMut(T)) {
        for chunk in self.full {
            let chunk: Box<[T]> = chunk;
            chunk.into_vec().into_iter().for_each(&mut take);
        }
        self.tail.into_iter().for_each(take);
    }

    /// Allocated heap memory in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.full.capacity() * size_of::<usize>()
            + (self.full.len() * CHUNK + self.tail.capacity()) * size_of::<T>()
    }
}

impl<T: Defrag> Defrag for Rows<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.vec(&mut self.full);
        cycle.each(self.full.len() + 1, |cycle, index| match self.full.get_mut(index) {
            Some(chunk) => {
                cycle.boxed(chunk);
                cycle.each(CHUNK, |cycle, at| chunk[at].defrag(cycle));
            }
            None => self.tail.defrag(cycle),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn matches_vec_model() {
        let mut rng = Rng::with_seed(11);
        let (mut rows, mut model) = (Rows::default(), Vec::new());
        for step in 0..20_000u32 {
            // Alternate growing and shrinking to cross chunk boundaries in both directions.
            if model.is_empty() || rng.u32(..100) < if step / 3000 % 2 == 0 { 70 } else { 35 } {
                assert_eq!(rows.push(step.to_string()), model.len());
                model.push(step.to_string());
            } else {
                let at = rng.usize(..model.len());
                assert_eq!(rows.swap_remove(at), Some(model.swap_remove(at)));
            }
            assert_eq!(rows.len(), model.len());
            assert_eq!(rows.get(model.len()), None);
            let at = rng.usize(..=model.len());
            assert_eq!(rows.get(at), model.get(at));
            assert_eq!(rows.get_mut(at), model.get_mut(at));
            if step % 500 == 0 {
                assert!(rows.iter().eq(&model));
                let mut all = Vec::new();
                rows.clone().take_apart(|entry| all.push(entry));
                assert_eq!(all, model);
                assert!(rows.heap_bytes() <= (model.len() + 24) * size_of::<String>() + model.len() + 16);
            }
        }
        assert!(rows.swap_remove(model.len()).is_none());
    }
}
