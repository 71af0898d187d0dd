//! A queue stored in blocks. Doubling a `VecDeque` of 65,000 items takes milliseconds, whereas a push here
//! moves at most one block. A short queue is a single `VecDeque`.

use std::collections::VecDeque;

const BLOCK_ITEMS: usize = 1024;

pub(crate) struct Queue<T> {
    /// Empty only if the whole queue is empty.
    first: VecDeque<T>,
    /// None of these blocks is empty.
    later: VecDeque<VecDeque<T>>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { first: VecDeque::new(), later: VecDeque::new() }
    }
}

impl<T> Queue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    pub(crate) fn has_just_one(&self) -> bool {
        self.first.len() == 1 && self.later.is_empty()
    }

    pub(crate) fn push_back(&mut self, item: T) {
        let last = self.later.back_mut().unwrap_or(&mut self.first);
        if last.len() < BLOCK_ITEMS {
            last.push_back(item);
        } else {
            self.later.push_back([item].into());
        }
    }

    pub(crate) fn back_mut(&mut self) -> Option<&mut T> {
        self.later.back_mut().unwrap_or(&mut self.first).back_mut()
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let item = self.first.pop_front();
        if self.first.is_empty()
            && let Some(next) = self.later.pop_front()
        {
            self.first = next;
        }
        item
    }

    /// Appends `other` without moving any items.
    pub(crate) fn append(&mut self, other: Queue<T>) {
        if self.is_empty() {
            *self = other;
        } else if !other.is_empty() {
            self.later.push_back(other.first);
            self.later.extend(other.later);
        }
    }

    /// Shrinks the capacity to `items`.
    pub(crate) fn shrink_to(&mut self, items: usize) {
        self.first.shrink_to(items);
        self.later.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Doubling the stream buffer of a syncing replica would stall clients for 1 to 4 ms.
    #[test]
    fn keeps_the_order_and_no_block_grows_large() {
        let lengths = [0, 1, BLOCK_ITEMS, BLOCK_ITEMS + 1, 5000];
        for (front, back) in lengths.into_iter().flat_map(|front| lengths.map(|back| (front, back))) {
            let (mut queue, mut other) = (Queue::default(), Queue::default());
            (0..front).for_each(|item| queue.push_back(item));
            (front..front + back).for_each(|item| other.push_back(item));
            queue.append(other);
            queue.push_back(front + back);
            for item in 0..=front + back {
                assert!(queue.first.capacity() <= BLOCK_ITEMS);
                assert_eq!((queue.has_just_one(), queue.pop_front()), (item == front + back, Some(item)));
            }
            assert!(queue.is_empty() && queue.pop_front().is_none());
        }
    }
}
