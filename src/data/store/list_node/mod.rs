//! A list node: contiguous items in listpack encoding, each followed by its length so that the node can be
//! read from both ends. A short node is a single allocation. A long one has a separate header, can be shared
//! with a snapshot, and keeps spare capacity at the end that grew last.
//!
//! A compressed node has no offsets. It can be measured, written and shared, but its items are read from
//! `Node::plain` and changed after `Node::decompress`.

mod compressed;
mod parse;

use super::cow::{CowCell, CowView, Retained};
use super::defrag::{Cycle, Defrag};
use super::listpack::{self, Element, Head};
use super::unaligned::{UnalignedBox, UnalignedBytes};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::size_class::block_bytes;
use compressed::CompressedBuffer;
use std::ops::Range;

/// Capacity limit of a short node: the largest size class of the allocator that fits in a `u8`.
const SHORT_BYTES_MAX: usize = 224;
/// Short nodes grow in the allocator's smallest step, because most lists are short.
const SHORT_STEP_BYTES: usize = 16;

#[derive(Clone)]
pub(crate) struct Node(Repr);

#[derive(Clone)]
enum Repr {
    /// The items are `buffer[..used]`. Changes move the following items, which is cheap at this size.
    Short { buffer: UnalignedBytes<1>, used: u8, count: u8 },
    /// The count is inline, so that a search by index reads no buffers. It is a `u32` stored as bytes to keep
    /// the alignment at 1.
    Long { buffer: UnalignedBox<LongBuffer>, count: [u8; 4] },
    /// The items of a node in the interior of a list, compressed with LZF.
    Compressed { buffer: UnalignedBox<CompressedBuffer>, count: [u8; 4] },
}

#[derive(Clone)]
struct LongBuffer {
    bytes: CowCell<Vec<u8>>,
    /// Offset of the first item.
    head: usize,
}

impl LongBuffer {
    /// Extra capacity to allocate when `needed` bytes do not fit: the rest of the allocator's size class.
    fn growth(used: usize, needed: usize) -> usize {
        block_bytes(used + needed) - used
    }

    #[inline(always)]
    fn grow_back(&mut self, needed: usize) -> &mut [u8] {
        let bytes = &mut *self.bytes;
        let at = bytes.len();
        if bytes.capacity() - at < needed {
            bytes.reserve_exact(Self::growth(at, needed));
        }
        bytes.resize(at + needed, 0);
        &mut bytes[at..]
    }

    #[inline]
    fn grow_front(&mut self, needed: usize) -> &mut [u8] {
        if self.head < needed {
            let items = &self.bytes[self.head..];
            let front = Self::growth(items.len(), needed);
            let mut bytes = Vec::with_capacity(front + items.len());
            bytes.resize(front, 0);
            bytes.extend_from_slice(items);
            *self = LongBuffer { bytes: bytes.into(), head: front };
        }
        self.head -= needed;
        &mut self.bytes[self.head..self.head + needed]
    }

    /// As [`Node::splice`].
    fn splice(&mut self, old: Range<usize>, new_bytes: usize) -> &mut [u8] {
        let (end, new_end) = (self.bytes.len(), old.start + new_bytes);
        if new_bytes != old.len() {
            self.grow_back(new_bytes.saturating_sub(old.len()));
            self.bytes.copy_within(old.end..end, new_end);
            self.bytes.truncate(new_end + end - old.end);
        }
        &mut self.bytes[old.start..new_end]
    }
}

/// A copy-on-write view of a node at the time it was shared.
pub(crate) struct NodeView {
    bytes: CowView<Vec<u8>>,
    head: usize,
    count: usize,
    /// Set if `bytes` are compressed.
    plain_len: Option<usize>,
}

