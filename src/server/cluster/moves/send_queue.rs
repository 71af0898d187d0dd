//! The source's side of the stream: unsent bytes, flow control, and the throttle for clients that write to the
//! moving slots faster than the target can follow.

use super::protocol::{CHUNK_BYTES, EVICTABLE_SCRIPT, WINDOW_BYTES};
use crate::base::resp::encode;
use crate::base::stdx::buffer::{Buffer, BufferCounter, BufferKind};
use bytes::Bytes;
use std::collections::VecDeque;

/// Forwarded writes may exceed the target's speed by this many bytes before writers are throttled.
const BURST_BYTES: i64 = 32 << 20;
/// Writers are not throttled while fewer bytes are buffered.
const THROTTLE_BYTES_MIN: usize = 256 * 1024;
/// The copy pauses above this queue length. It exceeds the throttle's level, so writers cannot starve the copy.
const COPY_QUEUE_BYTES_MAX: usize = 2 * THROTTLE_BYTES_MIN;
/// Clients can send new scripts faster than the target compiles them, and must expect their eviction anyway.
const FORWARDED_EVAL_BYTES_MAX: usize = 1 << 20;

/// A byte queue that never moves old bytes when it grows.
struct Blocks {
    full: VecDeque<Bytes>,
    tail: Buffer,
    len: usize,
}

impl Blocks {
    fn new(buffers: &BufferCounter) -> Self {
        Blocks { full: VecDeque::new(), tail: buffers.buffer(BufferKind::SlotMove, Vec::new()), len: 0 }
    }

    /// Leaves an empty queue.
    fn take(&mut self) -> Blocks {
        Blocks {
            full: std::mem::take(&mut self.full),
            tail: self.tail.take(),
            len: std::mem::take(&mut self.len),
        }
    }

    /// Returns the number of bytes that `write` appended.
    fn append_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        let before = self.tail.len();
        self.tail.edit(write);
        let added = self.tail.len() - before;
        self.len += added;
        if self.tail.len() >= CHUNK_BYTES {
            self.close_tail();
        }
        added
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.tail.edit(Vec::shrink_to_fit);
            self.full.push_back(self.tail.take().freeze());
        }
    }

    fn append(&mut self, mut other: Blocks) {
        if other.len > 0 {
            self.close_tail();
            self.full.append(&mut other.full);
            self.tail = other.tail;
            self.len += other.len;
        }
    }

    fn pop(&mut self, bytes_max: usize) -> Option<Bytes> {
        if self.full.is_empty() {
            self.close_tail();
        }
        let front = self.full.front_mut()?;
        let bytes =
            if front.len() > bytes_max { front.split_to(bytes_max) } else { self.full.pop_front()? };
        self.len -= bytes.len();
        Some(bytes)
    }
}

pub(super) struct SendQueue {
    ready: Blocks,
    /// Writes to the slot that is being copied. They must follow its keys.
    deferred: Blocks,
    sent: u64,
    consumed: u64,
    /// Forwarded bytes, less half of the consumed bytes. Throttled writers thus get half of the target's speed,
    /// so the backlog shrinks, and they wait often and briefly instead of once for the whole backlog.
    excess_bytes: i64,
    forwarded_eval_bytes: usize,
}

impl SendQueue {
    pub(super) fn new(buffers: &BufferCounter) -> Self {
        SendQueue {
            ready: Blocks::new(buffers),
            deferred: Blocks::new(buffers),
            sent: 0,
            consumed: 0,
            excess_bytes: 0,
            forwarded_eval_bytes: 0,
        }
    }

    pub(super) fn push_bytes(&mut self, bytes: &[u8]) {
        self.ready.append_with(|tail| tail.extend_from_slice(bytes));
    }

    /// Returns the encoded size.
    pub(super) fn push_command(&mut self, argv: &[impl AsRef<[u8]>]) -> usize {
        self.ready.append_with(|tail| encode::command(tail, argv))
    }

    /// Returns the encoded size.
    pub(super) fn push_script(&mut self, text: &[u8], is_evictable: bool) -> usize {
        let texts = is_evictable.then_some(EVICTABLE_SCRIPT).into_iter().chain([text]);
        texts.map(|text| self.push_command(&[&b"SCRIPT"[..], b"LOAD", text])).sum()
    }

    /// Queues a script that was cached during the move.
    pub(super) fn forward_script(&mut self, text: &[u8], is_evictable: bool) {
        if !is_evictable {
            self.push_script(text, false);
        } else if self.forwarded_eval_bytes < FORWARDED_EVAL_BYTES_MAX {
            self.forwarded_eval_bytes += self.push_script(text, true);
        }
    }

