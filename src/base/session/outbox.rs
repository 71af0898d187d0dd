//! Asynchronous output for a session: pub/sub messages, replies to blocked commands, and the replication
//! stream. Any thread may push; the connection drains.
//!
//! The queue is bounded: a client that falls behind is disconnected, never waited for. Bytes come out in push
//! order, and no wakeup is lost between a push and a wait.

use super::memory::Growth;
use super::open_batch::{BatchNumber, OpenBatch};
use super::output_queue::{CHUNK_BYTES_MAX, Chunk, OutputQueue};
use crate::base::resp::proxy::Notice;
use crate::base::stdx::block::BlockSlice;
use crate::base::stdx::buffer::{BufferCounter, BufferKind, Charge};
use crate::base::stdx::time::Duration;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

/// Bytes drained per call. Copying and writing more would delay other connections.
const DRAIN_BYTES: usize = CHUNK_BYTES_MAX;
/// Capacity for message holds that an empty outbox retains.
const HOLDS_KEPT: usize = 16;
/// How long a client may take to receive its last replies after a change of role.
pub(crate) const GRACEFUL_CLOSE_MAX: Duration = Duration::from_secs(10);

/// The generation of the reply gate under which a reply was produced.
pub(crate) type Generation = u64;

/// No gate reaches this generation, so the output is never sent.
const MIXED_GENERATIONS: Generation = Generation::MAX;

/// The conditions that a reply to a write must wait for. On a synchronous master, reads and messages wait too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hold {
    pub generation: Generation,
    /// The AOF position that must be written or fsynced, if the fsync policy requires it.
    pub logged: u64,
    /// The batch that must be committed, or 0.
    pub batch: BatchNumber,
}

impl Hold {
    /// Combines the holds of replies that are sent together. It keeps the higher AOF position and batch. Replies of
    /// different generations are discarded, because neither generation's condition is safe for both.
    #[inline]
    pub(crate) fn join(one: Option<Hold>, other: Option<Hold>) -> Option<Hold> {
        match (one, other) {
            (Some(one), Some(other)) => {
                let (logged, batch) = (one.logged.max(other.logged), one.batch.max(other.batch));
                let generation =
                    if one.generation == other.generation { one.generation } else { MIXED_GENERATIONS };
                Some(Hold { generation, logged, batch })
            }
            (one, other) => one.or(other),
        }
    }

    /// The hold of a connection that has opted out of synchronous durability.
    pub(crate) fn without_batch(self) -> Hold {
        Hold { batch: 0, ..self }
    }
}

#[derive(Default)]
pub struct Outbox {
    /// Set while there is anything to drain, so that the hot path can check without locking.
    pending: AtomicBool,
    /// See [`Outbox::close_gracefully`].
    closes_gracefully: AtomicBool,
    is_replica: AtomicBool,
    /// See [`Outbox::note_activity`].
    was_active: AtomicBool,
    /// Woken on every change.
    waker: OnceLock<Waker>,
    /// Reply bytes buffered in the connection that the peer has not read.
    unsent: AtomicUsize,
    /// Size of the connection's input buffer, which holds incomplete or deferred requests.
    input: AtomicUsize,
    /// Size of the connection's reply buffer, if it is large.
    output_capacity: AtomicUsize,
    /// The part of `output_capacity` that consists of stored strings.
    shared_output: AtomicUsize,
    /// See [`Outbox::count_output_buffer`].
    output_charge: OnceLock<Mutex<Charge>>,
    growth: OnceLock<Growth>,
    open_batch: OnceLock<Arc<OpenBatch>>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    queue: OutputQueue,
    /// See [`Outbox::due_bytes`].
    due_bytes: usize,
    /// The conditions that the gated bytes in the queue wait for.
    gated: Option<Hold>,
    /// At most this many of the connection's unsent bytes came from the queue. The others are replies.
    drained_bytes: usize,
    /// Total bytes ever queued.
    appended: u64,
    /// The holds of queued messages, each with the value of `appended` at their end. With one hold for the whole
    /// queue, a backlog of committed messages would wait for the newest one.
    message_holds: VecDeque<(u64, Hold)>,
    resumed: bool,
    /// See [`Outbox::defer_reply`].
    has_deferred_reply: bool,
    /// See [`Outbox::allow_read_ahead`].
    read_ahead_bytes_max: usize,
    closed: Option<Close>,
    announces_kills: bool,
    is_killed: bool,
    /// The last drain may have ended in the middle of a message.
    is_partly_drained: bool,
}

