//! The replication stream: its replication IDs, offset and backlog. A master produces the bytes and a replica
//! forwards them unchanged, so offsets are comparable along a replication chain.

use super::backlog::Backlog;
use crate::base::model::{Offset, ReplId};
use crate::base::stdx::block::BlockSlice;
use crate::base::stdx::buffer::BufferCounter;

#[derive(Debug)]
pub(crate) struct Stream {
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
    /// The offset up to which bytes were passed to the replicas. Later bytes are fresh.
    sent: Offset,
    buffers: BufferCounter,
}

impl Stream {
    pub(crate) fn counted_in(buffers: BufferCounter, replid: ReplId, backlog_bytes: usize) -> Self {
        Stream {
            replid,
            replid2: None,
            offset: 0,
            wrote: 0,
            received: 0,
            backlog: None,
            backlog_bytes,
            selected: None,
            sent: 0,
            buffers,
        }
    }

    pub(crate) fn buffers(&self) -> &BufferCounter {
        &self.buffers
    }

    pub(crate) fn replid(&self) -> &ReplId {
        &self.replid
    }

    pub(crate) fn replid2(&self) -> Option<&(ReplId, Offset)> {
        self.replid2.as_ref()
    }

    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    pub(crate) fn wrote(&self) -> Offset {
        self.wrote
    }

    pub(crate) fn received(&self) -> Offset {
        self.received
    }

    /// Records that the bytes appended last contained a write.
    pub(crate) fn has_written(&mut self) {
        self.wrote = self.offset;
    }

    pub(crate) fn backlog(&self) -> Option<&Backlog> {
        self.backlog.as_ref()
    }

    /// Bytes that the backlog holds now.
    pub(crate) fn backlog_used(&self) -> usize {
        self.backlog.as_ref().map_or(0, Backlog::len)
    }

    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    pub(crate) fn resize_backlog(&mut self, bytes: usize) {
        self.backlog_bytes = bytes;
        if let Some(backlog) = &mut self.backlog {
            backlog.set_bytes_max(bytes);
            backlog.trim(self.sent);
        }
    }

    /// Until the next [`Stream::resize_backlog`], the backlog may grow to `bytes_max`. It keeps its configured size before
    /// `offset`, because a replica can lose its last writes in a crash.
    pub(super) fn keep_from(&mut self, offset: Offset, bytes_max: usize) {
        if let Some(backlog) = &mut self.backlog {
            backlog.set_bytes_max(bytes_max.max(self.backlog_bytes));
            backlog.raise_floor(offset.saturating_sub(self.backlog_bytes as u64));
            backlog.trim(self.sent);
        }
    }

    /// The database last selected in the stream. `None` if the next write emits a SELECT.
    pub(crate) fn selected(&self) -> Option<usize> {
        self.selected
    }

    pub(crate) fn is_active(&self) -> bool {
        self.backlog.is_some()
    }

    /// Starts recording the stream under a new replication ID. With the old ID, a former replica could resync
    /// partially and miss the unrecorded writes.
    pub(crate) fn activate(&mut self, fresh_id: impl FnOnce() -> ReplId) {
        if self.backlog.is_none() {
            self.replid = fresh_id();
            self.replid2 = None;
            self.begin_backlog();
        }
    }

    fn begin_backlog(&mut self) {
        self.backlog = Some(Backlog::starting_at(self.offset, self.backlog_bytes, self.buffers.clone()));
        self.sent = self.offset;
        self.selected = None;
    }

    /// Appends a local write. Does nothing while the stream is inactive.
    pub(crate) fn command(&mut self, db: usize, argv: &[impl AsRef<[u8]>]) {
        let Some(backlog) = &mut self.backlog else { return };
        if self.selected != Some(db) {
            write_command(backlog, &[&b"SELECT"[..], itoa::Buffer::new().format(db).as_bytes()]);
            self.selected = Some(db);
        }
        write_command(backlog, argv);
        self.offset = backlog.end();
        self.has_written();
    }

    /// Appends a control command (PING, REPLCONF GETACK), which needs no SELECT.
    pub(crate) fn control(&mut self, argv: &[&[u8]]) {
        if let Some(backlog) = &mut self.backlog {
            write_command(backlog, argv);
            self.offset = backlog.end();
        }
    }

    /// Appends bytes from this server's master unchanged.
    pub(crate) fn repeat(&mut self, bytes: &[u8]) {
        if let Some(backlog) = &mut self.backlog {
            backlog.write(bytes);
        }
        self.offset += bytes.len() as u64;
        self.received = self.offset;
    }

