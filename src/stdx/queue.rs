//! A queue in blocks. A `VecDeque` of 65,000 items takes milliseconds to double; here no push moves more than one
//! block, and a short queue is a `VecDeque` and nothing else.

use std::collections::VecDeque;

const BLOCK_ITEMS: usize = 1024;

pub struct Queue<T> {
    /// Empty only when all is.
    first: VecDeque<T>,
    /// None is empty.
    later: VecDeque<VecDeque<T>>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { first: VecDeque::new(), later: VecDeque::new() }
    }
}

impl<T> Queue<T> {
    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    pub fn has_just_one(&self) -> bool {
        self.first.len() == 1 && self.later.is_empty()
    }

    pub fn push_back(&mut self, item: T) {
        let last = self.later.back_mut().unwrap_or(&mut self.first);
        if last.len() < BLOCK_ITEMS {
            last.push_back(item);
        } else {
            self.later.push_back([item].into());
        }
    }

    pub fn pop_front(&mut self) -> Option<T> {
        let item = self.first.pop_front();
        if self.first.is_empty()
            && let Some(next) = self.later.pop_front()
        {
            self.first = next;
        }
        item
    }

    /// Puts all of `other` behind; no item moves.
    pub fn append(&mut self, other: Queue<T>) {
        if self.is_empty() {
            *self = other;
        } else if !other.is_empty() {
            self.later.push_back(other.first);
            self.later.extend(other.later);
        }
    }

    /// Gives back the room beyond that for so many.
    pub fn shrink_to(&mut self, items: usize) {
        self.first.shrink_to(items);
        self.later.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found in a trace: clients waited 1, 2 and 4 ms while the stream held for a syncing replica doubled its room.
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
