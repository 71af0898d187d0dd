//! The replication stream: its replication IDs, offset and backlog. A master produces the bytes and a replica
//! forwards them unchanged, so offsets are comparable along a replication chain.

use super::backlog::Backlog;
use crate::base::model::{Offset, ReplId};
use crate::base::resp::encode;
use crate::server::memory::in_flight::Transit;
use bytes::{Bytes, BytesMut};

/// Batches for replicas are packed into shared blocks of this size. One allocation per batch would be half
/// empty, which matters when seconds of stream are buffered for a syncing replica.
const BLOCK_BYTES: usize = 64 * 1024;

/// The outcome of a PSYNC request.
#[derive(Debug, PartialEq, Eq)]
pub enum Resume {
    /// Partial resync: these bytes, then the live stream.
    Continue(Vec<u8>),
    /// Full resync.
    Full,
}

#[derive(Debug)]
pub struct Stream {
    replid: ReplId,
    /// The replication ID before the last promotion, and the offset up to which it is valid.
    replid2: Option<(ReplId, Offset)>,
    /// The replication offset: total bytes produced.
    offset: Offset,
    /// Offset at the end of the last write. Only control commands follow it.
    wrote: Offset,
    /// Offset at the end of the last bytes that came from a master's stream. 0 after a data set was loaded.
    received: Offset,
    /// `None` until replication is first needed, so that a standalone server has no overhead.
    backlog: Option<Backlog>,
    backlog_bytes: usize,
    /// The database last selected in the stream. `None` forces a new SELECT.
    selected: Option<usize>,
    /// Bytes appended since the last [`Stream::take_fresh`].
    fresh: Vec<u8>,
    block: BytesMut,
    transit: Transit,
}

impl Stream {
    pub fn new(replid: ReplId, backlog_bytes: usize) -> Self {
        Stream {
            replid,
            replid2: None,
            offset: 0,
            wrote: 0,
            received: 0,
            backlog: None,
            backlog_bytes,
            selected: None,
            fresh: Vec::new(),
            block: BytesMut::new(),
            transit: Transit::default(),
        }
    }

    pub fn replid(&self) -> &ReplId {
        &self.replid
    }

    pub fn replid2(&self) -> Option<&(ReplId, Offset)> {
        self.replid2.as_ref()
    }

    pub fn offset(&self) -> Offset {
        self.offset
    }

    pub fn wrote(&self) -> Offset {
        self.wrote
    }

    pub(crate) fn received(&self) -> Offset {
        self.received
    }

    /// Records that the bytes appended last contained a write.
    pub fn has_written(&mut self) {
        self.wrote = self.offset;
    }

    pub fn backlog(&self) -> Option<&Backlog> {
        self.backlog.as_ref()
    }

    /// Bytes that the backlog holds now.
    pub fn backlog_used(&self) -> usize {
        self.backlog.as_ref().map_or(0, Backlog::len)
    }

    pub fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    pub fn resize_backlog(&mut self, bytes: usize) {
        self.backlog_bytes = bytes;
        if let Some(backlog) = &mut self.backlog {
            backlog.resize(bytes);
        }
    }

    /// The database last selected in the stream. `None` if the next write emits a SELECT.
    pub fn selected(&self) -> Option<usize> {
        self.selected
    }

    pub fn is_active(&self) -> bool {
        self.backlog.is_some()
    }

    /// Starts recording the stream under a new replication ID. With the old ID, a former replica could resync
    /// partially and miss the unrecorded writes.
    pub fn activate(&mut self, fresh_id: impl FnOnce() -> ReplId) {
        if self.backlog.is_none() {
            self.replid = fresh_id();
            self.replid2 = None;
            self.begin_backlog();
        }
    }

    fn begin_backlog(&mut self) {
        self.backlog = Some(Backlog::new(self.backlog_bytes, self.offset));
        self.selected = None;
    }