    /// Queues a client's write. A deferred one waits for `release_deferred`.
    pub(super) fn push_write(&mut self, argv: &[&[u8]], is_deferred: bool) {
        if self.buffered_bytes() <= THROTTLE_BYTES_MIN {
            self.excess_bytes = self.excess_bytes.min(BURST_BYTES);
        }
        let blocks = if is_deferred { &mut self.deferred } else { &mut self.ready };
        self.excess_bytes += blocks.append_with(|tail| encode::command(tail, argv)) as i64;
    }

    pub(super) fn charge_to_writers(&mut self, bytes: usize) {
        self.excess_bytes += bytes as i64;
    }

    pub(super) fn release_deferred(&mut self) {
        self.ready.append(self.deferred.take());
    }

    /// The next chunk, if the window has room for it.
    pub(super) fn pop_chunk(&mut self) -> Option<Bytes> {
        let chunk = self.has_window().then(|| self.ready.pop(CHUNK_BYTES))??;
        self.sent += chunk.len() as u64;
        Some(chunk)
    }

    fn has_window(&self) -> bool {
        self.sent - self.consumed <= (WINDOW_BYTES - CHUNK_BYTES) as u64
    }

    /// Records the target's progress. Returns false if the position is impossible.
    pub(super) fn acknowledge(&mut self, consumed: u64) -> bool {
        if !(self.consumed..=self.sent).contains(&consumed) {
            return false;
        }
        self.excess_bytes = (self.excess_bytes - (consumed - self.consumed).div_ceil(2) as i64).max(0);
        self.consumed = consumed;
        true
    }

    pub(super) fn has_full_chunk_to_send(&self) -> bool {
        self.ready.len >= CHUNK_BYTES && self.has_window()
    }

    pub(super) fn has_room_for_copy(&self) -> bool {
        self.ready.len < COPY_QUEUE_BYTES_MAX
    }

    pub(super) fn must_throttle(&self) -> bool {
        self.excess_bytes > BURST_BYTES && self.buffered_bytes() > THROTTLE_BYTES_MIN
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.ready.len + self.deferred.len
    }

    /// The stream position after the last queued byte, without deferred writes.
    pub(super) fn end(&self) -> u64 {
        self.sent + self.ready.len as u64
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Frees the buffers of an attempt that has ended.
    pub(super) fn discard(&mut self) {
        drop((self.ready.take(), self.deferred.take()));
        (self.consumed, self.excess_bytes, self.forwarded_eval_bytes) = (self.sent, 0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(queue: &mut SendQueue) -> Vec<u8> {
        std::iter::from_fn(|| queue.pop_chunk()).flatten().collect()
    }

    #[test]
    fn deferred_writes_follow_the_keys_of_their_slot() {
        let mut queue = SendQueue::new(&BufferCounter::default());
        queue.push_write(&[b"B"], true);
        queue.push_write(&[b"A"], false);
        queue.push_bytes(b"keys");
        queue.release_deferred();
        queue.push_bytes(b"more");
        assert_eq!(drain(&mut queue), b"*1\r\n$1\r\nA\r\nkeys*1\r\n$1\r\nB\r\nmore");
    }

    #[test]
    fn window_limits_unconsumed_bytes() {
        let mut queue = SendQueue::new(&BufferCounter::default());
        queue.push_bytes(&vec![0; WINDOW_BYTES + 5]);
        assert_eq!(drain(&mut queue).len(), WINDOW_BYTES);
        assert!(!queue.acknowledge(WINDOW_BYTES as u64 + 1));
        assert!(queue.acknowledge(CHUNK_BYTES as u64));
        assert_eq!(drain(&mut queue).len(), 5);
        assert!(!queue.acknowledge(0));
    }

    #[test]
    fn throttle_shrinks_the_backlog_of_a_writer_that_never_stops() {
        let (mut queue, value) = (SendQueue::new(&BufferCounter::default()), vec![0; 10_000]);
        let mut peak = 0;
        for _ in 0..100 {
            while !queue.must_throttle() {
                queue.push_write(&[&value], false);
            }
            peak = peak.max(queue.buffered_bytes());
            while queue.pop_chunk().is_some() {}
            assert!(queue.acknowledge(queue.sent()));
        }
        assert!(peak < BURST_BYTES as usize + 2 * value.len());
        assert!(queue.buffered_bytes() < WINDOW_BYTES);
    }

    #[test]
    fn forwarded_eval_scripts_are_bounded_and_loaded_scripts_still_follow() {
        let mut queue = SendQueue::new(&BufferCounter::default());
        (0..5000).for_each(|_| queue.forward_script(&[b' '; 1000], true));
        let bytes = queue.buffered_bytes();
        assert!(bytes.abs_diff(FORWARDED_EVAL_BYTES_MAX) < 2000);
        queue.forward_script(b"return 1", false);
        assert!(queue.buffered_bytes() > bytes);
    }
}
