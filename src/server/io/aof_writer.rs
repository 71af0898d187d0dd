//! The AOF writer. With `appendfsync always`, the writer thread writes and fsyncs the engine's queue, and all
//! waiting commands share one fsync. With `everysec` and `no`, the thread that is about to reply writes the
//! queue itself, because waking another thread costs more than the write; with `everysec` the writer thread
//! fsyncs every second. Only the writer thread rotates or replaces files.
//!
//! Invariants:
//! - Bytes are written in order, whichever thread writes them.
//! - A position is reported as written or fsynced only after it is.
//! - After a failed fsync the file is not trusted until a new base is installed, because a second fsync would
//!   succeed without writing anything.
//! - No reply waits for an `everysec` fsync.

use crate::base::config::server::aof::Fsync;
use crate::server::io::disk::aof::Log;
use crate::server::persistence::aof::AofWriterEvent;
use crate::server::persistence::aof::queue::{Item, Policy, Queue};
use crate::server::{Gate, Input};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

const SYNC_PERIOD: Duration = Duration::from_secs(1);
/// Minimum interval between checks for a due fsync, to avoid busy waiting.
const SYNC_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_millis(200);
/// Long enough to wait for another thread's write, but not for a file rotation.
const LOCK_TIMEOUT: Duration = Duration::from_micros(100);
/// Maximum time that shutdown waits for the disk.
const FINISH_MAX: Duration = Duration::from_secs(10);

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Handle to the AOF writer, used by the threads that reply to clients.
pub(crate) struct AofWriter {
    shared: Arc<Shared>,
    ended: Mutex<Receiver<()>>,
}

impl AofWriter {
    pub(crate) fn start(
        log: Log,
        queue: Arc<Queue>,
        gate: Arc<Gate>,
        notify: impl Fn(Input) + Send + Sync + 'static,
    ) -> std::io::Result<AofWriter> {
        let (sender, ended) = channel();
        let state = WriterState {
            discards_writes: !log.is_open(),
            log,
            pending: VecDeque::new(),
            written: 0,
            synced: 0,
            last_sync: Instant::now(),
            write_failed: false,
            has_base: true,
            is_parked: false,
        };
        let notify = Box::new(move |event| notify(Input::Log(event)));
        let shared = Arc::new(Shared { queue, gate, notify, state: Mutex::new(state) });
        let writer = shared.clone();
        std::thread::Builder::new().name("append-log".into()).spawn(move || {
            writer.run();
            let _ = sender.send(());
        })?;
        Ok(AofWriter { shared, ended: Mutex::new(ended) })
    }

    /// Writes queued bytes up to the next file change. If that is not possible now, the writer thread does it
    /// and the reply gate opens later.
    pub(crate) fn write_now(&self) {
        self.shared.write_now();
    }

    /// Like `write_now`, for queued bytes that no reply will flush.
    pub(crate) fn write_if_waiting(&self) {
        let queue = &self.shared.queue;
        if queue.waiting_bytes() > 0 && queue.policy().fsync != Fsync::Always {
            self.shared.write_now();
        }
    }

    /// Waits until the queue is on disk or writing has failed. Returns false on timeout.
    pub(crate) fn finish(&self) -> bool {
        self.shared.queue.finish();
        self.ended.lock().recv_timeout(FINISH_MAX).is_ok()
    }
}

struct Shared {
    queue: Arc<Queue>,
    gate: Arc<Gate>,
    notify: Box<dyn Fn(AofWriterEvent) + Send + Sync>,
    /// Held from dequeuing until the write completes, which preserves the order.
    state: Mutex<WriterState>,
}

struct WriterState {
    log: Log,
    /// Dequeued but not yet processed.
    pending: VecDeque<Item>,
    /// Positions up to which the AOF is written and fsynced.
    written: u64,
    synced: u64,
    last_sync: Instant,
    write_failed: bool,
    /// Writes are discarded, because an fsync failed or the AOF is closed.
    discards_writes: bool,
    /// Whether written positions may be reported. False from a fresh rotation until its base is installed.
    has_base: bool,
    /// The writer thread has nothing to fsync and is parked until woken.
    is_parked: bool,
}