    /// Appends a local write. Does nothing while the stream is inactive.
    pub fn command(&mut self, db: usize, argv: &[impl AsRef<[u8]>]) {
        if self.backlog.is_none() {
            return;
        }
        let from = self.fresh.len();
        if self.selected != Some(db) {
            encode::command(&mut self.fresh, &[&b"SELECT"[..], itoa::Buffer::new().format(db).as_bytes()]);
            self.selected = Some(db);
        }
        encode::command(&mut self.fresh, argv);
        self.record(from);
        self.has_written();
    }

    /// Appends a control command (PING, REPLCONF GETACK), which needs no SELECT.
    pub fn control(&mut self, argv: &[&[u8]]) {
        if self.backlog.is_none() {
            return;
        }
        let from = self.fresh.len();
        encode::command(&mut self.fresh, argv);
        self.record(from);
    }

    /// Appends bytes from this server's master unchanged.
    pub fn repeat(&mut self, bytes: &[u8]) {
        let from = self.fresh.len();
        self.fresh.extend_from_slice(bytes);
        self.record(from);
        self.received = self.offset;
    }

    fn record(&mut self, from: usize) {
        let bytes = &self.fresh[from..];
        self.offset += bytes.len() as u64;
        if let Some(backlog) = &mut self.backlog {
            backlog.append(bytes);
        }
    }

    /// Takes the bytes appended since the last call, to be sent to replicas.
    pub fn take_fresh(&mut self) -> Bytes {
        if self.fresh.len() >= BLOCK_BYTES {
            return self.transit.carry(std::mem::take(&mut self.fresh));
        }
        if self.block.capacity() < self.fresh.len() {
            // Reuses the old block if no slice of it is still referenced.
            self.block.reserve(BLOCK_BYTES);
        }
        self.block.extend_from_slice(&self.fresh);
        self.fresh.clear();
        self.block.split().freeze()
    }

    /// Memory held by large batches, for example from a script, that replicas have not yet read.
    pub fn transit_bytes(&self) -> usize {
        self.transit.bytes() + self.fresh.capacity()
    }

    /// Discards the current batch when there are no replicas.
    pub fn drop_fresh(&mut self) {
        self.fresh.clear();
        self.fresh.shrink_to(BLOCK_BYTES);
    }

    pub fn has_fresh(&self) -> bool {
        !self.fresh.is_empty()
    }

    /// Forces a SELECT before the next write, because a replica that loads a snapshot has no database
    /// selected.
    pub fn forget_selected(&mut self) {
        self.selected = None;
    }

    /// Answers PSYNC: `wanted` is the number of the first byte the replica lacks, counted from 1.
    pub fn resume(&self, replid: &str, wanted: Offset) -> Resume {
        let Some(have) = wanted.checked_sub(1) else { return Resume::Full };
        let ours = replid == self.replid.as_str()
            || self.replid2.as_ref().is_some_and(|(id, upto)| replid == id.as_str() && have <= *upto);
        match self.backlog.as_ref().filter(|_| ours).and_then(|backlog| backlog.since(have)) {
            Some(bytes) => Resume::Continue(bytes),
            None => Resume::Full,
        }
    }

    /// Switches to a new replication ID on promotion. The old ID stays valid up to the current offset.
    pub fn fork(&mut self, replid: ReplId) {
        let old = std::mem::replace(&mut self.replid, replid);
        self.replid2 = Some((old, self.offset));
        // The old master's stream may have left a different database selected.
        self.selected = None;
    }

    /// Takes the master's new replication ID after `+CONTINUE <other id>`.
    pub fn rename(&mut self, replid: ReplId) {
        if self.replid != replid {
            self.fork(replid);
        }
    }

    /// Takes the replication ID and offset of a newly loaded data set.
    pub fn adopt(&mut self, replid: ReplId, offset: Offset) {
        self.replid = replid;
        self.replid2 = None;
        (self.offset, self.wrote, self.received) = (offset, offset, 0);
        self.fresh.clear();
        self.begin_backlog();
    }

