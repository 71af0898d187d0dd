//! Ordered queue of bytes and control items for the AOF writer. The engine pushes at the end of each turn,
//! and a single writer drains it.
//!
//! No wakeup is lost between a push and a wait. The queue is unbounded: the engine refuses writes based on
//! [`Queue::waiting_bytes`]. It does not depend on files or threads.

use crate::base::config::server::aof::Fsync;
use crate::base::model::fsync_stats::FsyncStats;
use crate::base::stdx::buffer::{BufferCounter, BufferKind, Charge};
use crate::base::stdx::time::Duration;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

/// Larger buffers are freed instead of reused.
const SPARE_BYTES_MAX: usize = 256 << 10;
/// Consecutive pushes are merged into one item up to this size.
const ITEM_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// `end` is the AOF position after these bytes.
    Bytes { bytes: Vec<u8>, end: u64 },
    /// Switches to a new file. If `fresh` is set, the new base file will replace all earlier data, so earlier
    /// writes need not be completed.
    Rotate { fresh: bool, at: u64 },
    /// The base file started at the last rotation is on disk and replaces the older files.
    BaseReady,
    /// Closes the file. No bytes follow until a `Rotate` with `fresh` set.
    Close,
}

#[derive(Debug)]
struct Inner {
    items: VecDeque<Item>,
    end: u64,
    closing: bool,
    /// Whether pushing bytes wakes the writer. If not, the thread that is about to send replies writes them.
    eager: bool,
    /// A buffer kept for reuse.
    spare: Vec<u8>,
    /// The capacity of `spare` and of all items that are not done. [`Item`] is released with a plain vector.
    memory: Charge,
    waker: Option<Waker>,
}

/// Settings of the AOF writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub fsync: Fsync,
    /// fsync is suspended while a snapshot is written.
    pub paused: bool,
    /// Keep files that a new base file has replaced.
    pub keeps_history: bool,
    /// Disk operations that take this long are reported. 0 disables reporting.
    pub slow_ms: u64,
}

#[derive(Debug)]
pub struct Queue {
    inner: Mutex<Inner>,
    policy: Mutex<Policy>,
    waiting: AtomicU64,
    files: AtomicU64,
    /// A client in WAITAOF or a `sync-disk` master needs fsync notifications.
    watched: AtomicBool,
    /// The position up to which an fsync is wanted now, whatever the policy.
    sync_requested: AtomicU64,
    fsyncs: Mutex<FsyncStats>,
}

impl Default for Queue {
    fn default() -> Self {
        Queue::counted_in(&BufferCounter::default())
    }
}

impl Queue {
    pub(super) fn counted_in(buffers: &BufferCounter) -> Self {
        Queue {
            inner: Mutex::new(Inner {
                items: VecDeque::new(),
                end: 0,
                closing: false,
                eager: false,
                spare: Vec::new(),
                memory: buffers.charge(BufferKind::Aof, 0),
                waker: None,
            }),
            policy: Mutex::new(Policy {
                fsync: Fsync::EverySecond,
                paused: false,
                // Keep files until the policy is set, because deletion is irreversible.
                keeps_history: true,
                slow_ms: 0,
            }),
            waiting: AtomicU64::new(0),
            files: AtomicU64::new(0),
            watched: AtomicBool::new(false),
            sync_requested: AtomicU64::new(0),
            fsyncs: Mutex::default(),
        }
    }

    /// Appends AOF bytes.
    #[cfg(test)]
    pub(crate) fn push(&self, bytes: &[u8]) {
        self.append(&mut bytes.to_vec());
    }

    /// Takes the bytes and leaves an empty vector. It copies them only to merge them with an item that still waits.
    pub(super) fn append(&self, bytes: &mut Vec<u8>) {
        self.waiting.fetch_add(bytes.len() as u64, Ordering::AcqRel);
        let eager = |inner: &Inner| inner.eager;
        self.change_and_wake_if(eager, |inner| {
            inner.end += bytes.len() as u64;
            let position = inner.end;
            match inner.items.back_mut() {
                Some(Item::Bytes { bytes: tail, end }) if tail.len() + bytes.len() <= ITEM_BYTES_MAX => {
                    let capacity = tail.capacity();
                    tail.append(bytes);
                    inner.memory.replace_allocation(capacity, tail.capacity());
                    *end = position;
                }
                _ => {
                    let mut next = std::mem::take(&mut inner.spare);
                    inner.memory.replace_allocation(next.capacity(), bytes.capacity());
                    next.reserve(bytes.len().min(SPARE_BYTES_MAX));
                    inner
                        .items
                        .push_back(Item::Bytes { bytes: std::mem::replace(bytes, next), end: position });
                }
            }
        });
    }

    pub(crate) fn record_fsync(&self, took: Duration, delays_replies: bool) {
        self.fsyncs.lock().record(took, delays_replies);
    }

    pub(crate) fn fsyncs(&self) -> FsyncStats {
        *self.fsyncs.lock()
    }