impl NodeView {
    /// As [`Node::write`].
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        listpack::write_whole(&self.plain(), self.count, out);
    }

    pub(crate) fn visit(&self, mut visit: impl FnMut(&[u8])) {
        decode_items(&self.plain()).for_each(|item| visit(item.bytes(&mut itoa::Buffer::new())));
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
pub(crate) struct Item<'a> {
    head: Head,
    body: &'a [u8],
    back: [u8; 5],
    back_bytes: usize,
}

impl<'a> Item<'a> {
    #[inline(always)]
    pub(crate) fn new(data: &'a [u8]) -> Self {
        let (head, body) = match parse_i64(data) {
            Some(value) => (listpack::integer_bytes(value), &[][..]),
            None => (listpack::text_head(data.len()), data),
        };
        let mut back = [0; 5];
        let back_bytes = listpack::back_length(head.len() + body.len(), &mut back).len();
        Item { head, body, back, back_bytes }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.head.len() + self.body.len() + self.back_bytes
    }

    #[inline]
    fn write(&self, to: &mut [u8]) {
        let (head, rest) = to.split_at_mut(self.head.len());
        let (body, back) = rest.split_at_mut(self.body.len());
        // The header and the back-length are usually too short for a call to `memcpy` to pay.
        let copy = |to: &mut [u8], from: &[u8]| match (to, from) {
            ([to], [from]) => *to = *from,
            ([to, second], [from, next]) => (*to, *second) = (*from, *next),
            (to, from) => to.copy_from_slice(from),
        };
        copy(head, &self.head);
        body.copy_from_slice(self.body);
        copy(back, &self.back[..self.back_bytes]);
    }

    #[inline]
    fn is_at(&self, bytes: &[u8]) -> bool {
        bytes.first() == self.head.first()
            && bytes.starts_with(&self.head)
            && bytes[self.head.len()..].starts_with(self.body)
    }
}

impl Default for Node {
    fn default() -> Self {
        Node(Repr::Short { buffer: UnalignedBytes::default(), used: 0, count: 0 })
    }
}

impl Node {
    pub(crate) fn of(item: &Item<'_>) -> Self {
        let mut node = Node::default();
        node.push_back(item);
        node
    }

    /// Copies `count` encoded items into a node without spare capacity.
    fn from_items(items: &[u8], count: usize) -> Self {
        if items.len() > SHORT_BYTES_MAX {
            return Node::long(items.to_vec(), count);
        }
        Node(Repr::Short { buffer: items.into(), used: items.len() as u8, count: count as u8 })
    }

    fn long(items: Vec<u8>, count: usize) -> Self {
        let buffer = UnalignedBox::new(LongBuffer { bytes: items.into(), head: 0 });
        Node(Repr::Long { buffer, count: (count as u32).to_ne_bytes() })
    }

    /// Converts to the long representation if needed and returns its buffer. Offsets stay valid.
    #[inline]
    fn make_long(&mut self) -> &mut LongBuffer {
        if !matches!(self.0, Repr::Long { .. }) {
            let items = self.plain().bytes().to_vec();
            *self = Node::long(items, self.len());
        }
        let Repr::Long { buffer, .. } = &mut self.0 else { unreachable!("made long above") };
        buffer
    }

    /// Whether the node is short and remains so if it grows by `bytes`.
    #[inline(always)]
    fn stays_short(&self, bytes: usize) -> bool {
        matches!(self.0, Repr::Short { used, .. } if usize::from(used) + bytes <= SHORT_BYTES_MAX)
    }

