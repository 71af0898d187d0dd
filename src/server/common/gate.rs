//! The reply gate. A reply that acknowledges a write is sent only while the server holds its write lease
//! (guarantee P3). With an AOF, the write must also have reached the kernel, or the disk under `appendfsync
//! always`. On a synchronous master, the batch of every write that the reply shows must be committed (P12).
//!
//! The state is a few atomics: the lease deadline, a generation counter, two AOF positions and two batch numbers.
//! Each connection reads them when it flushes, without the engine lock. The engine and the AOF writer set them;
//! the gate depends on neither.

use crate::base::session::GateDecision;
use crate::base::session::open_batch::BatchNumber;
use crate::base::session::outbox::{Generation, Hold};
use crate::base::stdx::time::Instant;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::task::Waker;

/// Deadline of an unsupervised server: no lease is needed and flushes read no clock.
const UNSUPERVISED: u64 = u64::MAX;
/// Larger than the number of connections that can wait at once. Stale wakers of the same task are harmless.
const WAKERS_MAX: usize = 65_536;
/// A cluster client stays connected, so its replies can stay unread through several switchovers.
const RELEASED_GENERATIONS_MAX: usize = 16;

/// How durable a write must be in the AOF before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Durability {
    Nothing,
    /// Written to the kernel, so it survives a process crash.
    Written,
    /// Synced to disk.
    Synced,
}

#[derive(Debug)]
pub struct Gate {
    /// Expiry of the write lease, in microseconds of the boot clock.
    deadline_us: AtomicU64,
    /// Incremented when earlier replies must never be sent: on demotion or fencing.
    generation: AtomicU64,
    /// The required [`Durability`].
    required_durability: AtomicU8,
    /// AOF position written to the kernel.
    written: AtomicU64,
    /// AOF position synced to disk.
    durable: AtomicU64,
    committed: AtomicU64,
    /// Replies that wait for an uncommitted batch up to this one are never sent.
    abandoned: AtomicU64,
    /// The generations that ended in a planned switchover, each with the last batch whose replies may be sent.
    released: Mutex<VecDeque<(Generation, BatchNumber)>>,
    /// Each with the uncommitted batch that it waits for, or 0.
    wakers: Mutex<Vec<(BatchNumber, Waker)>>,
    fsync_waker: Mutex<Option<Waker>>,
}

impl Default for Gate {
    fn default() -> Self {
        Gate {
            deadline_us: AtomicU64::new(UNSUPERVISED),
            generation: AtomicU64::new(0),
            required_durability: AtomicU8::new(Durability::Nothing as u8),
            written: AtomicU64::new(0),
            durable: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            abandoned: AtomicU64::new(0),
            released: Mutex::default(),
            wakers: Mutex::default(),
            fsync_waker: Mutex::default(),
        }
    }
}

impl Gate {
    pub(crate) fn generation(&self) -> Generation {
        self.generation.load(Ordering::Acquire)
    }

    /// Sets the expiry of the write lease. `deadline` may be in the past.
    pub(crate) fn set_lease_end(&self, deadline: Instant) {
        self.deadline_us.store(deadline.as_micros().min(UNSUPERVISED - 1), Ordering::Release);
        self.wake();
    }

    /// Closes the gate and permanently discards acknowledgements that are not yet flushed.
    pub(crate) fn silence(&self) {
        self.deadline_us.store(0, Ordering::Release);
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.wake();
    }

    /// Exempts this generation's replies up to `batch` from the next [`Gate::silence`]. Call it only under a valid
    /// lease: the replies could then be sent now, and sending them later equals a delay in the network.
    pub(crate) fn release_generation(&self, batch: BatchNumber) {
        let mut released = self.released.lock();
        released.push_front((self.generation(), batch));
        released.truncate(RELEASED_GENERATIONS_MAX);
    }

    #[cold]
    fn is_released(&self, hold: Hold) -> bool {
        self.released
            .lock()
            .iter()
            .any(|&(generation, batch)| generation == hold.generation && hold.batch <= batch)
    }

    /// The server is no longer supervised: replies need no lease.
    pub(crate) fn open(&self) {
        self.deadline_us.store(UNSUPERVISED, Ordering::Release);
        self.wake();
    }

