//! A queue of snapshot chunks in a temporary file, for output that the replicas cannot take yet.
//!
//! A chunk stays in memory until the file has it. So a disk that is full or hangs costs memory, and a write error
//! does not end the sync.

use super::rdb_transfer::MARK_BYTES;
use bytes::Bytes;
use std::collections::VecDeque;

/// Snapshot output waits while this much is on its way to the file.
const WRITING_BYTES_MAX: usize = 2 << 20;
const READ_AHEAD_CHUNKS: usize = 8;

/// Identifies a snapshot, so that late results do not reach the next one.
pub(crate) type SnapshotId = [u8; MARK_BYTES];

/// Work for the I/O layer, which does it in order.
#[derive(Debug)]
pub enum Job {
    /// Appends to the file. Offset 0 starts a new one.
    Write {
        id: SnapshotId,
        offset: u64,
        bytes: Bytes,
    },
    Read {
        id: SnapshotId,
        offset: u64,
        len: usize,
    },
    Remove,
}

#[derive(Debug)]
pub enum Event {
    Written { offset: u64, len: usize },
    Read { offset: u64, bytes: Vec<u8> },
    WriteFailed(String),
    ReadFailed(String),
}

#[derive(Debug)]
enum Place {
    Memory(Bytes),
    File,
    Reading,
}

#[derive(Debug)]
struct Chunk {
    offset: u64,
    len: usize,
    place: Place,
}

#[derive(Debug, Default)]
pub(super) struct Spill {
    chunks: VecDeque<Chunk>,
    end: u64,
    /// The offset up to which writes have been requested, and up to which they are complete.
    requested: u64,
    written: u64,
    memory_bytes: usize,
    has_failed: bool,
}

impl Spill {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn has_file(&self) -> bool {
        self.requested > 0
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether further chunks would soon leave memory.
    pub(super) fn has_room(&self) -> bool {
        !self.has_failed && self.requested - self.written < WRITING_BYTES_MAX as u64
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn push(&mut self, bytes: Bytes) {
        let len = bytes.len();
        self.chunks.push_back(Chunk { offset: self.end, len, place: Place::Memory(bytes) });
        self.end += len as u64;
        self.memory_bytes += len;
    }

    /// The next chunk, if it is in memory.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let Place::Memory(bytes) = &self.chunks.front()?.place else { return None };
        let bytes = bytes.clone();
        self.chunks.pop_front();
        self.memory_bytes -= bytes.len();
        Some(bytes)
    }

    /// Call it between `push` and `pop`, so that the file has no gaps.
    pub(super) fn request_jobs(&mut self, id: SnapshotId, mut run: impl FnMut(Job)) {
        let first_new = self.chunks.partition_point(|chunk| chunk.offset < self.requested);
        for chunk in self.chunks.range(first_new..).take_while(|_| !self.has_failed) {
            if let Place::Memory(bytes) = &chunk.place {
                run(Job::Write { id, offset: chunk.offset, bytes: bytes.clone() });
            }
        }
        self.requested = self.end;
        for chunk in
            self.chunks.iter_mut().take(READ_AHEAD_CHUNKS).filter(|chunk| matches!(chunk.place, Place::File))
        {
            chunk.place = Place::Reading;
            run(Job::Read { id, offset: chunk.offset, len: chunk.len });
        }
    }

    pub(super) fn on_written(&mut self, offset: u64, len: usize) {
        self.written = offset + len as u64;
        if let Ok(index @ READ_AHEAD_CHUNKS..) =
            self.chunks.binary_search_by_key(&offset, |chunk| chunk.offset)
        {
            self.chunks[index].place = Place::File;
            self.memory_bytes -= len;
        }
    }

    pub(super) fn on_read(&mut self, offset: u64, bytes: Bytes) {
        if let Ok(index) = self.chunks.binary_search_by_key(&offset, |chunk| chunk.offset) {
            self.memory_bytes += bytes.len();
            self.chunks[index].place = Place::Memory(bytes);
        }
    }

    /// Returns whether this is the first failure.
    pub(super) fn on_write_failed(&mut self) -> bool {
        !std::mem::replace(&mut self.has_failed, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn chunks_keep_their_order_with_a_slow_or_full_disk() {
        for seed in 0..200 {
            let (mut rng, mut spill) = (Rng::with_seed(seed), Spill::default());
            let disk_bytes = rng.usize(..20_000);
            let (mut file, mut jobs, mut pushed, mut popped) =
                (Vec::new(), VecDeque::new(), Vec::new(), Vec::new());
            for step in 0..3000 {
                if step < 400 && rng.bool() {
                    let bytes: Vec<u8> = (0..rng.usize(1..100)).map(|_| rng.u8(..)).collect();
                    pushed.extend_from_slice(&bytes);
                    spill.push(bytes.into());
                }
                spill.request_jobs([0; MARK_BYTES], |job| jobs.push_back(job));
                match jobs.pop_front_if(|_| rng.u8(..4) > 0) {
                    Some(Job::Write { .. }) if file.len() > disk_bytes => _ = spill.on_write_failed(),
                    Some(Job::Write { offset, bytes, .. }) => {
                        assert_eq!(offset, file.len() as u64);
                        file.extend_from_slice(&bytes);
                        spill.on_written(offset, bytes.len());
                    }
                    Some(Job::Read { offset, len, .. }) => {
                        spill.on_read(offset, Bytes::copy_from_slice(&file[offset as usize..][..len]))
                    }
                    _ => {}
                }
                if jobs.is_empty() && !spill.has_failed() {
                    assert!(spill.memory_bytes() <= READ_AHEAD_CHUNKS * 100);
                }
                if rng.u8(..5) == 0 {
                    popped.extend(spill.pop().unwrap_or_default());
                }
            }
            assert!(popped == pushed && spill.memory_bytes() == 0, "seed {seed}");
        }
    }
}
