//! The pacing policy for snapshots, whether they go to a file or to replicas. Every rate, slice size and pause
//! is decided here. Callers report times and sizes, and follow the answer.
//!
//! A snapshot is serialized in slices. While clients are active, the I/O thread that has just replied takes
//! the next slice in the idle period that follows, which postpones the slices driven by ticks. No request then
//! waits for another thread, and the work that the slice triggers (the file writer, a replica on the same
//! host) falls into the same idle period. Ticks take over when there are too few idle periods, so progress
//! never depends on them.
//!
//! [`Pacer`] lives in the engine. [`IdleDetector`] and `YieldBudget` hold the state that belongs to a single
//! thread, so that the thread does not need the engine lock to consult it.

mod idle;
mod scan;

pub(crate) use idle::IdleDetector;
pub(crate) use scan::ScanPacer;

use crate::base::stdx::time::{Duration, Instant};
use crate::data::store::SliceSize;

/// About 0.1 ms of work. One such slice costs clients less than two of half the size, because each slice
/// wakes other threads.
const IDLE_SLICE: SliceSize = SliceSize { entries: 1024, bytes: 104 * 1024 };
/// A file has no replica that competes for the same idle period, so its slices are larger.
const FILE_IDLE_SLICE: SliceSize = SliceSize { entries: 2048, bytes: 240 * 1024 };
/// Each idle slice postpones the next tick by this much, which sets the rate to about 110 MB/s for a full sync
/// and 240 MB/s for a file.
const TICK_DELAY_PER_SLICE: Duration = Duration::from_millis(1);
/// Maximum total postponement of the next tick, so that ticks take over within this time when clients stop
/// sending.
const LEAD_MAX: Duration = Duration::from_millis(10);
/// Minimum average interval between idle slices; at most 2 run back to back. After a stall, slices catch up
/// only slowly, because clients have their own backlog then.
const SLICE_GAP: Duration = Duration::from_micros(800);

/// A slice driven by a tick holds the engine for tens of microseconds.
const FILE_TICK_SLICE: SliceSize = SliceSize::of_entries(500);
const SYNC_TICK_SLICE: SliceSize = SliceSize::of_entries(512);
/// Slices per burst of a full sync. Waiting clients run between slices.
const SYNC_BURST_SLICES: usize = 8;
/// The pause after each burst.
const SYNC_TICK_INTERVAL: Duration = Duration::from_millis(1);

/// The replication stream is buffered until the snapshot is sent. Ticks are postponed only if the snapshot
/// grows at least this many times as fast as that buffer.
const SNAPSHOT_PER_STREAM_MIN: u64 = 10;
/// Ticks are also not postponed if the projected buffer exceeds the replica output limit divided by this,
/// because a disconnected replica restarts its sync.
const LIMIT_PER_STREAM_MIN: u64 = 2;
/// This many buffered bytes are too few to estimate the growth rate.
const STREAM_BYTES_IGNORED: u64 = 256 * 1024;

/// A snapshot that keeps more memory allocated is no longer paced.
const HELD_BYTES_MAX: usize = 2 << 20;
/// A pipeline is interrupted when its writes have added this much to that memory.
pub(crate) const BURST_BYTES_MAX: usize = 512 * 1024;
/// The slice that follows such a burst. It is larger, so that the memory falls, and does not advance the scan much.
pub(crate) const CATCH_UP_SLICE: SliceSize = SliceSize { entries: 1, bytes: 2 * BURST_BYTES_MAX };

/// File write rate limit, a little above that of a forked Redis child. A VM host charges disk I/O to the CPU quota,
/// and AOF fsyncs need the same disk.
const WRITE_BYTES_PER_SECOND_MAX: u64 = 300_000_000;
/// Caps the file writer's pause. Snapshot chunks grow when client writes outpace the snapshot, and the pause
/// must not grow with them.
const WRITE_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Decides when the next slice of a snapshot is due, and how large it is.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    next_tick: Instant,
    /// Time of the next idle slice if slices were evenly spaced.
    next_idle_slice: Instant,
    /// Full sync slices taken by ticks, which gives the position within a burst.
    sync_slices: usize,
}

/// Progress of a full sync.
pub(crate) struct SyncProgress {
    pub(crate) snapshot_bytes: u64,
    pub(crate) keys_written: u64,
    pub(crate) keys_total: u64,
    /// Bytes of the replication stream that wait for the end of the snapshot.
    pub(crate) buffered_bytes: u64,
    /// The output buffer limit of a replica.
    pub(crate) buffer_limit: u64,
}