    /// Passes the bytes appended since the last call to `send`, in one slice for each block.
    pub(crate) fn send_fresh(&mut self, send: impl FnMut(BlockSlice)) {
        self.slices_after(self.sent).for_each(send);
        self.drop_fresh();
    }

    /// Ends the current batch without sending it.
    pub(crate) fn drop_fresh(&mut self) {
        self.sent = self.offset;
        if let Some(backlog) = &mut self.backlog {
            backlog.trim(self.sent);
        }
    }

    pub(crate) fn has_fresh(&self) -> bool {
        self.fresh_bytes() > 0
    }

    #[inline]
    pub(super) fn fresh_bytes(&self) -> u64 {
        self.offset - self.sent
    }

    /// Forces a SELECT before the next write, because a replica that loads a snapshot has no database
    /// selected.
    pub(crate) fn forget_selected(&mut self) {
        self.selected = None;
    }

    /// The replica's offset, if its PSYNC can be answered from the backlog. `wanted` is the number of the first byte
    /// that it lacks, counted from 1.
    pub(crate) fn resume_offset(&self, replid: &str, wanted: Offset) -> Option<Offset> {
        let have = wanted.checked_sub(1)?;
        let ours = replid == self.replid.as_str()
            || self.replid2.as_ref().is_some_and(|(id, upto)| replid == id.as_str() && have <= *upto);
        (ours && self.backlog.as_ref()?.covers(have)).then_some(have)
    }

    /// The bytes after an offset that [`Stream::resume_offset`] has returned.
    pub(super) fn slices_after(&self, offset: Offset) -> impl Iterator<Item = BlockSlice> {
        self.backlog.iter().flat_map(move |backlog| backlog.slices_after(offset))
    }

    /// Switches to a new replication ID on promotion. The old ID stays valid up to the current offset.
    pub(crate) fn fork(&mut self, replid: ReplId) {
        let old = std::mem::replace(&mut self.replid, replid);
        self.replid2 = Some((old, self.offset));
        // The old master's stream may have left a different database selected.
        self.selected = None;
    }

    /// Takes the master's new replication ID after `+CONTINUE <other id>`.
    pub(crate) fn rename(&mut self, replid: ReplId) {
        if self.replid != replid {
            self.fork(replid);
        }
    }

    /// Takes the replication ID and offset of a newly loaded data set.
    pub(crate) fn adopt(&mut self, replid: ReplId, offset: Offset) {
        self.replid = replid;
        self.replid2 = None;
        (self.offset, self.wrote, self.received) = (offset, offset, 0);
        self.begin_backlog();
    }

    /// Frees the backlog and stops recording, under a new replication ID.
    pub(crate) fn forget(&mut self, replid: ReplId) {
        self.replid = replid;
        self.replid2 = None;
        self.backlog = None;
        self.selected = None;
    }
}

/// Like `encode::command`, but directly into the blocks, so that each byte is copied once.
fn write_command(backlog: &mut Backlog, argv: &[impl AsRef<[u8]>]) {
    write_header(backlog, b'*', argv.len());
    for argument in argv {
        let argument = argument.as_ref();
        write_header(backlog, b'$', argument.len());
        backlog.write(argument);
        backlog.write(b"\r\n");
    }
}

