//! Puts replies into the order of their requests. The reply to the oldest request goes straight to the output.

use super::buffer::OutputBuffer;
use crate::base::stdx::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::VecDeque;

const BATCH_DELAY_MAX: Duration = Duration::from_millis(10);
const BATCH_BYTES_MAX: usize = 64 << 10;

/// The position of a reply among all that a client gets.
pub(super) type Sequence = u64;

#[derive(Default)]
pub(super) struct ReplyQueue {
    output: OutputBuffer,
    /// The first entry has no reply yet.
    entries: VecDeque<Entry>,
    first: Sequence,
    request_bytes: usize,
    held_bytes: usize,
    progress: Progress,
    /// Is written directly before the first reply.
    prefix: Option<Vec<u8>>,
    /// The output is held back until the replies before this position have arrived, or until this time.
    batch_end: Option<(Sequence, Instant)>,
    /// The buffer from which replies are being read, if the output can refer to it instead of copying them.
    source: Option<Bytes>,
}

/// How much of the first reply has arrived. Once any has, push messages must follow it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Nothing,
    /// A part of a fan-out.
    Part,
    /// Its beginning is in the output.
    Streaming,
}

struct Entry {
    request_bytes: usize,
    /// CLIENT REPLY suppresses the reply.
    is_muted: bool,
    reply: Option<Vec<u8>>,
}

/// A smaller part would keep memory that the client's limit does not count.
fn is_most_of(source: &[u8], part: &[u8]) -> bool {
    source.as_ptr_range().contains(&part.as_ptr()) && part.len() > source.len() / 2
}

impl ReplyQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_next(&self, sequence: Sequence) -> bool {
        sequence <= self.first
    }

    pub(super) fn next_sequence(&self) -> Sequence {
        self.first
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.progress == Progress::Streaming
    }

    /// The size of the requests whose replies are not in the output yet.
    pub(super) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// The size of the replies that wait for an earlier one.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn output(&self) -> &OutputBuffer {
        &self.output
    }

    /// Each delayed write splits the replies of a pipeline. Writing them together saves system calls on both sides.
    pub(super) fn begin_batch(&mut self, now: Instant) {
        self.batch_end.get_or_insert((self.first + self.entries.len() as u64, now + BATCH_DELAY_MAX));
    }

    /// `Some` while the output is held back.
    pub(super) fn batch_deadline(&self) -> Option<Instant> {
        self.batch_end.map(|(_, at)| at)
    }

    pub(super) fn end_batch_if_due(&mut self, now: Instant, bytes_max: usize) {
        let is_full = self.output.len() >= bytes_max.min(BATCH_BYTES_MAX);
        self.batch_end.take_if(|(end, at)| is_full || self.first >= *end || now >= *at);
    }

    pub(super) fn discard_output(&mut self) {
        self.output = OutputBuffer::default();
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.output.consume(count);
    }

    #[inline]
    pub(super) fn reserve(&mut self, request_bytes: usize, is_muted: bool) -> Sequence {
        self.request_bytes += request_bytes;
        self.entries.push_back(Entry { request_bytes, is_muted, reply: None });
        self.first + self.entries.len() as u64 - 1
    }

    /// Delivers the next reply in spite of CLIENT REPLY.
    pub(super) fn unmute_next(&mut self) {
        if let Some(entry) = self.entries.front_mut() {
            entry.is_muted = false;
        }
    }

    /// A shard has answered its part of the next reply.
    pub(super) fn note_part(&mut self) {
        self.progress = Progress::Part;
    }

    /// Appends the beginning of the next reply. [`ReplyQueue::complete`] adds the rest.
    #[inline]
    pub(super) fn start_next(&mut self, bytes: &[u8]) {
        self.progress = Progress::Streaming;
        if self.prefix.is_some() {
            self.write_prefix();
        }
        if self.entries.front().is_some_and(|entry| !entry.is_muted) {
            match self.source.as_ref().filter(|source| is_most_of(source, bytes)) {
                Some(source) => self.output.push(&source.slice_ref(bytes)),
                None => self.output.tail().extend_from_slice(bytes),
            }
        }
    }

    pub(super) fn set_source(&mut self, source: Option<Bytes>) {
        self.source = source;
    }

    #[inline]
    pub(super) fn complete(&mut self, sequence: Sequence, reply: &[u8]) {
        if sequence != self.first {
            if let Some(entry) = self.entries.get_mut(sequence.wrapping_sub(self.first) as usize) {
                self.held_bytes += reply.len();
                entry.reply = Some(reply.to_vec());
            }
            return;
        }
        self.finish_next(reply);
        while let Some(reply) = self.entries.front_mut().and_then(|entry| entry.reply.take()) {
            self.held_bytes -= reply.len();
            self.finish_next(&reply);
        }
    }

    /// Delivers bytes that answer no request. They follow every reply that has arrived, because an invalidation
    /// that overtook its value would leave a stale cache.
    pub(super) fn push_message(&mut self, message: &[u8]) {
        if self.held_bytes == 0 && self.progress == Progress::Nothing {
            self.output.tail().extend_from_slice(message);
        } else if !message.is_empty() {
            let sequence = self.reserve(0, false);
            self.complete(sequence, message);
        }
    }

    /// Delivers bytes ahead of the replies that are not in the output yet. No reply may be streaming.
    pub(super) fn push_ahead(&mut self, message: &[u8]) {
        debug_assert!(!self.is_streaming());
        self.output.tail().extend_from_slice(message);
    }

    /// Holds back a message until the next reply starts. No reply may be streaming.
    pub(super) fn set_prefix(&mut self, message: Vec<u8>) {
        self.prefix = Some(message);
    }

    pub(super) fn has_prefix(&self) -> bool {
        self.prefix.is_some()
    }

    /// Delivers the message of [`ReplyQueue::set_prefix`] now, if it is still held back.
    #[cold]
    pub(super) fn write_prefix(&mut self) {
        if let Some(prefix) = self.prefix.take() {
            self.output.tail().extend_from_slice(&prefix);
        }
    }

    pub(super) fn release_memory(&mut self) {
        self.output.release_memory();
        self.entries.shrink_to_fit();
    }

    #[inline]
    fn finish_next(&mut self, reply: &[u8]) {
        self.start_next(reply);
        self.progress = Progress::Nothing;
        if let Some(entry) = self.entries.pop_front() {
            self.request_bytes -= entry.request_bytes;
            self.first += 1;
        }
    }
}