    /// Frees the backlog and stops recording, under a new replication ID.
    pub fn forget(&mut self, replid: ReplId) {
        self.replid = replid;
        self.replid2 = None;
        self.backlog = None;
        self.selected = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(letter: char) -> ReplId {
        ReplId::parse(&letter.to_string().repeat(40)).unwrap()
    }

    fn active() -> Stream {
        let mut stream = Stream::new(id('a'), 1000);
        stream.begin_backlog();
        stream
    }

    #[test]
    fn a_database_is_selected_only_when_it_changes() {
        let mut stream = active();
        stream.command(0, &["SET", "a", "1"]);
        stream.command(0, &["DEL", "a"]);
        stream.command(3, &["DEL", "a"]);
        let text = String::from_utf8(stream.take_fresh().into()).unwrap();
        assert_eq!(text.matches("SELECT").count(), 2);
        assert_eq!(stream.offset(), text.len() as u64);
    }

    /// With one allocation per batch, a syncing replica would cost twice the memory of its buffered bytes.
    #[test]
    fn batches_are_packed_contiguously() {
        let mut stream = active();
        let pieces: Vec<Bytes> = (0..100)
            .map(|_| {
                stream.repeat(&[b'x'; 1000]);
                stream.take_fresh()
            })
            .collect();
        assert!(pieces.iter().all(|piece| piece.len() == 1000));
        let is_next = |pair: &&[Bytes]| pair[0].as_ptr_range().end == pair[1].as_ptr();
        assert!(pieces.windows(2).filter(is_next).count() >= 97);
        stream.repeat(&[b'x'; 2 * BLOCK_BYTES]);
        assert_eq!(stream.take_fresh().len(), 2 * BLOCK_BYTES);
    }

    #[test]
    fn inactive_stream_records_nothing_and_activates_with_new_replid() {
        let mut stream = Stream::new(id('a'), 1000);
        stream.command(0, &["SET", "a", "1"]);
        assert_eq!(stream.offset(), 0);
        stream.activate(|| id('b'));
        assert_eq!(stream.resume(id('a').as_str(), 1), Resume::Full);
        assert_eq!(stream.resume(id('b').as_str(), 1), Resume::Continue(vec![]));
    }

    #[test]
    fn old_replid_is_valid_only_up_to_the_promotion() {
        let mut stream = active();
        stream.command(0, &["SET", "a", "1"]);
        let fork = stream.offset();
        stream.fork(id('b'));
        stream.command(0, &["SET", "b", "1"]);
        assert!(
            matches!(stream.resume(id('a').as_str(), fork + 1), Resume::Continue(bytes) if !bytes.is_empty())
        );
        assert!(matches!(stream.resume(id('a').as_str(), 1), Resume::Continue(_)));
        assert_eq!(stream.resume(id('a').as_str(), fork + 2), Resume::Full);
        assert!(matches!(stream.resume(id('b').as_str(), stream.offset() + 1), Resume::Continue(_)));
        assert_eq!(stream.resume(id('b').as_str(), stream.offset() + 2), Resume::Full);
        assert_eq!(stream.resume(id('c').as_str(), fork + 1), Resume::Full);
        assert_eq!(stream.resume("?", 0), Resume::Full);
    }

    #[test]
    fn repeated_bytes_keep_their_offsets() {
        let mut stream = active();
        stream.adopt(id('m'), 500);
        stream.repeat(b"*1\r\n$4\r\nPING\r\n");
        assert_eq!(stream.offset(), 514);
        assert_eq!(stream.resume(id('m').as_str(), 501), Resume::Continue(b"*1\r\n$4\r\nPING\r\n".to_vec()));
        assert_eq!(stream.resume(id('m').as_str(), 500), Resume::Full);
    }
}
