//! A list node: contiguous items in listpack encoding, each followed by its length so that the node can be
//! read from both ends. Spare capacity is kept at the end that grew last.

use super::cow::{CowCell, CowView, Retained};
use super::listpack::{self, Element, Head};
use crate::stdx::number::parse_i64;

/// Nodes up to this size keep almost no spare capacity, because most lists are short.
const EXACT_BYTES: usize = 128;

#[derive(Clone, Default)]
pub struct Node {
    bytes: CowCell<Vec<u8>>,
    /// Offset of the first item.
    head: u32,
    count: u32,
}

/// A copy-on-write view of a node at the time it was shared.
pub struct LentNode {
    bytes: CowView<Vec<u8>>,
    head: u32,
    count: u32,
}

impl LentNode {
    /// As [`Node::write`].
    pub fn write(&self, out: &mut Vec<u8>) {
        listpack::write_whole(&self.bytes[self.head as usize..], self.count as usize, out);
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Element<'_>> {
        decode_items(&self.bytes[self.head as usize..])
    }
}

#[inline]
fn decode_items(mut rest: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(
        #[inline(always)]
        move || {
            let (element, length) = listpack::decode(rest)?;
            rest = rest.get(length + listpack::back_length_bytes(length)..)?;
            Some(element)
        },
    )
}

/// An encoded item ready for insertion.
pub struct Item<'a> {
    head: Head,
    body: &'a [u8],
    back: [u8; 5],
    back_bytes: usize,
}

impl<'a> Item<'a> {
    #[inline]
    pub fn new(data: &'a [u8]) -> Self {
        let (head, body) = match parse_i64(data) {
            Some(value) => (listpack::integer_bytes(value), &[][..]),
            None => (listpack::text_head(data.len()), data),
        };
        let mut back = [0; 5];
        let back_bytes = listpack::back_length(head.len() + body.len(), &mut back).len();
        Item { head, body, back, back_bytes }
    }

    pub fn bytes(&self) -> usize {
        self.head.len() + self.body.len() + self.back_bytes
    }

    #[inline]
    fn write(&self, to: &mut [u8]) {
        let (head, rest) = to.split_at_mut(self.head.len());
        let (body, back) = rest.split_at_mut(self.body.len());
        head.copy_from_slice(&self.head);
        body.copy_from_slice(self.body);
        back.copy_from_slice(&self.back[..self.back_bytes]);
    }

    fn is_at(&self, bytes: &[u8]) -> bool {
        bytes.starts_with(&self.head) && bytes[self.head.len()..].starts_with(self.body)
    }
}

impl Node {
    pub fn of(item: &Item<'_>) -> Self {
        let mut node = Node::default();
        node.push_back(item);
        node
    }

    pub fn len(&self) -> usize {
        self.count as usize
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// All items as one listpack, as Redis writes it.
    pub fn write(&self, out: &mut Vec<u8>) {
        listpack::write_whole(&self.bytes[self.first()..], self.len(), out);
    }

    pub(super) fn lend(&mut self, retained: &Retained) -> LentNode {
        LentNode { bytes: self.bytes.lend(retained, Vec::capacity), head: self.head, count: self.count }
    }

    /// Bytes used by the items.
    pub fn used_bytes(&self) -> usize {
        self.bytes.len() - self.first()
    }

    pub fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Offset of the first item.
    pub fn first(&self) -> usize {
        self.head as usize
    }

    pub fn end(&self) -> usize {
        self.bytes.len()
    }

    fn slack(used: usize, needed: usize) -> usize {
        if used + needed <= EXACT_BYTES {
            (used + needed).next_multiple_of(16) - used
        } else {
            needed + used / 4
        }
    }

    #[inline]
    pub fn push_back(&mut self, item: &Item<'_>) {
        let (at, needed) = (self.bytes.len(), item.bytes());
        if self.bytes.capacity() - at < needed {
            self.bytes.reserve_exact(Self::slack(at, needed));
        }
        self.bytes.resize(at + needed, 0);
        item.write(&mut self.bytes[at..]);
        self.count += 1;
    }

    #[inline]
    pub fn push_front(&mut self, item: &Item<'_>) {
        let needed = item.bytes();
        if self.first() < needed {
            let used = self.used_bytes();
            let front = Self::slack(used, needed);
            let mut bytes = Vec::with_capacity(front + used);
            bytes.resize(front, 0);
            bytes.extend_from_slice(&self.bytes[self.first()..]);
            self.bytes = bytes.into();
            self.head = front as u32;
        }
        let at = self.first() - needed;
        item.write(&mut self.bytes[at..at + needed]);
        self.head = at as u32;
        self.count += 1;
    }

    /// Returns the item at `at` and the offset of the next one, or `None` at the end.
    #[inline]
    pub fn get(&self, at: usize) -> Option<(Element<'_>, usize)> {
        let (element, length) = listpack::decode(self.bytes.get(at..)?)?;
        Some((element, at + length + listpack::back_length_bytes(length)))
    }

    /// The items from the one at `at` on.
    #[inline]
    pub fn items(&self, at: usize) -> impl Iterator<Item = Element<'_>> {
        decode_items(self.bytes.get(at..).unwrap_or_default())
    }

