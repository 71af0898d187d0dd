//! The replication stream that has arrived but cannot be applied yet: during a full sync, and until the replica has
//! caught up. All but a few MB go to temporary files, which take at most half of the free disk space.

use super::wire::READ_BYTES;
use crate::server::io::net::temp_file::TempFile;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::path::PathBuf;

/// Most syncs need no more than this, and so no file.
const MEMORY_BYTES: usize = 4 << 20;
/// The memory limit while the disk takes nothing, unless `replica-full-sync-buffer-limit` is set.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Disk space is returned one file at a time.
const FILE_BYTES: u64 = 256 << 20;

enum Segment {
    Memory(Vec<u8>),
    File(TempFile),
}

#[derive(Default)]
pub(super) struct StreamBuffer {
    dir: Option<PathBuf>,
    /// 0 means no limit of its own.
    limit: u64,
    segments: VecDeque<Segment>,
    /// The newest bytes, until they fill a block. The counts below exclude them.
    tail: Vec<u8>,
    bytes: u64,
    memory_bytes: usize,
}

impl StreamBuffer {
    pub(super) fn new(dir: Option<PathBuf>, limit: u64) -> Self {
        StreamBuffer { dir, limit, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0 && self.tail.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        if self.limit == 0 { self.memory_bytes >= MEMORY_BYTES_MAX } else { self.bytes >= self.limit }
    }

    /// The block to which new bytes are appended. It has spare capacity.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        if self.tail.len() >= READ_BYTES {
            self.bytes += self.tail.len() as u64;
            let is_on_disk = matches!(self.segments.back(), Some(Segment::File(_)));
            if (is_on_disk || self.memory_bytes >= MEMORY_BYTES) && self.write_tail().is_ok() {
                self.tail.clear();
            } else {
                self.memory_bytes += self.tail.len();
                self.segments.push_back(Segment::Memory(std::mem::take(&mut self.tail)));
            }
        }
        self.tail.reserve_exact(READ_BYTES - self.tail.len());
        &mut self.tail
    }

    fn write_tail(&mut self) -> io::Result<()> {
        if let Some(Segment::File(file)) = self.segments.back_mut()
            && file.written() < FILE_BYTES
        {
            return file.append(&self.tail, self.bytes);
        }
        let mut file = TempFile::create(self.dir.as_ref().ok_or(io::ErrorKind::NotFound)?)?;
        file.append(&self.tail, self.bytes)?;
        self.segments.push_back(Segment::File(file));
        Ok(())
    }

    /// Moves the oldest block to `out`, and returns its length.
    pub(super) fn pop(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        while let Some(segment) = self.segments.front_mut() {
            let count = match segment {
                Segment::File(file) => file.take(READ_BYTES as u64).read_to_end(out)?,
                Segment::Memory(block) => {
                    self.memory_bytes -= block.len();
                    move_all(block, out)
                }
            };
            if count > 0 {
                self.bytes -= count as u64;
                return Ok(count);
            }
            self.segments.pop_front();
        }
        Ok(move_all(&mut self.tail, out))
    }
}

fn move_all(from: &mut Vec<u8>, to: &mut Vec<u8>) -> usize {
    let count = from.len();
    to.append(from);
    count
}