/// How the connection is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Write what is in the queue first.
    AfterFlush,
    /// Close immediately, because the peer does not read or must not see the queued bytes.
    Now,
}

/// The state reported by a drain, besides the bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    pub gated: Option<Hold>,
    /// The session's blocked command or pause has ended, so it may run its next request.
    pub resumed: bool,
    pub close: Option<Close>,
}

impl Outbox {
    /// Appends bytes; closes the session when more than `bytes_max` would wait. On a synchronous master, they are
    /// sent once the writes made so far are committed.
    pub(crate) fn push(&self, bytes: Bytes, bytes_max: usize) {
        self.push_with(self.open_batch.get().and_then(|batch| batch.hold()), bytes, bytes_max);
    }

    /// Like [`Outbox::push`], for snapshots and control messages, which never wait for a commit.
    pub(crate) fn push_at_once(&self, bytes: Bytes, bytes_max: usize) {
        self.push_with(None, bytes, bytes_max);
    }

    /// Like [`Outbox::push_at_once`], for a part of the replication stream, which must not be empty.
    pub(crate) fn push_stream(&self, slice: &BlockSlice, bytes_max: usize) {
        self.change(|inner| {
            if inner.queue.len() + slice.len() > bytes_max {
                return inner.kill(Close::Now);
            }
            inner.append(None, |queue| queue.push_stream(slice));
        });
    }

    fn push_with(&self, hold: Option<Hold>, bytes: Bytes, bytes_max: usize) {
        self.change(|inner| {
            if inner.queue.len() + bytes.len() > bytes_max {
                return inner.kill(Close::Now);
            }
            inner.append(hold, |queue| queue.push(bytes));
        });
    }

    /// Like [`Outbox::push`], for a pub/sub, MONITOR or tracking message, of which very many may wait. The limit
    /// applies to the memory that they take, also in the connection. `message` must have little spare capacity.
    pub(crate) fn push_message(&self, message: &Bytes, bytes_max: usize) {
        let hold = self.open_batch.get().and_then(|batch| batch.hold());
        self.change(|inner| {
            let drained = inner.drained_bytes.min(self.unsent_bytes());
            if inner.memory_bytes() + drained + message.len() > bytes_max {
                return inner.kill(Close::Now);
            }
            inner.append(hold, |queue| queue.push_message(message));
        });
    }

    /// Appends everything in `held`, like [`Outbox::push`], in time independent of its size.
    pub(crate) fn push_all(&self, held: Outbox, bytes_max: usize) {
        let Inner { queue, .. } = held.inner.into_inner();
        self.change(|inner| {
            if inner.queue.len() + queue.len() > bytes_max || inner.closed == Some(Close::Now) {
                return inner.close_now();
            }
            inner.appended += queue.len() as u64;
            inner.queue.append(queue);
        });
    }

    /// Queues the reply of a blocked command and resumes the session. `gated` is set if the reply
    /// acknowledges a write.
    pub(crate) fn resume(&self, reply: Bytes, gated: Option<Hold>) {
        // Otherwise the idle timeout could discard the reply before the connection drains it.
        self.note_activity();
        self.change(|inner| {
            inner.append(None, |queue| queue.push(reply));
            inner.gated = Hold::join(inner.gated, gated);
            inner.resumed = true;
            inner.read_ahead_bytes_max = 0;
        });
    }

    /// Makes the connection wait for the next [`Outbox::resume`] even if the client has closed its sending side.
    pub(crate) fn defer_reply(&self) {
        self.inner.lock().has_deferred_reply = true;
    }

    pub(crate) fn has_deferred_reply(&self) -> bool {
        self.inner.lock().has_deferred_reply
    }

    /// Lets the connection buffer this much input until the next [`Outbox::resume`]. A client that waits for a key may
    /// have to finish sending before it can write that key. Other waits end by themselves, so they need no memory.
    pub(crate) fn allow_read_ahead(&self, bytes_max: usize) {
        self.inner.lock().read_ahead_bytes_max = bytes_max;
    }