    /// Offset of the item that ends at `end`, or `None` at the front.
    pub fn before(&self, end: usize) -> Option<usize> {
        if end <= self.first() {
            return None;
        }
        let (mut length, mut shift, mut at) = (0usize, 0, end);
        loop {
            at -= 1;
            let byte = *self.bytes.get(at)?;
            length |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if byte & 0x80 == 0 || shift > 28 {
                break;
            }
        }
        at.checked_sub(length)
    }

    /// Offset of the item with this index, searching from the nearer end.
    pub fn seek(&self, number: usize) -> usize {
        if number <= self.len() / 2 {
            let mut at = self.first();
            for _ in 0..number {
                let Some(length) = self.bytes.get(at..).and_then(listpack::encoded_bytes) else { break };
                at += length + listpack::back_length_bytes(length);
            }
            at
        } else {
            let mut at = self.end();
            for _ in number..self.len() {
                let Some(before) = self.before(at) else { break };
                at = before;
            }
            at
        }
    }

    /// Removes the first `count` items.
    pub fn drop_front(&mut self, count: usize) {
        self.head = self.seek(count) as u32;
        self.count -= count.min(self.len()) as u32;
        self.shrink_if_sparse();
    }

    /// Removes the last `count` items.
    pub fn drop_back(&mut self, count: usize) {
        let at = self.seek(self.len().saturating_sub(count));
        self.bytes.truncate(at);
        self.count -= count.min(self.len()) as u32;
        self.shrink_if_sparse();
    }

    /// Shrinks the allocation if most of it is unused.
    #[inline]
    fn shrink_if_sparse(&mut self) {
        if self.bytes.capacity() > 2 * EXACT_BYTES && self.used_bytes() < self.bytes.capacity() / 4 {
            self.shrink();
        }
    }

    /// Releases all spare capacity.
    pub fn shrink(&mut self) {
        if self.bytes.capacity() > self.used_bytes() {
            self.bytes = self.bytes[self.first()..].to_vec().into();
            self.head = 0;
        }
    }

    /// Puts an item before the one at `at`.
    pub fn insert(&mut self, at: usize, item: &Item<'_>) {
        let (end, needed) = (self.bytes.len(), item.bytes());
        self.bytes.resize(end + needed, 0);
        self.bytes.copy_within(at..end, at + needed);
        item.write(&mut self.bytes[at..at + needed]);
        self.count += 1;
    }

    /// Replaces the item at `at`.
    pub fn set(&mut self, at: usize, item: &Item<'_>) {
        let next = self.get(at).map_or(at, |(_, next)| next);
        if next - at != item.bytes() {
            self.bytes.drain(at..next);
            self.count -= 1;
            self.insert(at, item);
        } else {
            item.write(&mut self.bytes[at..next]);
        }
    }

    /// The upper half of the items as a node of its own.
    pub fn split(&mut self) -> Node {
        let keep = self.len() / 2;
        let at = self.seek(keep);
        let upper =
            Node { bytes: self.bytes[at..].to_vec().into(), head: 0, count: self.count - keep as u32 };
        self.bytes.truncate(at);
        self.count = keep as u32;
        self.shrink();
        upper
    }

    /// Removes the first or last `limit` items equal to `item` and returns the number removed.
    pub fn remove_equal(&mut self, item: &Item<'_>, limit: usize, from_back: bool) -> usize {
        let mut found: Vec<(usize, usize)> = Vec::new();
        let mut at = self.first();
        while let Some(length) = self.bytes.get(at..).and_then(listpack::encoded_bytes) {
            let next = at + length + listpack::back_length_bytes(length);
            if item.is_at(&self.bytes[at..]) {
                found.push((at, next));
                if !from_back && found.len() == limit {
                    break;
                }
            }
            at = next;
        }
        let gone = found.split_off(if from_back { found.len().saturating_sub(limit) } else { 0 });
        if gone.is_empty() {
            return 0;
        }
        let mut kept = Vec::with_capacity(self.used_bytes());
        let mut from = self.first();
        for &(at, next) in &gone {
            kept.extend_from_slice(&self.bytes[from..at]);
            from = next;
        }
        kept.extend_from_slice(&self.bytes[from..]);
        self.bytes = kept.into();
        self.head = 0;
        self.count -= gone.len() as u32;
        gone.len()
    }
}

const _: () = assert!(size_of::<Node>() == 32);
