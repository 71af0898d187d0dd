//! The RDB snapshot of a running full sync, as chunks shared by all replicas that asked before it started.
//!
//! The snapshot is normally produced as fast as the slowest replica reads it. Output beyond a small window goes to a
//! temporary file. A replica that stops reading is disconnected after `repl-timeout`.

use super::replica::{OutputLimit, Phase, Replica};
use super::spill::{Job, SnapshotId, Spill};
use crate::base::model::Offset;
use crate::base::stdx::buffer::{BufferCounter, BufferKind};
use bytes::Bytes;
use std::collections::VecDeque;

/// Bytes queued per connection. The rest stays in the shared chunks.
const OUTBOX_BYTES: usize = 512 * 1024;
pub(super) const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// How far the snapshot may run ahead of the slowest replica. A larger lead needs fresh memory, which delays
/// clients and speeds up no replica.
const AHEAD_BYTES: usize = 1024 * 1024;
/// Leaves room for one slice beyond `AHEAD_BYTES`, so that an ordinary sync needs no file.
const WINDOW_BYTES: usize = 5 * AHEAD_BYTES / 2;
/// If no temporary file can be written, this much is kept in memory for a replica that needs the length up front (no
/// `capa eof`).
const WHOLE_BYTES: usize = 256 * 1024 * 1024;
/// Length of the EOF mark that ends a snapshot of unannounced size.
pub(crate) const MARK_BYTES: usize = 40;

#[derive(Debug)]
pub(crate) struct SyncSnapshot {
    /// The replication offset of the snapshot.
    pub offset: Offset,
    mark: [u8; MARK_BYTES],
    buffers: BufferCounter,
    chunks: VecDeque<Bytes>,
    /// The output that follows `chunks`.
    spill: Spill,
    /// Number of the first chunk kept.
    first: u64,
    bytes: usize,
    /// Total bytes produced so far.
    produced_bytes: u64,
    complete: bool,
}

impl SyncSnapshot {
    pub(crate) fn new(offset: Offset, mark: [u8; MARK_BYTES], buffers: BufferCounter) -> Self {
        SyncSnapshot {
            offset,
            mark,
            buffers,
            chunks: VecDeque::new(),
            spill: Spill::default(),
            first: 0,
            bytes: 0,
            produced_bytes: 0,
            complete: false,
        }
    }

    /// Appends `bytes` in chunks, because concurrent writes can force out more at once than a connection may
    /// buffer.
    pub(crate) fn push(&mut self, bytes: Vec<u8>) {
        self.produced_bytes += bytes.len() as u64;
        let mut rest = self.buffers.buffer(BufferKind::Snapshot, bytes).freeze();
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            if self.spill.is_empty() && self.bytes < WINDOW_BYTES {
                self.bytes += chunk.len();
                self.chunks.push_back(chunk);
            } else {
                self.spill.push(chunk);
            }
        }
    }

    pub(super) fn id(&self) -> SnapshotId {
        self.mark
    }

    pub(super) fn spill(&self) -> &Spill {
        &self.spill
    }

    pub(super) fn spill_mut(&mut self) -> &mut Spill {
        &mut self.spill
    }

    pub(super) fn request_file_jobs(&mut self, run: impl FnMut(Job)) {
        self.spill.request_jobs(self.mark, run);
    }

    pub(crate) fn finish(&mut self) {
        self.complete = true;
    }

    pub(crate) fn produced_bytes(&self) -> u64 {
        self.produced_bytes
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.complete
    }

    /// Whether to produce more data: replicas are about to run out, or need the complete snapshot (`whole`).
    pub(crate) fn is_hungry(&self, whole: bool) -> bool {
        !self.complete
            && match whole {
                true => (self.spill.has_room() || self.spill.has_failed()) && !self.is_beyond_whole(),
                false => self.spill.is_empty() && self.bytes < AHEAD_BYTES,
            }
    }

    /// Whether the snapshot takes too much memory for a replica that needs the length up front.
    pub(crate) fn is_beyond_whole(&self) -> bool {
        self.bytes + self.spill.memory_bytes() >= WHOLE_BYTES
    }

    /// The header line that precedes the snapshot.
    pub(crate) fn head(&self, replica: &Replica) -> Option<Bytes> {
        if replica.takes_eof_mark {
            let mut head = b"$EOF:".to_vec();
            head.extend_from_slice(&self.mark);
            head.extend_from_slice(b"\r\n");
            Some(head.into())
        } else {
            // Older replicas and many tools need the length first.
            self.complete.then(|| format!("${}\r\n", self.produced_bytes).into())
        }
    }

    /// Queues as many chunks as fit on the replica's connection, and advances its phase once all are sent.
    pub(crate) fn serve(&self, replica: &mut Replica, limit: &OutputLimit) {
        let Phase::Rdb { mut next_chunk } = replica.phase else { return };
        if next_chunk == 0 {
            // Chunk 0 is the header. Data chunks are numbered from 1.
            let Some(head) = self.head(replica) else { return };
            replica.send_rdb(head, limit);
            next_chunk = 1;
        }
        while replica.outbox_bytes() < OUTBOX_BYTES && !replica.is_closed && !replica.is_snapshot_paused {
            let Some(index) = (next_chunk - 1).checked_sub(self.first) else {
                replica.close();
                return;
            };
            let Some(chunk) = self.chunks.get(index as usize) else { break };
            replica.send_rdb(chunk.clone(), limit);
            next_chunk += 1;
        }
        replica.phase = Phase::Rdb { next_chunk };
        if self.complete && self.spill.is_empty() && next_chunk > self.first + self.chunks.len() as u64 {
            if replica.takes_eof_mark {
                replica.send_rdb(Bytes::copy_from_slice(&self.mark), limit);
            }
            replica.has_rdb(limit);
        }
    }

    /// Drops chunks that every reader has, and refills the window.
    /// `slowest`: the lowest `next_chunk` of all readers.
    pub(crate) fn trim(&mut self, slowest: Option<u64>) {
        let upto = slowest.unwrap_or(0).saturating_sub(1);
        while self.first < upto {
            let Some(chunk) = self.chunks.pop_front() else { break };
            self.bytes -= chunk.len();
            self.first += 1;
        }
        while self.bytes < AHEAD_BYTES
            && let Some(chunk) = self.spill.pop()
        {
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Under write load, a single chunk could exceed the replica output limit, which would disconnect every
    /// replica and restart its sync.
    #[test]
    fn large_push_is_split_into_chunks() {
        let mut rdb = SyncSnapshot::new(0, [b'x'; MARK_BYTES], BufferCounter::default());
        rdb.push(vec![1; 3 * CHUNK_BYTES_MAX + 1]);
        rdb.push(Vec::new());
        let lengths: Vec<usize> = rdb.chunks.iter().map(Bytes::len).collect();
        assert_eq!(lengths, [CHUNK_BYTES_MAX, CHUNK_BYTES_MAX, CHUNK_BYTES_MAX, 1]);
        assert_eq!(rdb.bytes, 3 * CHUNK_BYTES_MAX + 1);
    }
}