    /// The bytes that offsets refer to. The items start at [`Node::first`].
    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Short { buffer, used, .. } => &buffer[..usize::from(*used)],
            Repr::Long { buffer, .. } => &buffer.bytes,
            Repr::Compressed { .. } => &[],
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self.0 {
            Repr::Short { count, .. } => usize::from(count),
            Repr::Long { count, .. } | Repr::Compressed { count, .. } => u32::from_ne_bytes(count) as usize,
        }
    }

    #[inline]
    fn set_len(&mut self, len: usize) {
        match &mut self.0 {
            Repr::Short { count, .. } => *count = len as u8,
            Repr::Long { count, .. } | Repr::Compressed { count, .. } => *count = (len as u32).to_ne_bytes(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All items as one listpack, as Redis writes it.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let node = self.plain();
        listpack::write_whole(&node.bytes()[node.first()..], node.len(), out);
    }

    pub(super) fn share(&mut self, retained: &Retained) -> NodeView {
        let count = self.len();
        if let Repr::Compressed { buffer, .. } = &mut self.0 {
            let plain_len = Some(buffer.plain_len);
            return NodeView {
                bytes: buffer.bytes.share(retained, Vec::capacity),
                head: 0,
                count,
                plain_len,
            };
        }
        let buffer = self.make_long();
        NodeView {
            bytes: buffer.bytes.share(retained, Vec::capacity),
            head: buffer.head,
            count,
            plain_len: None,
        }
    }

    /// Bytes used by the items without compression.
    #[inline]
    pub(crate) fn used_bytes(&self) -> usize {
        match &self.0 {
            Repr::Compressed { buffer, .. } => buffer.plain_len,
            _ => self.end() - self.first(),
        }
    }

    fn capacity(&self) -> usize {
        match &self.0 {
            Repr::Short { buffer, .. } => buffer.len(),
            Repr::Long { buffer, .. } => buffer.bytes.capacity(),
            Repr::Compressed { buffer, .. } => buffer.bytes.capacity(),
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self.0 {
            Repr::Short { .. } => self.capacity(),
            Repr::Long { .. } => size_of::<LongBuffer>() + self.capacity(),
            Repr::Compressed { .. } => size_of::<CompressedBuffer>() + self.capacity(),
        }
    }

    /// Offset of the first item.
    #[inline]
    pub(crate) fn first(&self) -> usize {
        match &self.0 {
            Repr::Short { .. } | Repr::Compressed { .. } => 0,
            Repr::Long { buffer, .. } => buffer.head,
        }
    }

    #[inline]
    pub(crate) fn end(&self) -> usize {
        self.bytes().len()
    }

    /// Replaces the bytes at `old` with `new_bytes` bytes and returns those for the caller to fill.
    fn splice(&mut self, old: Range<usize>, new_bytes: usize) -> &mut [u8] {
        if !self.stays_short(new_bytes.saturating_sub(old.len())) {
            self.make_long();
        }
        match &mut self.0 {
            Repr::Long { buffer, .. } => buffer.splice(old, new_bytes),
            Repr::Compressed { .. } => unreachable!("made long above"),
            Repr::Short { buffer, used, .. } => {
                let (end, new_end) = (usize::from(*used), old.start + new_bytes);
                let total = new_end + end - old.end;
                if total > buffer.len() {
                    let capacity = total.next_multiple_of(SHORT_STEP_BYTES);
                    let mut bytes = std::mem::take(buffer).into_vec();
                    bytes.reserve_exact(capacity - bytes.len());
                    bytes.resize(capacity, 0);
                    *buffer = bytes.into();
                }
                if old.end < end {
                    buffer.copy_within(old.end..end, new_end);
                }
                *used = total as u8;
                &mut buffer[old.start..new_end]
            }
        }
    }

    #[inline(always)]
    pub(crate) fn push_back(&mut self, item: &Item<'_>) {
        if self.stays_short(item.bytes()) {
            return self.insert(self.end(), item);
        }
        item.write(self.make_long().grow_back(item.bytes()));
        self.set_len(self.len() + 1);
    }

    #[inline]
    pub(crate) fn push_front(&mut self, item: &Item<'_>) {
        if self.stays_short(item.bytes()) {
            return self.insert(0, item);
        }
        item.write(self.make_long().grow_front(item.bytes()));
        self.set_len(self.len() + 1);
    }

    /// Returns the item at `at` and the offset of the next one, or `None` at the end.
    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<(Element<'_>, usize)> {
        let (element, length) = listpack::decode(self.bytes().get(at..)?)?;
        Some((element, at + length + listpack::back_length_bytes(length)))
    }

    /// The items from the one at `at` on.
    #[inline]
    pub(crate) fn items(&self, at: usize) -> impl Iterator<Item = Element<'_>> {
        decode_items(self.bytes().get(at..).unwrap_or_default())
    }

    /// Offset of the item that ends at `end`, or `None` at the front.
    #[inline]
    pub(crate) fn before(&self, end: usize) -> Option<usize> {
        if end <= self.first() {
            return None;
        }
        let bytes = self.bytes();
        let (mut length, mut shift, mut at) = (0usize, 0, end);
        loop {
            at -= 1;
            let byte = *bytes.get(at)?;
            length |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if byte & 0x80 == 0 || shift > 28 {
                break;
            }
        }
        at.checked_sub(length)
    }

    /// Offset of the item with this index, searching from the nearer end.
    pub(crate) fn seek(&self, number: usize) -> usize {
        if number <= self.len() / 2 {
            let (bytes, mut at) = (self.bytes(), self.first());
            for _ in 0..number {
                let Some(length) = bytes.get(at..).and_then(listpack::encoded_bytes) else { break };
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
    pub(crate) fn drop_front(&mut self, count: usize) {
        self.decompress();
        let at = self.seek(count);
        match &mut self.0 {
            Repr::Short { buffer, used, .. } => {
                buffer.copy_within(at..usize::from(*used), 0);
                *used -= at as u8;
            }
            _ => self.make_long().head = at,
        }
        self.set_len(self.len().saturating_sub(count));
        self.shrink_if_sparse();
    }

    /// Removes the last `count` items.
    pub(crate) fn drop_back(&mut self, count: usize) {
        self.decompress();
        let keep = self.len().saturating_sub(count);
        let at = self.seek(keep);
        match &mut self.0 {
            Repr::Short { used, .. } => *used = at as u8,
            _ => self.make_long().bytes.truncate(at),
        }
        self.set_len(keep);
        self.shrink_if_sparse();
    }

    /// Shrinks a long node if most of its allocation is unused.
    #[inline]
    fn shrink_if_sparse(&mut self) {
        if matches!(self.0, Repr::Long { .. }) && self.used_bytes() < self.capacity() / 4 {
            self.shrink();
        }
    }

    /// Releases all spare capacity.
    pub(crate) fn shrink(&mut self) {
        if self.capacity() > self.used_bytes() {
            *self = Node::from_items(&self.bytes()[self.first()..], self.len());
        }
    }

    /// Puts an item before the one at `at`.
    pub(crate) fn insert(&mut self, at: usize, item: &Item<'_>) {
        item.write(self.splice(at..at, item.bytes()));
        self.set_len(self.len() + 1);
    }

    /// Replaces the item at `at`.
    pub(crate) fn set(&mut self, at: usize, item: &Item<'_>) {
        let next = self.get(at).map_or(at, |(_, next)| next);
        item.write(self.splice(at..next, item.bytes()));
    }

    /// The upper half of the items as a node of its own.
    pub(crate) fn split(&mut self) -> Node {
        let keep = self.len() / 2;
        let (lower, upper) = self.bytes().split_at(self.seek(keep));
        let upper = Node::from_items(upper, self.len() - keep);
        *self = Node::from_items(&lower[self.first()..], keep);
        upper
    }

    /// Index of the first item equal to `wanted`, which must be in canonical form.
    pub(super) fn position(&self, wanted: Element<'_>) -> Option<usize> {
        let plain = self.plain();
        let mut rest = plain.bytes().get(plain.first()..)?;
        for number in 0..self.len() {
            let (item, length) = listpack::decode(rest)?;
            if item == wanted {
                return Some(number);
            }
            rest = rest.get(length + listpack::back_length_bytes(length)..)?;
        }
        None
    }

    /// Removes the first or last `limit` items equal to `item` and returns the number removed.
    pub(crate) fn remove_equal(&mut self, item: &Item<'_>, limit: usize, from_back: bool) -> usize {
        let mut found: Vec<(usize, usize)> = Vec::new();
        let plain = self.plain();
        let (bytes, mut at) = (plain.bytes(), plain.first());
        while let Some(length) = bytes.get(at..).and_then(listpack::encoded_bytes) {
            let next = at + length + listpack::back_length_bytes(length);
            if item.is_at(&bytes[at..]) {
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
        let mut from = plain.first();
        for &(at, next) in &gone {
            kept.extend_from_slice(&bytes[from..at]);
            from = next;
        }
        kept.extend_from_slice(&bytes[from..]);
        let count = self.len() - gone.len();
        let is_short = kept.len() <= SHORT_BYTES_MAX;
        *self = if is_short { Node::from_items(&kept, count) } else { Node::long(kept, count) };
        gone.len()
    }
}

impl Defrag for Node {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::Short { buffer, .. } => buffer.defrag(cycle),
            Repr::Long { buffer, .. } => buffer.defrag(cycle),
            Repr::Compressed { buffer, .. } => buffer.defrag(cycle),
        }
    }
}

impl Defrag for LongBuffer {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if let Some(bytes) = self.bytes.unshared_mut() {
            cycle.vec(bytes);
        }
    }
}

const _: () = assert!(size_of::<Node>() == 13);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    fn texts<'a>(items: impl Iterator<Item = Element<'a>>) -> Vec<Vec<u8>> {
        items.map(|item| item.bytes(&mut itoa::Buffer::new()).to_vec()).collect()
    }

    /// Keeps the node near the limit of the short representation, so that it converts in both directions.
    #[test]
    fn matches_vec_model_across_representations() {
        let (mut rng, retained) = (Rng::with_seed(2), Retained::default());
        let (mut node, mut model) = (Node::default(), Vec::<Vec<u8>>::new());
        let (mut shared, mut conversions) = (None, 0);
        for _ in 0..20_000 {
            let len = if rng.u8(..20) == 0 { rng.usize(200..260) } else { rng.usize(..30) };
            let text = vec![b"7x"[rng.usize(..2)]; len];
            let (item, index, was_short) = (Item::new(&text), rng.usize(..=model.len()), node.stays_short(0));
            match rng.u8(..20) {
                0..5 => {
                    node.push_back(&item);
                    model.push(text.clone());
                }
                5..10 => {
                    node.push_front(&item);
                    model.insert(0, text.clone());
                }
                10..13 => {
                    node.insert(node.seek(index), &item);
                    model.insert(index, text.clone());
                }
                13 | 14 if index < model.len() => {
                    node.set(node.seek(index), &item);
                    model[index] = text.clone();
                }
                15 => {
                    node.drop_front(index);
                    model.drain(..index);
                }
                16 => {
                    node.drop_back(index);
                    model.truncate(model.len() - index);
                }
                17 => assert_eq!(texts(node.split().items(0)), model.split_off(model.len() / 2)),
                18 => {
                    let before = model.len();
                    model.retain(|other| *other != text);
                    assert_eq!(node.remove_equal(&item, usize::MAX, false), before - model.len());
                }
                _ => shared = Some((node.share(&retained), model.clone())),
            }
            conversions += usize::from(was_short != node.stays_short(0));
            assert_eq!((node.len(), &texts(node.items(node.first()))), (model.len(), &model));
            assert!(shared.as_ref().is_none_or(|(view, then)| texts(decode_items(&view.plain())) == *then));
        }
        assert!(conversions > 1000, "{conversions}");
    }

    #[test]
    fn a_short_queue_keeps_its_allocation() {
        let item = Item::new(b"fourteen bytes");
        let mut node = Node::default();
        for _ in 0..100 {
            (0..5).for_each(|_| node.push_back(&item));
            assert_eq!(node.heap_bytes(), node.used_bytes());
            node.drop_front(5);
        }
    }
}