impl Shared {
    fn run(&self) {
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        loop {
            let (idle, closing, write_failed) = {
                let mut state = self.state.lock();
                let (items, closing) = self.queue.take(&waker);
                state.log.set_keeps_history(self.queue.policy().keeps_history);
                let idle = items.is_empty() && state.pending.is_empty();
                state.pending.extend(items);
                state.drop_superseded(self);
                state.process_pending(self);
                self.queue.set_files_bytes(state.log.bytes());
                (idle, closing, state.write_failed)
            };
            self.sync_if_due(closing);
            if closing {
                return;
            }
            if write_failed {
                std::thread::park_timeout(RETRY);
            } else if idle {
                let until_sync = {
                    let mut state = self.state.lock();
                    let until_sync = state.until_sync(self.queue.policy());
                    state.is_parked = until_sync.is_none();
                    until_sync
                };
                match until_sync {
                    Some(left) => std::thread::park_timeout(left),
                    None => std::thread::park(),
                }
            }
        }
    }

    fn write_now(&self) {
        // If the lock is held, another thread is writing (perhaps without the newest bytes) or a slow file
        // change is in progress. Leave the work to the writer thread.
        let Some(mut state) = self.state.try_lock_for(LOCK_TIMEOUT) else { return self.queue.call() };
        if state.write_failed || !state.pending.is_empty() {
            return self.queue.call();
        }
        while let Some(Item::Bytes { bytes, end }) = self.queue.take_bytes() {
            if !state.write(self, bytes, end) {
                return self.queue.call();
            }
        }
        self.queue.set_files_bytes(state.log.bytes());
        if std::mem::take(&mut state.is_parked) {
            drop(state);
            self.queue.call();
        }
    }

    /// Reports a slow operation to the LATENCY monitor.
    fn note_slow(&self, event: &'static str, began: Instant) {
        let slow_ms = self.queue.policy().slow_ms;
        let took = began.elapsed();
        if slow_ms > 0 && took.as_millis() >= u128::from(slow_ms) {
            (self.notify)(AofWriterEvent::Slow { event, took });
        }
    }

    /// Fsyncs without holding the lock, so that other threads can keep writing.
    fn sync_if_due(&self, closing: bool) {
        let policy = self.queue.policy();
        let (file, written, is_requested) = {
            let mut state = self.state.lock();
            if state.written == state.synced || state.discards_writes {
                return;
            }
            let is_period_elapsed = state.last_sync.elapsed() >= SYNC_PERIOD;
            match policy.fsync {
                _ if closing || state.synced < self.queue.requested_sync() => {}
                // No position is reported as durable during the pause. The queue wakes this thread when it
                // ends.
                _ if policy.paused => return,
                Fsync::Always => {}
                Fsync::EverySecond if is_period_elapsed => {}
                Fsync::EverySecond | Fsync::Never => return,
            }
            state.last_sync = Instant::now();
            (state.log.file(), state.written, state.synced < self.queue.requested_sync())
        };
        let began = Instant::now();
        let result = file.map_or(Ok(()), |file| file.sync_data());
        self.queue.record_fsync(began.elapsed(), is_requested || policy.fsync == Fsync::Always);
        if policy.fsync == Fsync::Always {
            self.note_slow("aof-fsync-always", began);
        }
        self.state.lock().synced(self, written, result);
    }
}

impl WriterState {
    /// Drops the items before the last fresh rotation, which supersedes them.
    fn drop_superseded(&mut self, shared: &Shared) {
        let fresh = |item: &Item| matches!(item, Item::Rotate { fresh: true, .. });
        let Some(last) = self.pending.iter().rposition(fresh) else { return };
        for item in self.pending.drain(..last) {
            if let Item::Bytes { bytes, .. } = item {
                shared.queue.done(bytes);
            }
        }
    }

    fn process_pending(&mut self, shared: &Shared) {
        while let Some(item) = self.pending.pop_front() {
            match item {
                Item::Bytes { bytes, end } => {
                    if !self.write(shared, bytes, end) {
                        self.install_base_early(shared);
                        return;
                    }
                }
                Item::Rotate { fresh, at } => self.rotate(shared, fresh, at),
                Item::BaseReady => self.install_base(shared),
                Item::Close => {
                    self.sync(shared);
                    self.log.close();
                    self.discards_writes = true;
                    self.recovered(shared);
                }
            }
        }
    }

