//! Framing of an incoming RDB snapshot: finds where it ends and the replication stream begins.

use super::rdb_transfer::MARK_BYTES;

/// How the master delimits the snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotFraming {
    Length(u64),
    Mark([u8; MARK_BYTES]),
}

impl SnapshotFraming {
    /// Parses the line before the snapshot: `$<length>` or `$EOF:<mark>`.
    pub fn parse(line: &[u8]) -> Option<SnapshotFraming> {
        let rest = line.strip_prefix(b"$")?;
        if let Some(mark) = rest.strip_prefix(b"EOF:") {
            return mark.try_into().ok().map(SnapshotFraming::Mark);
        }
        std::str::from_utf8(rest).ok()?.parse().ok().map(SnapshotFraming::Length)
    }
}

/// Splits chunks read from the connection into snapshot bytes and stream bytes.
#[derive(Debug)]
pub struct SnapshotReceiver {
    framing: SnapshotFraming,
    /// With an EOF mark: the most recent bytes, held back because they may start the mark.
    tail: Vec<u8>,
    received: u64,
}

/// The parts of one received chunk.
#[derive(Debug, PartialEq, Eq)]
pub struct ReceivedChunk {
    /// Bytes that belong to the snapshot.
    pub rdb: Vec<u8>,
    /// Set once the snapshot is complete: the remaining bytes, which belong to the stream.
    pub rest: Option<Vec<u8>>,
}

impl SnapshotReceiver {
    pub fn new(form: SnapshotFraming) -> Self {
        SnapshotReceiver { framing: form, tail: Vec::new(), received: 0 }
    }

    /// Snapshot bytes received so far.
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Total size of the snapshot, if announced.
    pub(crate) fn total(&self) -> Option<u64> {
        match self.framing {
            SnapshotFraming::Length(length) => Some(length),
            SnapshotFraming::Mark(_) => None,
        }
    }

    pub fn take(&mut self, chunk: &[u8]) -> ReceivedChunk {
        let parts = match &self.framing {
            SnapshotFraming::Length(length) => {
                let missing = usize::try_from(length - self.received).unwrap_or(usize::MAX);
                let cut = missing.min(chunk.len());
                let rest = (cut == missing).then(|| chunk[cut..].to_vec());
                ReceivedChunk { rdb: chunk[..cut].to_vec(), rest }
            }
            SnapshotFraming::Mark(mark) => {
                // The mark is 40 random bytes, so it will not occur inside a snapshot. Masters send nothing
                // after it until the replica acknowledges, but searching the whole chunk is cheap.
                self.tail.extend_from_slice(chunk);
                match memchr::memmem::find(&self.tail, mark) {
                    Some(at) => {
                        let rest = self.tail.split_off(at + MARK_BYTES);
                        self.tail.truncate(at);
                        ReceivedChunk { rdb: std::mem::take(&mut self.tail), rest: Some(rest) }
                    }
                    None => {
                        let snapshot_len = self.tail.len().saturating_sub(MARK_BYTES - 1);
                        let kept = self.tail.split_off(snapshot_len);
                        ReceivedChunk { rdb: std::mem::replace(&mut self.tail, kept), rest: None }
                    }
                }
            }
        };
        self.received += parts.rdb.len() as u64;
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(form: SnapshotFraming, bytes: &[u8], step: usize) -> (Vec<u8>, Option<Vec<u8>>) {
        let (mut receiver, mut rdb) = (SnapshotReceiver::new(form), Vec::new());
        for (index, chunk) in bytes.chunks(step).enumerate() {
            let parts = receiver.take(chunk);
            rdb.extend(parts.rdb);
            if let Some(mut rest) = parts.rest {
                rest.extend(bytes.chunks(step).skip(index + 1).flatten());
                return (rdb, Some(rest));
            }
        }
        (rdb, None)
    }

    #[test]
    fn end_is_found_for_every_chunk_size() {
        // The snapshot ends with a prefix of the mark, and the mark has no repeating pattern.
        let mark = *b"0123456789abcdefghijklmnopqrstuvwxyzABCD";
        let mut bytes = b"REDIS image 0123456789".to_vec();
        bytes.extend(mark);
        bytes.extend(b"*1\r\n");
        for step in 1..bytes.len() {
            let (rdb, rest) = feed(SnapshotFraming::Mark(mark), &bytes, step);
            assert_eq!(rdb, b"REDIS image 0123456789", "{step}");
            assert_eq!(rest.as_deref(), Some(&b"*1\r\n"[..]), "{step}");
            let (rdb, rest) = feed(SnapshotFraming::Length(5), &bytes, step);
            assert_eq!((rdb.as_slice(), rest.as_deref()), (&b"REDIS"[..], Some(&bytes[5..])));
        }
    }

    #[test]
    fn parses_snapshot_headers() {
        assert_eq!(SnapshotFraming::parse(b"$12"), Some(SnapshotFraming::Length(12)));
        assert!(matches!(
            SnapshotFraming::parse(format!("$EOF:{}", "a".repeat(40)).as_bytes()),
            Some(SnapshotFraming::Mark(_))
        ));
        for bad in [&b"$EOF:abc"[..], b"12", b"$-1", b"$", b"-ERR no"] {
            assert_eq!(SnapshotFraming::parse(bad), None);
        }
    }
}
