//! The replication backlog: the most recent bytes of the stream, kept for partial resynchronization. Blocks
//! are allocated on demand, so growth neither copies data nor leaves outgrown buffers behind.

use crate::base::model::Offset;
use std::collections::VecDeque;

const BLOCK_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub struct Backlog {
    /// All but the last are full.
    blocks: VecDeque<Vec<u8>>,
    /// Bytes at the front of the first block that were already evicted.
    evicted_prefix: usize,
    len: usize,
    bytes_max: usize,
    /// Replication offset of the last byte held.
    end: Offset,
}

impl Backlog {
    pub fn new(bytes_max: usize, end: Offset) -> Self {
        Backlog { blocks: VecDeque::new(), evicted_prefix: 0, len: 0, bytes_max: bytes_max.max(1), end }
    }

    pub fn append(&mut self, bytes: &[u8]) {
        self.end += bytes.len() as u64;
        let mut rest = &bytes[bytes.len().saturating_sub(self.bytes_max)..];
        while !rest.is_empty() {
            let Some(last) = self.blocks.back_mut().filter(|block| block.len() < BLOCK_BYTES) else {
                self.blocks.push_back(Vec::with_capacity(BLOCK_BYTES));
                continue;
            };
            let (fits, more) = rest.split_at(rest.len().min(BLOCK_BYTES - last.len()));
            last.extend_from_slice(fits);
            self.len += fits.len();
            rest = more;
            self.evict_oldest();
        }
    }

    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max.max(1);
        self.evict_oldest();
    }

    fn evict_oldest(&mut self) {
        let over = self.len.saturating_sub(self.bytes_max);
        self.len -= over;
        self.evicted_prefix += over;
        while self.evicted_prefix >= BLOCK_BYTES {
            self.blocks.pop_front();
            self.evicted_prefix -= BLOCK_BYTES;
        }
    }

    /// Returns all stream bytes after `offset`, or `None` if some have been evicted or `offset` is beyond the
    /// end of the stream.
    pub fn since(&self, offset: Offset) -> Option<Vec<u8>> {
        let missing = usize::try_from(self.end.checked_sub(offset)?).ok()?;
        let from = self.evicted_prefix + self.len.checked_sub(missing)?;
        let mut bytes = Vec::with_capacity(missing);
        let mut skip = from % BLOCK_BYTES;
        for block in self.blocks.iter().skip(from / BLOCK_BYTES) {
            bytes.extend_from_slice(&block[skip..]);
            skip = 0;
        }
        Some(bytes)
    }

    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Offset of the first byte held, counted from 1 as in INFO.
    pub fn first_byte_offset(&self) -> Offset {
        self.end - self.len as u64 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_only_offsets_in_range() {
        let mut backlog = Backlog::new(8, 100);
        assert_eq!(backlog.since(100), Some(vec![]));
        assert_eq!(backlog.since(99), None);
        backlog.append(b"0123456");
        assert_eq!(backlog.since(100).as_deref(), Some(&b"0123456"[..]));
        backlog.append(b"789");
        assert_eq!(backlog.since(100), None);
        assert_eq!(backlog.since(102).as_deref(), Some(&b"23456789"[..]));
        assert_eq!(backlog.since(111), None);
        assert_eq!((backlog.first_byte_offset(), backlog.len()), (103, 8));
    }

    /// Regression test: a single growing buffer would use up to 262 MB for a 105 MB backlog.
    #[test]
    fn memory_is_bounded_and_content_matches_stream_tail() {
        let size = 5 * BLOCK_BYTES / 2;
        let mut backlog = Backlog::new(size, 0);
        let mut all = Vec::new();
        for number in 1..60_usize {
            let piece: Vec<u8> = (0..number * 997).map(|at| (at * 31 + number) as u8).collect();
            backlog.append(&piece);
            all.extend(piece);
            assert!(backlog.blocks.iter().map(Vec::capacity).sum::<usize>() <= size + 2 * BLOCK_BYTES);
            let held = all.len().min(size);
            assert_eq!(backlog.len(), held);
            for missing in [0, 1, held / 3, held] {
                let tail = &all[all.len() - missing..];
                assert!(
                    backlog.since((all.len() - missing) as u64).as_deref() == Some(tail),
                    "{number} {missing}"
                );
            }
            assert!(all.len() <= size || backlog.since((all.len() - held - 1) as u64).is_none());
        }
        backlog.resize(BLOCK_BYTES / 2);
        assert!(backlog.blocks.len() <= 2);
        let tail = &all[all.len() - BLOCK_BYTES / 2..];
        assert!(backlog.since((all.len() - BLOCK_BYTES / 2) as u64).as_deref() == Some(tail));
    }

    #[test]
    fn one_append_may_be_larger_than_the_ring() {
        let mut backlog = Backlog::new(4, 0);
        backlog.append(b"0123456789");
        assert_eq!(backlog.since(6).as_deref(), Some(&b"6789"[..]));
        assert_eq!(backlog.since(5), None);
        backlog.resize(2);
        assert_eq!(backlog.since(8).as_deref(), Some(&b"89"[..]));
        assert_eq!(backlog.since(7), None);
    }
}