    pub(crate) fn read_ahead_bytes_max(&self) -> usize {
        self.inner.lock().read_ahead_bytes_max
    }

    /// Records traffic that the engine does not see as a request, so that the client does not count as idle.
    pub(crate) fn note_activity(&self) {
        self.was_active.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_activity(&self) -> bool {
        self.was_active.load(Ordering::Relaxed) && self.was_active.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn close(&self, how: Close) {
        self.change(|inner| inner.close(how));
    }

    /// Like [`Outbox::close`], but a proxy must disconnect its client instead of reconnecting it.
    pub(crate) fn kill(&self, how: Close) {
        self.change(|inner| inner.kill(how));
    }

    /// Makes [`Outbox::kill`] queue a notice for the proxy.
    pub(super) fn announce_kills(&self) {
        self.inner.lock().announces_kills = true;
    }

    /// Whether this is an attached link that has been killed.
    pub(crate) fn is_killed(&self) -> bool {
        self.inner.lock().is_killed
    }

    /// Tells the connection that the session is about to end, and that the client must first receive all replies,
    /// even if it reads slowly or keeps sending.
    pub(crate) fn close_gracefully(&self) {
        self.change(|_| self.closes_gracefully.store(true, Ordering::Release));
        self.close(Close::AfterFlush);
    }

    pub(crate) fn closes_gracefully(&self) -> bool {
        self.closes_gracefully.load(Ordering::Acquire)
    }

    /// Tells the connection that requests get no replies, so that it reads them while output is pending.
    pub(crate) fn mark_as_replica(&self) {
        self.is_replica.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.is_replica.load(Ordering::Relaxed)
    }

    /// Registers the waker of the connection that drains this outbox. Call it once.
    pub(crate) fn attend(&self, waker: Waker) {
        // A session has only one connection.
        let _ = self.waker.set(waker);
    }

    /// Sets the counter that is told when this session's buffers grow. Call it once.
    pub(super) fn report_growth_to(&self, growth: Growth) {
        let _ = self.growth.set(growth);
    }

    /// Sets the source of the holds of pushed messages. Call it once.
    pub(super) fn follow_batches(&self, open_batch: Arc<OpenBatch>) {
        let _ = self.open_batch.set(open_batch);
    }

    fn note_growth(&self, before: usize, after: usize) {
        if let Some(growth) = self.growth.get() {
            growth.add(after.saturating_sub(before));
        }
    }

    pub fn has_pending(&self) -> bool {
        self.pending.load(Ordering::Acquire)
    }

    /// Whether a blocked request has ended.
    pub(crate) fn has_resumed(&self) -> bool {
        self.inner.lock().resumed
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closes_gracefully() || self.inner.lock().closed.is_some()
    }

    /// Records the reply bytes that the peer has not read, for output limits and CLIENT LIST.
    pub(crate) fn note_untaken(&self, bytes: usize) {
        self.note_growth(self.unsent.swap(bytes, Ordering::Relaxed), bytes);
        self.update_output_charge();
    }

    /// Records the size of the connection's input buffer, for memory limits and CLIENT LIST.
    pub(crate) fn note_input(&self, bytes: usize) {
        self.note_growth(self.input.swap(bytes, Ordering::Relaxed), bytes);
    }

    #[inline]
    pub(crate) fn note_output_capacity(&self, bytes: usize, shared_bytes: usize) {
        self.shared_output.store(shared_bytes, Ordering::Relaxed);
        if self.output_capacity.load(Ordering::Relaxed) != bytes {
            self.note_growth(self.output_capacity.swap(bytes, Ordering::Relaxed), bytes);
            self.update_output_charge();
        }
    }

    /// Counts the connection's reply buffer as a buffer of `kind`, because the queued bytes are copied there.
    pub(crate) fn count_output_buffer(&self, buffers: &BufferCounter, kind: BufferKind) {
        self.output_charge.get_or_init(|| Mutex::new(buffers.charge(kind, self.output_buffer_bytes())));
    }

    fn update_output_charge(&self) {
        if let Some(charge) = self.output_charge.get() {
            charge.lock().set(self.output_buffer_bytes());
        }
    }

    /// Memory of the connection's reply buffer.
    pub(crate) fn output_buffer_bytes(&self) -> usize {
        self.output_capacity.load(Ordering::Relaxed).max(self.unsent.load(Ordering::Relaxed))
    }

    /// These count for the limits of clients, because a client keeps them from being freed. They are data too.
    pub(super) fn shared_output_bytes(&self) -> usize {
        self.shared_output.load(Ordering::Relaxed)
    }

    /// Memory of the queue and of the connection's buffers.
    pub(super) fn memory_bytes(&self) -> usize {
        let queued = if self.has_pending() { self.inner.lock().memory_bytes() } else { 0 };
        queued + self.output_buffer_bytes() + self.input()
    }

    /// Bytes that were drained, but that the peer has not read.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent.load(Ordering::Relaxed)
    }

    pub(crate) fn input(&self) -> usize {
        self.input.load(Ordering::Relaxed)
    }

    /// Unsent bytes, here and in the connection.
    pub(crate) fn len(&self) -> usize {
        let unsent = self.unsent.load(Ordering::Relaxed);
        if self.has_pending() { self.inner.lock().queue.len() + unsent } else { unsent }
    }

    /// Bytes to drain in order to keep up with producers: the queued bytes, excluding those added by
    /// [`Outbox::push_all`].
    pub(crate) fn due_bytes(&self) -> usize {
        if self.has_pending() { self.inner.lock().due_bytes } else { 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends about `DRAIN_BYTES` at most to `out`, because a producer may wait for the copy while holding
    /// the engine lock. The rest stays pending and may start in the middle of a message.
    pub fn drain(&self, out: &mut Vec<u8>) -> Drained {
        self.drain_up_to(DRAIN_BYTES, out)
    }

    /// Drains everything, so that a reply can be appended.
    pub fn drain_all(&self, out: &mut Vec<u8>) -> Drained {
        self.drain_up_to(usize::MAX, out)
    }

    fn drain_up_to(&self, bytes_max: usize, out: &mut Vec<u8>) -> Drained {
        if !self.has_pending() {
            return Drained::default();
        }
        let mut inner = self.inner.lock();
        let begin = out.len();
        if (DRAIN_BYTES..bytes_max).contains(&inner.queue.len()) {
            // Otherwise the buffer, with the reply that follows, could grow to twice the size of the backlog.
            out.reserve(inner.queue.len() + DRAIN_BYTES);
        }
        while out.len() - begin < bytes_max
            && let Some(bytes) = inner.queue.pop()
        {
            out.extend_from_slice(&bytes);
        }
        inner.due_bytes = inner.due_bytes.saturating_sub(out.len() - begin).min(inner.queue.len());
        inner.drained_bytes = inner.drained_bytes.min(self.unsent_bytes()) + (out.len() - begin);
        let messages = inner.take_message_holds();
        inner.is_partly_drained = !inner.queue.is_empty();
        if inner.is_partly_drained {
            // Resume and close-after-flush apply at the end of the queue. The hold must be reported with the
            // first bytes.
            let close = inner.closed.filter(|how| *how == Close::Now);
            return Drained { gated: Hold::join(inner.gated, messages), resumed: false, close };
        }
        self.pending.store(false, Ordering::Release);
        inner.message_holds.shrink_to(HOLDS_KEPT);
        inner.has_deferred_reply &= !inner.resumed;
        Drained {
            gated: Hold::join(inner.gated.take(), messages),
            resumed: std::mem::take(&mut inner.resumed),
            close: inner.closed,
        }
    }

    /// Like [`Outbox::drain`], but returns a single queued chunk without copying it.
    pub(crate) fn take(&self) -> (Bytes, Drained) {
        let whole = {
            let mut inner = self.inner.lock();
            if inner.queue.has_one_chunk() { inner.queue.pop().map(Chunk::into_bytes) } else { None }
        };
        let mut rest = Vec::new();
        let drained = self.drain(&mut rest);
        match whole {
            None => (rest.into(), drained),
            Some(whole) if rest.is_empty() => (whole, drained),
            // Another thread pushed in between.
            Some(whole) => ([&whole[..], &rest].concat().into(), drained),
        }
    }

    /// Whether the session must end without another byte.
    pub fn is_closed_now(&self) -> bool {
        self.has_pending() && self.inner.lock().closed == Some(Close::Now)
    }

    fn change(&self, edit: impl FnOnce(&mut Inner)) {
        let mut inner = self.inner.lock();
        let bytes_before = inner.memory_bytes();
        edit(&mut inner);
        self.note_growth(bytes_before, inner.memory_bytes());
        self.pending.store(true, Ordering::Release);
        drop(inner);
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }
}

impl Inner {
    fn memory_bytes(&self) -> usize {
        self.queue.len() + self.queue.overhead_bytes() + self.message_holds.len() * size_of::<(u64, Hold)>()
    }

    fn hold_last_message(&mut self, hold: Hold) {
        let block_start = self.appended - self.queue.block_len() as u64;
        match self.message_holds.back_mut() {
            _ if self.queue.is_empty() => {}
            // The messages of a block are drained together, so they need only one hold.
            Some((end, last)) if *last == hold || *end > block_start => {
                *last = Hold::join(Some(*last), Some(hold)).unwrap_or(hold);
                *end = self.appended;
            }
            _ => self.message_holds.push_back((self.appended, hold)),
        }
    }

    /// The joined hold of the messages that were drained, entirely or in part.
    fn take_message_holds(&mut self) -> Option<Hold> {
        let drained = self.appended - self.queue.len() as u64;
        let (mut joined, mut covered) = (None, 0);
        while let Some((end, hold)) = self.message_holds.pop_front_if(|(end, _)| *end <= drained) {
            (joined, covered) = (Hold::join(joined, Some(hold)), end);
        }
        let begun = self.message_holds.front().filter(|_| covered < drained);
        Hold::join(joined, begun.map(|&(_, hold)| hold))
    }

    fn append(&mut self, hold: Option<Hold>, push: impl FnOnce(&mut OutputQueue)) {
        if self.closed == Some(Close::Now) {
            return;
        }
        let before = self.queue.len();
        push(&mut self.queue);
        self.appended += (self.queue.len() - before) as u64;
        self.due_bytes += self.queue.len() - before;
        if let Some(hold) = hold {
            self.hold_last_message(hold);
        }
    }

    fn close(&mut self, how: Close) {
        match how {
            Close::Now => self.close_now(),
            Close::AfterFlush => self.closed = self.closed.or(Some(how)),
        }
    }

    fn kill(&mut self, how: Close) {
        self.close(how);
        self.is_killed = self.announces_kills;
        let is_truncated = self.closed == Some(Close::Now) && self.is_partly_drained;
        if self.is_killed && !is_truncated {
            self.queue.push(Bytes::from_static(Notice::KILLED));
            self.appended += Notice::KILLED.len() as u64;
        }
    }

    /// Closes immediately and frees the queue.
    fn close_now(&mut self) {
        self.closed = Some(Close::Now);
        self.queue = OutputQueue::default();
        self.message_holds = VecDeque::new();
    }
}

impl std::fmt::Debug for Outbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Outbox({} bytes)", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_all_appends_in_order_and_respects_the_limit() {
        let of = |words: [&'static str; 2]| {
            let outbox = Outbox::default();
            words.into_iter().for_each(|word| outbox.push(word.into(), usize::MAX));
            outbox
        };
        let (roomy, tight) = (of(["a", "b"]), of(["a", "b"]));
        roomy.push_all(of(["c", "d"]), 4);
        assert_eq!((roomy.due_bytes(), roomy.len(), roomy.take().0), (2, 4, "abcd".into()));
        tight.push_all(of(["c", "d"]), 3);
        assert!(tight.is_closed_now());
    }

    #[test]
    fn keeps_order_and_reports_a_resume_once() {
        let (outbox, mut out) = (Outbox::default(), Vec::new());
        outbox.push(Bytes::from_static(b"a"), 10);
        let hold = Hold { generation: 7, logged: 3, batch: 0 };
        outbox.resume(Bytes::from_static(b"b"), Some(hold));
        let drained = outbox.drain(&mut out);
        assert_eq!((out.as_slice(), drained.gated, drained.resumed), (&b"ab"[..], Some(hold), true));
        assert_eq!(outbox.take(), (Bytes::new(), Drained::default()));
        outbox.push(Bytes::from_static(b"one"), 10);
        assert_eq!(outbox.take().0, b"one".as_slice());
        outbox.push(Bytes::from_static(b"c"), 10);
        outbox.push(Bytes::from_static(b"d"), 10);
        assert_eq!((outbox.take().0, outbox.len()), (Bytes::from_static(b"cd"), 0));
        assert_eq!(outbox.drain(&mut out), Drained::default());
    }

    /// Copying a syncing replica's whole buffer (60 MB) in one drain blocked the engine for 300 ms.
    #[test]
    fn large_queue_drains_in_steps_and_reports_flags_last() {
        let outbox = Outbox::default();
        let piece = Bytes::from(vec![7; DRAIN_BYTES - 1]);
        (0..3).for_each(|_| outbox.push(piece.clone(), usize::MAX));
        let hold = Hold { generation: 7, logged: 3, batch: 0 };
        outbox.resume(Bytes::from_static(b"end"), Some(hold));
        outbox.close(Close::AfterFlush);
        let mut out = Vec::new();
        let first = outbox.drain(&mut out);
        assert_eq!((first.gated, first.resumed, first.close), (Some(hold), false, None));
        assert_eq!(out.len(), 2 * piece.len());
        assert!(outbox.has_pending() && outbox.len() == piece.len() + 3);
        let last = outbox.drain(&mut out);
        assert_eq!((last.gated, last.resumed, last.close), (Some(hold), true, Some(Close::AfterFlush)));
        assert!(out.ends_with(b"end") && out.len() == 3 * piece.len() + 3 && !outbox.has_pending());
    }

    #[test]
    fn a_drain_waits_only_for_the_batches_of_its_own_messages() {
        let (outbox, open) = (Outbox::default(), Arc::new(OpenBatch::default()));
        outbox.follow_batches(open.clone());
        for (number, bytes) in [(1, DRAIN_BYTES), (2, 1), (3, 2 * DRAIN_BYTES), (4, 1)] {
            open.open(7, number);
            outbox.push(vec![0; bytes].into(), usize::MAX);
        }
        let batch = || outbox.drain(&mut Vec::new()).gated.map(|hold| hold.batch);
        assert_eq!([batch(), batch(), batch(), batch(), batch()], [Some(1), Some(3), Some(3), Some(4), None]);
        outbox.push_at_once("stream".into(), usize::MAX);
        assert_eq!(batch(), None);
    }

    #[test]
    fn notice_of_a_kill_never_follows_part_of_a_message() {
        for (message_bytes, rest) in [(1, Notice::KILLED), (2 * DRAIN_BYTES, &b""[..])] {
            let outbox = Outbox::default();
            outbox.announce_kills();
            outbox.push(vec![0; message_bytes].into(), usize::MAX);
            outbox.drain(&mut Vec::new());
            outbox.push("over the limit".into(), 1);
            assert!(outbox.is_killed() && outbox.is_closed_now());
            assert_eq!(outbox.take().0, rest);
        }
    }

    #[test]
    fn overflow_closes_the_session_and_frees_the_queue() {
        let outbox = Outbox::default();
        outbox.push(Bytes::from_static(b"12345678"), 10);
        outbox.push(Bytes::from_static(b"123"), 10);
        assert!(outbox.is_closed_now());
        assert_eq!(outbox.len(), 0);
        outbox.push(Bytes::from_static(b"x"), 10);
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn copied_messages_wait_for_their_batches_and_take_little_memory() {
        let (outbox, open) = (Outbox::default(), Arc::new(OpenBatch::default()));
        outbox.follow_batches(open.clone());
        for number in 1..=20_000 {
            open.open(7, number);
            outbox.push_message(&Bytes::from_static(&[0; 30]), 660_000);
        }
        let mut out = Vec::new();
        while let Some(hold) = outbox.drain(&mut out).gated {
            assert_eq!(hold.batch as usize, out.len() / 30);
        }
        assert_eq!(out.len(), 600_000);
    }

    #[test]
    fn unsent_messages_count_against_the_message_limit_but_replies_do_not() {
        let outbox = Outbox::default();
        outbox.note_untaken(1_000_000);
        for is_closed in [false, false, true] {
            outbox.push_message(&Bytes::from(vec![0; 4000]), 10_000);
            assert_eq!(outbox.is_closed_now(), is_closed);
            outbox.drain_all(&mut Vec::new());
        }
    }
}
