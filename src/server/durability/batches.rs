//! The batches of a synchronous master that are not committed yet. They commit in order.

use super::latency::CommitLatency;
use super::written_keys::WrittenKeys;
use crate::base::model::Offset;
use crate::base::session::open_batch::BatchNumber;
use crate::base::stdx::time::Instant;
use std::collections::VecDeque;

/// Capacity, in batches, that an empty queue retains.
const QUEUE_KEPT: usize = 1024;

/// A place in both the replication stream and the AOF.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) offset: Offset,
    pub(super) logged: u64,
}

/// A batch with writes or confirmed reads, and the batches without them that followed it.
#[derive(Debug)]
struct Pending {
    last_number: BatchNumber,
    end: Position,
    closed_at: Instant,
    held_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Batches {
    pending: VecDeque<Pending>,
    open_number: BatchNumber,
    committed: BatchNumber,
    /// The newest batch with a write.
    last_write: BatchNumber,
    /// The newest batch with a write that names no keys, such as FLUSHALL.
    last_keyless_write: BatchNumber,
    keys: WrittenKeys,
    /// The offset that must be acknowledged for the reads of the open batch.
    required_offset: Option<Offset>,
    /// Held bytes of the open batch, and of all pending ones.
    open_bytes: usize,
    pending_bytes: usize,
    /// The replication offset of the newest committed write.
    committed_offset: Offset,
    latency: CommitLatency,
}

impl Batches {
    pub(super) fn new(seed: u64) -> Self {
        Batches {
            pending: VecDeque::new(),
            open_number: 1,
            committed: 0,
            last_write: 0,
            last_keyless_write: 0,
            keys: WrittenKeys::new(seed),
            required_offset: None,
            open_bytes: 0,
            pending_bytes: 0,
            committed_offset: 0,
            latency: CommitLatency::default(),
        }
    }

    pub(super) fn open_number(&self) -> BatchNumber {
        self.open_number
    }

    pub(super) fn committed(&self) -> BatchNumber {
        self.committed
    }

    pub(super) fn committed_offset(&self) -> Offset {
        self.committed_offset
    }

    pub(super) fn latency(&self) -> &CommitLatency {
        &self.latency
    }

    /// Whether every closed batch is committed.
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the open batch has a write or held output.
    pub(super) fn is_used(&self) -> bool {
        self.last_write == self.open_number || self.open_bytes > 0 || self.required_offset.is_some()
    }

    /// Makes the open batch wait for `offset`, even if it has no write.
    pub(super) fn require_offset(&mut self, offset: Offset) {
        self.required_offset = self.required_offset.max(Some(offset));
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.pending_bytes + self.open_bytes
    }

    pub(super) fn count_held_bytes(&mut self, bytes: usize) {
        self.open_bytes += bytes;
    }

    /// Adds a write to the open batch. Without keys, it counts as a write to every key.
    pub(super) fn note_write<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.last_write = self.open_number;
        let mut has_keys = false;
        for key in keys {
            has_keys = true;
            self.keys.insert(key, self.open_number, self.committed);
        }
        if !has_keys {
            self.last_keyless_write = self.open_number;
        }
    }

    /// The batch that a read of any data must wait for.
    pub(super) fn last_write(&self) -> BatchNumber {
        self.last_write
    }

    /// The batch that a read of these keys must wait for. It may be committed already.
    #[inline]
    pub(super) fn last_write_to<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> BatchNumber {
        if self.last_write <= self.committed {
            return 0;
        }
        keys.map(|key| self.keys.last_write(key)).fold(self.last_keyless_write, u64::max)
    }

    /// Closes the open batch, whose writes end at `end`, and opens the next one.
    pub(super) fn close(&mut self, now: Instant, end: Position) {
        let (last_number, held_bytes) = (self.open_number, std::mem::take(&mut self.open_bytes));
        self.open_number += 1;
        let required_offset = self.required_offset.take();
        if self.last_write == last_number || required_offset.is_some() {
            let end = Position { offset: end.offset.max(required_offset.unwrap_or(0)), ..end };
            self.pending.push_back(Pending { last_number, end, closed_at: now, held_bytes });
        } else if let Some(previous) = self.pending.back_mut() {
            previous.last_number = last_number;
            previous.held_bytes += held_bytes;
        } else {
            self.committed = last_number;
            return;
        }
        self.pending_bytes += held_bytes;
    }

    /// Commits the batches that end at or before `reached`. Returns whether there were any.
    pub(super) fn commit_up_to(&mut self, now: Instant, reached: Position) -> bool {
        let before = self.committed;
        let is_reached =
            |batch: &mut Pending| batch.end.offset <= reached.offset && batch.end.logged <= reached.logged;
        while let Some(batch) = self.pending.pop_front_if(is_reached) {
            (self.committed, self.committed_offset) = (batch.last_number, batch.end.offset);
            self.pending_bytes -= batch.held_bytes;
            self.latency.record(now.since(batch.closed_at));
        }
        let has_advanced = self.committed != before;
        if has_advanced && self.last_write <= self.committed {
            self.release_memory();
        }
        has_advanced
    }

    /// Ends the wait for every batch, including the open one.
    pub(super) fn commit_all(&mut self) {
        self.committed = self.open_number;
        self.open_number += 1;
        self.pending.clear();
        self.required_offset = None;
        (self.open_bytes, self.pending_bytes) = (0, 0);
        self.release_memory();
    }

    fn release_memory(&mut self) {
        self.keys.clear();
        self.pending.shrink_to(QUEUE_KEPT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys<'a>(names: &'a [&'a str]) -> impl Iterator<Item = &'a [u8]> {
        names.iter().map(|name| name.as_bytes())
    }

    fn at(offset: Offset, logged: u64) -> Position {
        Position { offset, logged }
    }

    #[test]
    fn a_batch_needs_both_positions_and_commits_the_empty_batches_after_it() {
        let (mut batches, now) = (Batches::new(1), Instant::ZERO);
        batches.close(now, at(0, 0));
        assert_eq!(batches.committed(), 1, "nothing to wait for");
        batches.note_write(keys(&["a"]));
        batches.count_held_bytes(5);
        batches.close(now, at(10, 7));
        batches.count_held_bytes(3);
        batches.close(now, at(99, 99));
        batches.note_write(keys(&["b"]));
        batches.close(now, at(20, 14));
        assert_eq!(batches.held_bytes(), 8);
        assert!(!batches.commit_up_to(now, at(9, 99)) && !batches.commit_up_to(now, at(99, 6)));
        assert!(batches.commit_up_to(now, at(19, 99)));
        assert_eq!((batches.committed(), batches.committed_offset(), batches.held_bytes()), (3, 10, 0));
    }

    #[test]
    fn a_read_depends_on_its_keys_and_on_keyless_writes() {
        let (mut batches, now) = (Batches::new(1), Instant::ZERO);
        for (written, offset) in [(&["a"][..], 10), (&[], 20), (&["b", "c"], 30)] {
            assert_eq!(batches.last_write_to(keys(&["other"])), if offset == 30 { 2 } else { 0 });
            batches.note_write(keys(written));
            batches.close(now, at(offset, 0));
        }
        assert_eq!([&["a"][..], &["a", "c"], &[]].map(|read| batches.last_write_to(keys(read))), [2, 3, 2]);
        batches.commit_up_to(now, at(30, 0));
        assert_eq!(batches.last_write_to(keys(&["c"])), 0);
    }
}