impl Pacer {
    pub(crate) fn next_tick(&self) -> Instant {
        self.next_tick
    }

    /// Returns the slice that is due in this idle period, if any, and counts it as taken.
    pub(crate) fn take_idle_slice(&mut self, now: Instant) -> Option<SliceSize> {
        let postponed = self.next_tick.max(now) + TICK_DELAY_PER_SLICE;
        if postponed > now + LEAD_MAX || self.next_idle_slice > now + SLICE_GAP {
            return None;
        }
        self.next_tick = postponed;
        self.next_idle_slice = self.next_idle_slice.max(now) + SLICE_GAP;
        Some(IDLE_SLICE)
    }

    /// Like `take_idle_slice`, for a file.
    pub(crate) fn take_file_idle_slice(&mut self, now: Instant) -> Option<SliceSize> {
        self.take_idle_slice(now).map(|_| FILE_IDLE_SLICE)
    }

    /// The slice of a file that is due on this tick, if any. The writer's pauses limit the rate.
    pub(crate) fn file_tick_slice(&self, now: Instant) -> Option<SliceSize> {
        (self.next_tick <= now).then_some(FILE_TICK_SLICE)
    }

    /// How long the file writer sleeps after writing `bytes`, which took `elapsed` and used `cpu_time`. It uses
    /// at most half a core: under a CPU quota, one more busy thread gets the whole process throttled for tens of
    /// milliseconds. Time spent waiting for the disk counts as sleep.
    pub(crate) fn write_pause(elapsed: Duration, cpu_time: Duration, bytes: usize) -> Duration {
        let at_rate_limit = Duration::from_micros(bytes as u64 * 1_000_000 / WRITE_BYTES_PER_SECOND_MAX);
        at_rate_limit.max(cpu_time * 2).saturating_sub(elapsed).min(WRITE_PAUSE_MAX)
    }

    /// Makes the first burst a single slice, so that idle periods can take over in the pause after it.
    pub(crate) fn sync_started(&mut self) {
        self.sync_slices = SYNC_BURST_SLICES - 1;
    }

    /// Returns whether a tick of the full sync is due, and if so schedules the next one.
    pub(crate) fn take_sync_tick(&mut self, now: Instant) -> bool {
        let is_due = self.next_tick <= now;
        if is_due {
            self.next_tick = now + SYNC_TICK_INTERVAL;
        }
        is_due
    }

    /// Returns the slice for a tick of the full sync. Within a burst, the next tick is due immediately.
    pub(crate) fn take_sync_slice(&mut self, now: Instant) -> SliceSize {
        self.sync_slices += 1;
        if !self.sync_slices.is_multiple_of(SYNC_BURST_SLICES) {
            self.next_tick = now;
        }
        SYNC_TICK_SLICE
    }

    pub(crate) fn holds_too_much(snapshot_bytes: usize) -> bool {
        snapshot_bytes > HELD_BYTES_MAX
    }

    /// Whether a full sync must run at the rate of ticks, instead of the lower rate of idle periods.
    pub(crate) fn is_sync_urgent(progress: &SyncProgress) -> bool {
        let buffered = progress.buffered_bytes.saturating_sub(STREAM_BYTES_IGNORED);
        let written = progress.keys_written.max(1);
        let projected = buffered.saturating_mul(written.max(progress.keys_total)) / written;
        buffered > progress.snapshot_bytes / SNAPSHOT_PER_STREAM_MIN
            || projected > progress.buffer_limit / LIMIT_PER_STREAM_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_pause_limits_cpu_and_disk_use_and_is_capped() {
        let ms = Duration::from_millis;
        assert_eq!(Pacer::write_pause(ms(3), ms(3), 1000), ms(3));
        assert_eq!(Pacer::write_pause(ms(9), ms(3), 1000), ms(0));
        assert_eq!(Pacer::write_pause(ms(1), ms(1), 2_400_000), ms(7));
        assert_eq!(Pacer::write_pause(ms(1), ms(1), 1 << 30), WRITE_PAUSE_MAX);
    }

    #[test]
    fn full_sync_pauses_after_its_first_slice_and_then_after_each_burst() {
        let mut pacer = Pacer::default();
        pacer.sync_started();
        let bursts = [1, 2, 3].map(Instant::from_millis).map(|now| {
            std::iter::from_fn(|| pacer.take_sync_tick(now).then(|| pacer.take_sync_slice(now))).count()
        });
        assert_eq!(bursts, [1, SYNC_BURST_SLICES, SYNC_BURST_SLICES]);
    }
}