    /// Returns false on failure and requeues the bytes at the front for a retry.
    fn write(&mut self, shared: &Shared, bytes: Vec<u8>, end: u64) -> bool {
        let began = Instant::now();
        let result = if self.discards_writes { Ok(()) } else { self.log.append(&bytes) };
        shared.note_slow("aof-write", began);
        if let Err(error) = result {
            self.write_failed = true;
            (shared.notify)(AofWriterEvent::Failed(error.to_string()));
            self.pending.push_front(Item::Bytes { bytes, end });
            return false;
        }
        self.written = end;
        shared.queue.done(bytes);
        self.recovered(shared);
        if self.has_base && !self.discards_writes {
            shared.gate.kernel_reached(end);
        }
        true
    }

    /// Installs a finished base ahead of bytes that failed to write, to free the space of the files it
    /// replaces. Those bytes belong to the incremental file that was opened with that base.
    fn install_base_early(&mut self, shared: &Shared) {
        let is_mark = |item: &Item| !matches!(item, Item::Bytes { .. });
        let mark = self.pending.iter().position(is_mark);
        if let Some(mark) = mark.filter(|&mark| self.pending.get(mark) == Some(&Item::BaseReady)) {
            self.pending.remove(mark);
            self.install_base(shared);
        }
    }

    fn recovered(&mut self, shared: &Shared) {
        if std::mem::take(&mut self.write_failed) {
            (shared.notify)(AofWriterEvent::Recovered);
        }
    }

    fn rotate(&mut self, shared: &Shared, fresh: bool, at: u64) {
        if !fresh {
            self.sync(shared);
        }
        if self.discards_writes && !fresh {
            (shared.notify)(AofWriterEvent::RotateFailed("the AOF is no longer being written".into()));
            return;
        }
        match self.log.rotate(fresh) {
            Ok(sync_result) => {
                self.written = at;
                self.discards_writes = false;
                self.has_base &= !fresh;
                self.recovered(shared);
                if sync_result.is_err() {
                    self.synced(shared, at, sync_result);
                }
            }
            Err(error) => {
                self.discards_writes |= fresh;
                (shared.notify)(AofWriterEvent::RotateFailed(error.to_string()));
            }
        }
    }

    fn install_base(&mut self, shared: &Shared) {
        let result = self.log.take_base().map_err(|error| error.to_string());
        let taken = result.is_ok();
        (shared.notify)(AofWriterEvent::Rewritten(result.map(|()| self.log.bytes())));
        if taken {
            // The base contains all earlier writes whose durability was uncertain.
            self.has_base = true;
            self.sync(shared);
        }
    }

    fn until_sync(&self, policy: Policy) -> Option<Duration> {
        let waits = self.written > self.synced && !self.discards_writes && !policy.paused;
        (waits && policy.fsync == Fsync::EverySecond)
            .then(|| SYNC_PERIOD.saturating_sub(self.last_sync.elapsed()).max(SYNC_CHECK_INTERVAL_MIN))
    }

    /// Fsyncs while holding the lock, before a file change.
    fn sync(&mut self, shared: &Shared) {
        if self.discards_writes {
            return;
        }
        self.last_sync = Instant::now();
        let (result, written) = (self.log.sync(), self.written);
        self.synced(shared, written, result);
    }

    fn synced(&mut self, shared: &Shared, position: u64, result: std::io::Result<()>) {
        match result {
            Ok(()) => self.report_synced(shared, position),
            Err(error) => {
                self.discards_writes = true;
                (shared.notify)(AofWriterEvent::Poisoned(format!("fsync failed ({error})")));
            }
        }
    }

    fn report_synced(&mut self, shared: &Shared, position: u64) {
        self.synced = position;
        if !self.has_base {
            return;
        }
        shared.gate.disk_reached(position);
        if shared.queue.is_watched() {
            (shared.notify)(AofWriterEvent::Synced);
        }
    }
}