#[inline(always)]
fn write_header(backlog: &mut Backlog, kind: u8, len: usize) {
    let digit = |divisor: usize| b'0' + (len / divisor % 10) as u8;
    match len {
        0..10 => backlog.write(&[kind, digit(1), b'\r', b'\n']),
        10..100 => backlog.write(&[kind, digit(10), digit(1), b'\r', b'\n']),
        _ => {
            backlog.write(&[kind]);
            backlog.write(itoa::Buffer::new().format(len).as_bytes());
            backlog.write(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::backlog::BLOCK_BYTES;
    use super::*;
    use crate::base::resp::encode;
    use crate::base::stdx::Rng;

    fn take_fresh(stream: &mut Stream) -> Vec<u8> {
        let mut bytes = Vec::new();
        stream.send_fresh(|slice| bytes.extend_from_slice(&slice));
        bytes
    }

    fn resume(stream: &Stream, replid: &str, wanted: Offset) -> Option<Vec<u8>> {
        let offset = stream.resume_offset(replid, wanted)?;
        Some(stream.slices_after(offset).flat_map(|slice| slice.to_vec()).collect())
    }

    fn id(letter: char) -> ReplId {
        ReplId::parse(&letter.to_string().repeat(40)).unwrap()
    }

    fn active() -> Stream {
        let mut stream = Stream::counted_in(BufferCounter::default(), id('a'), 1000);
        stream.begin_backlog();
        stream
    }

    #[test]
    fn a_database_is_selected_only_when_it_changes() {
        let mut stream = active();
        stream.command(0, &["SET", "a", "1"]);
        stream.command(0, &["DEL", "a"]);
        stream.command(3, &["DEL", "a"]);
        let text = String::from_utf8(take_fresh(&mut stream)).unwrap();
        assert_eq!(text.matches("SELECT").count(), 2);
        assert_eq!(stream.offset(), text.len() as u64);
    }

    /// With partly filled blocks, a lagging replica would cost up to twice the memory of its buffered bytes.
    #[test]
    fn batches_are_packed_contiguously() {
        for batch_bytes in [1000, 33_000, 2 * BLOCK_BYTES + 1] {
            let (mut stream, mut queued) = (active(), Vec::new());
            while stream.offset() < 2 << 20 {
                stream.repeat(&vec![b'x'; batch_bytes]);
                stream.send_fresh(|slice| queued.push(slice));
            }
            let bytes: usize = queued.iter().map(|slice| slice.len()).sum();
            assert_eq!(bytes as u64, stream.offset());
            assert!((bytes..bytes + 2 * BLOCK_BYTES).contains(&stream.buffers.bytes()), "{batch_bytes}");
            drop(queued);
            assert!(stream.buffers.bytes() < 3 * BLOCK_BYTES);
        }
    }

    #[test]
    fn batches_larger_than_the_backlog_are_sent_whole_and_in_resp() {
        let (mut stream, mut rng) = (active(), Rng::with_seed(1));
        let lengths = [0, 1, 9, 10, 99, 100, 1000, BLOCK_BYTES - 7, BLOCK_BYTES, 2 * BLOCK_BYTES + 3];
        for _ in 0..40 {
            let mut expected = Vec::new();
            for _ in 0..rng.usize(..4) {
                let count = rng.usize(1..12);
                let mut argument = || vec![rng.u8(..); lengths[rng.usize(..lengths.len())]];
                let argv: Vec<Vec<u8>> = (0..count).map(|_| argument()).collect();
                stream.control(&argv.iter().map(Vec::as_slice).collect::<Vec<_>>());
                encode::command(&mut expected, &argv);
                stream.resize_backlog(rng.usize(..2 * BLOCK_BYTES));
            }
            assert!(take_fresh(&mut stream) == expected && !stream.has_fresh());
        }
    }

    #[test]
    fn inactive_stream_records_nothing_and_activates_with_new_replid() {
        let mut stream = Stream::counted_in(BufferCounter::default(), id('a'), 1000);
        stream.command(0, &["SET", "a", "1"]);
        assert_eq!(stream.offset(), 0);
        stream.activate(|| id('b'));
        assert_eq!(resume(&stream, id('a').as_str(), 1), None);
        assert_eq!(resume(&stream, id('b').as_str(), 1), Some(vec![]));
    }

    #[test]
    fn old_replid_is_valid_only_up_to_the_promotion() {
        let mut stream = active();
        stream.command(0, &["SET", "a", "1"]);
        let fork = stream.offset();
        stream.fork(id('b'));
        stream.command(0, &["SET", "b", "1"]);
        assert!(matches!(resume(&stream, id('a').as_str(), fork + 1), Some(bytes) if !bytes.is_empty()));
        assert!(resume(&stream, id('a').as_str(), 1).is_some());
        assert_eq!(resume(&stream, id('a').as_str(), fork + 2), None);
        assert!(resume(&stream, id('b').as_str(), stream.offset() + 1).is_some());
        assert_eq!(resume(&stream, id('b').as_str(), stream.offset() + 2), None);
        assert_eq!(resume(&stream, id('c').as_str(), fork + 1), None);
        assert_eq!(resume(&stream, "?", 0), None);
    }

    #[test]
    fn repeated_bytes_keep_their_offsets() {
        let mut stream = active();
        stream.adopt(id('m'), 500);
        stream.repeat(b"*1\r\n$4\r\nPING\r\n");
        assert_eq!(stream.offset(), 514);
        assert_eq!(resume(&stream, id('m').as_str(), 501), Some(b"*1\r\n$4\r\nPING\r\n".to_vec()));
        assert_eq!(resume(&stream, id('m').as_str(), 500), None);
    }
}
