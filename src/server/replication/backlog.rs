//! The replication backlog: the most recent blocks of the stream, kept for partial resynchronization. Commands are
//! encoded directly into them, and the queues of all replicas share them.

use crate::base::model::Offset;
use crate::base::stdx::block::{Block, BlockSlice};
use crate::base::stdx::buffer::{BufferCounter, BufferKind};
use std::collections::VecDeque;

pub(crate) const BLOCK_BYTES: usize = 64 << 10;
/// The list of blocks is not shrunk below this capacity.
const ENTRIES_KEPT: usize = 64;

#[derive(Debug)]
pub(crate) struct Backlog {
    /// The blocks before `open`, oldest first. Each is completely filled.
    full: VecDeque<Block>,
    open: Block,
    /// The replication offset just before the first byte of `open`.
    open_start: Offset,
    /// Bytes up to this offset are not served, whatever the size.
    floor: Offset,
    bytes_max: usize,
    buffers: BufferCounter,
}

impl Backlog {
    pub(crate) fn starting_at(end: Offset, bytes_max: usize, buffers: BufferCounter) -> Self {
        Backlog {
            full: VecDeque::new(),
            open: Block::new(&buffers, BufferKind::Stream, BLOCK_BYTES),
            open_start: end,
            floor: end,
            bytes_max: bytes_max.max(1),
            buffers,
        }
    }