    pub fn is_supervised(&self) -> bool {
        self.deadline_us.load(Ordering::Acquire) != UNSUPERVISED
    }

    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        let deadline = self.deadline_us.load(Ordering::Acquire);
        deadline == UNSUPERVISED || now.as_micros() < deadline
    }

    /// Sets the durability that acknowledgements wait for.
    pub(crate) fn require(&self, durability: Durability) {
        if self.required_durability.swap(durability as u8, Ordering::AcqRel) != durability as u8 {
            self.wake();
        }
    }

    /// Records that the AOF is written to the kernel up to `position`.
    pub fn kernel_reached(&self, position: u64) {
        self.written.fetch_max(position, Ordering::AcqRel);
        if self.required_durability.load(Ordering::Acquire) == Durability::Written as u8 {
            self.wake_committed();
        }
    }

    /// Records that the AOF is synced to disk up to `position`.
    pub fn disk_reached(&self, position: u64) {
        self.durable.fetch_max(position, Ordering::AcqRel);
        self.written.fetch_max(position, Ordering::AcqRel);
        if self.required_durability.load(Ordering::Acquire) != Durability::Nothing as u8 {
            self.wake_committed();
        }
        if let Some(waker) = self.fsync_waker.lock().take() {
            waker.wake();
        }
    }

    /// Registers the one waker that is woken after the next fsync.
    pub(crate) fn on_fsync(&self, waker: &Waker) {
        *self.fsync_waker.lock() = Some(waker.clone());
    }

    /// Records that all batches up to this one are committed.
    pub(crate) fn commit(&self, batch: BatchNumber) {
        if self.committed.load(Ordering::Acquire) < batch {
            self.committed.store(batch, Ordering::Release);
            self.wake_committed();
        }
    }

    /// Gives up on the replies that wait for batches up to this one.
    pub(crate) fn abandon(&self, batch: BatchNumber) {
        if self.abandoned.swap(batch, Ordering::AcqRel) != batch {
            self.wake();
        }
    }

    /// The decision by the hold's generation and batch alone.
    #[inline]
    pub(crate) fn commit_decision(&self, hold: Hold) -> GateDecision {
        // A demoted master counts its batches as committed after it has changed the generation, so the generation
        // is read last.
        let committed = self.committed.load(Ordering::Acquire);
        if self.generation.load(Ordering::Acquire) != hold.generation {
            if self.is_released(hold) { GateDecision::Open } else { GateDecision::Never }
        } else if hold.batch <= committed {
            GateDecision::Open
        } else if hold.batch <= self.abandoned.load(Ordering::Acquire) {
            GateDecision::Never
        } else {
            GateDecision::Wait
        }
    }

    /// The decision for a reply whose write is not yet durable enough, or `None` if it is.
    fn pending_durability(&self, hold: Hold) -> Option<GateDecision> {
        match self.required_durability.load(Ordering::Acquire) {
            needs if needs == Durability::Synced as u8 => {
                (self.durable() < hold.logged).then_some(GateDecision::Wait)
            }
            needs if needs == Durability::Written as u8 => {
                (self.written() < hold.logged).then_some(GateDecision::Unwritten)
            }
            _ => None,
        }
    }

    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    pub fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// Decides whether a reply may be sent. Call it immediately before sending. `now` is called only on a
    /// supervised server.
    pub fn passage(&self, hold: Hold, now: impl FnOnce() -> Instant) -> GateDecision {
        // The deadline is read before the generation. `silence` changes them in the same order, so a reply of
        // an old generation can never see a valid deadline of the new generation.
        let deadline = self.deadline_us.load(Ordering::Acquire);
        let by_commit = self.commit_decision(hold);
        if by_commit == GateDecision::Never {
            by_commit
        } else if let Some(passage) = self.pending_durability(hold) {
            // Before the commit, so that the AOF is written while the replicas work.
            passage
        } else if by_commit == GateDecision::Wait {
            by_commit
        } else if deadline == UNSUPERVISED || now().as_micros() < deadline || self.is_released(hold) {
            GateDecision::Open
        } else {
            GateDecision::Wait
        }
    }

    /// Registers a waker that is woken once, at the next change of the gate.
    pub(crate) fn register(&self, waker: &Waker) {
        self.register_for(0, waker);
    }

    /// Like `register`, but progress that leaves `batch` uncommitted may not wake it.
    pub(crate) fn register_for(&self, batch: BatchNumber, waker: &Waker) {
        let mut wakers = self.wakers.lock();
        if wakers.len() < WAKERS_MAX {
            wakers.push((batch, waker.clone()));
        } else {
            waker.wake_by_ref();
        }
    }

    fn wake(&self) {
        self.wake_up_to(BatchNumber::MAX);
    }

    fn wake_committed(&self) {
        self.wake_up_to(self.committed.load(Ordering::Acquire));
    }

    fn wake_up_to(&self, batch: BatchNumber) {
        let mut waiting = self.wakers.lock();
        if waiting.is_empty() {
            return;
        }
        let wakers: Vec<_> = waiting.extract_if(.., |(awaited, _)| *awaited <= batch).collect();
        drop(waiting);
        for (_, waker) in wakers {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produced(generation: Generation) -> Hold {
        Hold { generation, ..Hold::default() }
    }

    #[test]
    fn replies_wait_for_required_durability() {
        let gate = Gate::default();
        let passage = |logged| gate.passage(Hold { logged, ..Hold::default() }, || Instant::ZERO);
        assert_eq!(passage(9), GateDecision::Open);
        gate.require(Durability::Written);
        gate.kernel_reached(8);
        assert_eq!((passage(8), passage(9)), (GateDecision::Open, GateDecision::Unwritten));
        gate.require(Durability::Synced);
        assert_eq!(passage(8), GateDecision::Wait, "written is not synced");
        gate.disk_reached(8);
        assert_eq!((passage(8), passage(9)), (GateDecision::Open, GateDecision::Wait));
        gate.disk_reached(9);
        gate.disk_reached(3);
        assert_eq!(passage(9), GateDecision::Open, "the synced position never decreases");
        gate.require(Durability::Written);
        assert_eq!(passage(9), GateDecision::Open, "synced implies written");
        gate.require(Durability::Nothing);
        assert_eq!(passage(10), GateDecision::Open);
    }

    #[test]
    fn replies_wait_for_their_batch_until_it_is_abandoned() {
        use GateDecision::{Never, Open, Wait};
        let gate = Gate::default();
        let passage = |batch| gate.passage(Hold { batch, ..Hold::default() }, || Instant::ZERO);
        gate.commit(1);
        assert_eq!([0, 1, 2, 3].map(passage), [Open, Open, Wait, Wait]);
        gate.abandon(2);
        assert_eq!([1, 2, 3].map(passage), [Open, Never, Wait]);
        gate.silence();
        gate.commit(3);
        assert_eq!(passage(3), Never, "committed only by the demotion");
    }

    #[test]
    fn released_replies_outlive_their_generation() {
        use GateDecision::{Never, Open};
        let gate = Gate::default();
        let passage = |hold| gate.passage(hold, || Instant::ZERO);
        gate.release_generation(1);
        gate.silence();
        gate.commit(2);
        assert_eq!([0, 1, 2].map(|batch| passage(Hold { batch, ..produced(0) })), [Open, Open, Never]);
        let joined = Hold::join(Some(produced(0)), Some(produced(1)));
        assert_eq!(joined.map(passage), Some(Never), "the newer reply has no lease");
    }

    #[test]
    fn replies_need_lease_and_current_generation() {
        let gate = Gate::default();
        let at = |ms| move || Instant::from_millis(ms);
        assert_eq!(gate.passage(produced(0), at(1)), GateDecision::Open, "unsupervised");
        gate.set_lease_end(Instant::from_millis(10));
        assert_eq!(gate.passage(produced(0), at(9)), GateDecision::Open);
        assert_eq!(gate.passage(produced(0), at(10)), GateDecision::Wait);
        gate.set_lease_end(Instant::from_millis(20));
        assert_eq!(gate.passage(produced(0), at(10)), GateDecision::Open, "lease renewed");
        gate.silence();
        assert_eq!(gate.passage(produced(0), at(10)), GateDecision::Never);
        gate.set_lease_end(Instant::from_millis(99));
        assert_eq!(
            gate.passage(produced(0), at(10)),
            GateDecision::Never,
            "a new lease does not release old replies"
        );
        assert_eq!(gate.passage(produced(1), at(10)), GateDecision::Open);
    }
}