    /// Advances the position without data. A fresh rotation must follow, whose base file makes it durable.
    pub(super) fn skip_position(&self) {
        self.inner.lock().end += 1;
    }

    pub(crate) fn rotate(&self, fresh: bool) {
        self.change(|inner| inner.items.push_back(Item::Rotate { fresh, at: inner.end }));
    }

    pub(crate) fn base_ready(&self) {
        self.change(|inner| inner.items.push_back(Item::BaseReady));
    }

    pub(crate) fn close(&self) {
        self.change(|inner| inner.items.push_back(Item::Close));
    }

    /// Tells the writer to write and fsync the remaining items, then exit.
    pub(crate) fn finish(&self) {
        self.change(|inner| inner.closing = true);
    }

    /// Takes all items and returns whether the queue is closing. If it is empty, `waker` is woken once by the
    /// next control item, or by the next bytes under `appendfsync always`.
    pub fn take(&self, waker: &Waker) -> (VecDeque<Item>, bool) {
        let mut inner = self.inner.lock();
        if inner.items.is_empty() && !inner.closing {
            inner.waker = Some(waker.clone());
        }
        (std::mem::take(&mut inner.items), inner.closing)
    }

    /// Takes the first item if it is `Item::Bytes`.
    pub(crate) fn take_bytes(&self) -> Option<Item> {
        let mut inner = self.inner.lock();
        match inner.items.front() {
            Some(Item::Bytes { .. }) => inner.items.pop_front(),
            _ => None,
        }
    }

    /// Wakes the writer if it is waiting.
    pub(crate) fn call(&self) {
        self.change(|_| {});
    }

    /// Marks `bytes` as processed and recycles the buffer.
    pub fn done(&self, mut bytes: Vec<u8>) {
        self.waiting.fetch_sub(bytes.len() as u64, Ordering::AcqRel);
        let capacity = bytes.capacity();
        if capacity <= SPARE_BYTES_MAX {
            let mut inner = self.inner.lock();
            if inner.spare.capacity() == 0 {
                bytes.clear();
                inner.spare = bytes;
                return;
            }
        }
        drop(bytes);
        self.inner.lock().memory.replace_allocation(capacity, 0);
    }

    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.waiting.load(Ordering::Acquire)
    }

    /// Sets the total size of the AOF files, as reported by the writer.
    pub fn set_files_bytes(&self, bytes: u64) {
        self.files.store(bytes, Ordering::Release);
    }

    pub(crate) fn files_bytes(&self) -> u64 {
        self.files.load(Ordering::Acquire)
    }

    pub fn policy(&self) -> Policy {
        *self.policy.lock()
    }

    pub(crate) fn set_policy(&self, policy: Policy) {
        if std::mem::replace(&mut *self.policy.lock(), policy) != policy {
            // Wake the writer now, because held replies may depend on the new policy.
            self.change(|inner| inner.eager = policy.fsync == Fsync::Always);
        }
    }

    /// Makes the writer fsync up to `position`, which must be queued already.
    pub(crate) fn request_sync(&self, position: u64) {
        self.sync_requested.fetch_max(position, Ordering::AcqRel);
        self.call();
    }

    pub fn requested_sync(&self) -> u64 {
        self.sync_requested.load(Ordering::Acquire)
    }

    pub(crate) fn watch(&self, watched: bool) {
        self.watched.store(watched, Ordering::Release);
    }

    pub fn is_watched(&self) -> bool {
        self.watched.load(Ordering::Acquire)
    }

    fn change(&self, edit: impl FnOnce(&mut Inner)) {
        self.change_and_wake_if(|_| true, edit);
    }

    fn change_and_wake_if(&self, should_wake: impl FnOnce(&Inner) -> bool, edit: impl FnOnce(&mut Inner)) {
        let waker = {
            let mut inner = self.inner.lock();
            edit(&mut inner);
            if should_wake(&inner) { inner.waker.take() } else { None }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_merged_but_not_across_control_items() {
        let queue = Queue::default();
        queue.push(b"ab");
        queue.push(b"c");
        queue.rotate(false);
        queue.push(b"d");
        assert_eq!(queue.waiting_bytes(), 4);
        let (items, closing) = queue.take(Waker::noop());
        let bytes = |text: &[u8], end| Item::Bytes { bytes: text.to_vec(), end };
        assert_eq!(items, [bytes(b"abc", 3), Item::Rotate { fresh: false, at: 3 }, bytes(b"d", 4)]);
        assert!(!closing && queue.take(Waker::noop()).0.is_empty());
        queue.done(b"abc".to_vec());
        queue.done(b"d".to_vec());
        assert_eq!(queue.waiting_bytes(), 0);
        queue.push(b"e");
        queue.close();
        assert_eq!(queue.take_bytes(), Some(bytes(b"e", 5)));
        assert_eq!(queue.take_bytes(), None, "control items are left for the writer");
    }
}