    /// Appends without freeing older blocks, which [`Backlog::trim`] does.
    #[inline(always)]
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        if !self.open.try_append(bytes) {
            self.write_across_blocks(bytes);
        }
    }

    #[cold]
    fn write_across_blocks(&mut self, mut bytes: &[u8]) {
        while !self.open.try_append(bytes) {
            let (fitting, rest) = bytes.split_at(self.open.room());
            self.open.try_append(fitting);
            bytes = rest;
            let next = Block::new(&self.buffers, BufferKind::Stream, BLOCK_BYTES);
            self.full.push_back(std::mem::replace(&mut self.open, next));
            self.open_start += BLOCK_BYTES as u64;
        }
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.floor = self.start();
        self.bytes_max = bytes_max.max(1);
    }

    /// Stops serving the bytes up to `offset`.
    pub(super) fn raise_floor(&mut self, offset: Offset) {
        self.floor = self.floor.max(offset.min(self.end()));
    }

    /// Drops the blocks that have left the backlog, except those with bytes after the offset `sent`.
    pub(crate) fn trim(&mut self, sent: Offset) {
        let surplus = self.full.len().saturating_sub(self.full_blocks_after(self.start().min(sent)));
        if surplus > 0 {
            self.full.drain(..surplus);
            if self.full.capacity() > 4 * self.full.len() {
                self.full.shrink_to(ENTRIES_KEPT.max(2 * self.full.len()));
            }
        }
    }

    fn full_blocks_after(&self, offset: Offset) -> usize {
        self.open_start.saturating_sub(offset).div_ceil(BLOCK_BYTES as u64) as usize
    }

    /// Whether a replica at `offset` can get all later bytes.
    pub(crate) fn covers(&self, offset: Offset) -> bool {
        (self.start()..=self.end()).contains(&offset)
    }

    /// The bytes after `offset`, which must be covered or not yet trimmed.
    pub(crate) fn slices_after(&self, offset: Offset) -> impl Iterator<Item = BlockSlice> {
        let count = self.full_blocks_after(offset).min(self.full.len());
        let mut skipped = offset.saturating_sub(self.open_start - (count * BLOCK_BYTES) as u64) as usize;
        let blocks = self.full.range(self.full.len() - count..).chain([&self.open]);
        blocks
            .map(move |block| block.slice_from(std::mem::take(&mut skipped)))
            .filter(|slice| !slice.is_empty())
    }

    /// A contiguous copy of the bytes after `offset`, if it is covered. Replicas get slices instead.
    pub(crate) fn copy_after(&self, offset: Offset) -> Option<Vec<u8>> {
        self.covers(offset).then(|| {
            let mut bytes = Vec::with_capacity((self.end() - offset) as usize);
            self.slices_after(offset).for_each(|slice| bytes.extend_from_slice(&slice));
            bytes
        })
    }

    /// The replication offset just before the first byte held.
    pub(super) fn start(&self) -> Offset {
        self.end().saturating_sub(self.bytes_max as u64).max(self.floor)
    }

    /// Replication offset of the last byte held.
    #[inline]
    pub(crate) fn end(&self) -> Offset {
        self.open_start + self.open.len() as u64
    }

    pub(crate) fn len(&self) -> usize {
        (self.end() - self.start()) as usize
    }

    /// Offset of the first byte held, counted from 1 as in INFO.
    pub(crate) fn first_byte_offset(&self) -> Offset {
        self.start() + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(backlog: &mut Backlog, bytes: &[u8]) {
        backlog.write(bytes);
        backlog.trim(backlog.end());
    }

    #[test]
    fn serves_only_offsets_in_range() {
        let mut backlog = Backlog::starting_at(100, 8, BufferCounter::default());
        assert_eq!(backlog.copy_after(100), Some(vec![]));
        assert_eq!(backlog.copy_after(99), None);
        append(&mut backlog, b"0123456");
        assert_eq!(backlog.copy_after(100).as_deref(), Some(&b"0123456"[..]));
        append(&mut backlog, b"789");
        assert_eq!(backlog.copy_after(100), None);
        assert_eq!(backlog.copy_after(102).as_deref(), Some(&b"23456789"[..]));
        assert_eq!(backlog.copy_after(111), None);
        assert_eq!((backlog.first_byte_offset(), backlog.len()), (103, 8));
    }

    /// Regression test: a single growing buffer would use up to 262 MB for a 105 MB backlog.
    #[test]
    fn memory_is_bounded_and_content_matches_stream_tail() {
        let size = 5 * BLOCK_BYTES / 2;
        let mut backlog = Backlog::starting_at(0, size, BufferCounter::default());
        let mut all = Vec::new();
        for number in 1..60_usize {
            let piece: Vec<u8> = (0..number * 997).map(|at| (at * 31 + number) as u8).collect();
            append(&mut backlog, &piece);
            all.extend(piece);
            assert!(backlog.buffers.bytes() <= size + 2 * BLOCK_BYTES);
            let held = all.len().min(size);
            assert_eq!(backlog.len(), held);
            for missing in [0, 1, held / 3, held] {
                let tail = &all[all.len() - missing..];
                assert!(
                    backlog.copy_after((all.len() - missing) as u64).as_deref() == Some(tail),
                    "{number} {missing}"
                );
            }
            assert!(all.len() <= size || !backlog.covers((all.len() - held - 1) as u64));
        }
        backlog.set_bytes_max(BLOCK_BYTES / 2);
        backlog.trim(backlog.end());
        assert!(backlog.full.len() <= 1);
        let tail = &all[all.len() - BLOCK_BYTES / 2..];
        assert!(backlog.copy_after((all.len() - BLOCK_BYTES / 2) as u64).as_deref() == Some(tail));
        backlog.set_bytes_max(size);
        assert_eq!(backlog.len(), BLOCK_BYTES / 2, "trimmed bytes do not return");
    }

    #[test]
    fn one_append_may_be_larger_than_the_backlog() {
        let mut backlog = Backlog::starting_at(0, 4, BufferCounter::default());
        append(&mut backlog, b"0123456789");
        assert_eq!(backlog.copy_after(6).as_deref(), Some(&b"6789"[..]));
        assert_eq!(backlog.copy_after(5), None);
        backlog.set_bytes_max(2);
        assert_eq!(backlog.copy_after(8).as_deref(), Some(&b"89"[..]));
        assert_eq!(backlog.copy_after(7), None);
    }
}
