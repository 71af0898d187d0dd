//! Active defragmentation: decides when a [`Cycle`] runs and how much time it gets.
//!
//! A cycle changes no data, so it also runs on replicas, during snapshots and while clients are paused.

use crate::base::config::server::defrag::DefragConfig;
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::store::defrag::{Cycle, DefragCounts};
use crate::server::Action;
use crate::server::context::Context;

/// The resolution of the server's timer. One step per period gives the shortest steps that reach the effort.
const PERIOD: Duration = Duration::from_millis(1);
/// For a shorter step, waking the thread costs more than the work.
const STEP_MIN: Duration = Duration::from_micros(100);
/// Elements between two readings of the clock, which take some tens of microseconds.
const BATCH_MAX: u64 = 500;
/// The effort is highest once fragmentation takes resident memory this far above `maxmemory`, because the
/// machine is sized for that limit.
const OVER_LIMIT_PERCENT: u64 = 20;
/// Fragmentation that a cycle leaves behind may be outside the keyspace, so retries back off unless it grows.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(64);

#[derive(Debug, Default)]
pub(crate) struct Defragmenter {
    running: Option<Running>,
    is_purge_requested: bool,
    /// The least fragmentation since the last cycle.
    residual_bytes: u64,
    retry_at: Instant,
    retry_delay: Duration,
    counts: DefragCounts,
    /// The duration of finished cycles.
    total_time: Duration,
}

#[derive(Debug)]
struct Running {
    cycle: Cycle,
    is_purge: bool,
    /// A percentage of time. As in Redis, it does not fall with fragmentation during a cycle.
    effort: u64,
    started: Instant,
    next_step: Instant,
}

#[derive(Clone, Copy)]
struct Usage {
    used: u64,
    resident: u64,
    /// 0: no limit.
    limit: u64,
}

impl Usage {
    fn fragmented_bytes(self) -> u64 {
        self.resident.saturating_sub(self.used)
    }

    /// The least fragmentation that is worth a scan.
    fn significant_bytes(self) -> u64 {
        (self.used / 50).max(1 << 20)
    }

    /// The percentage of time to spend, or `None` below the thresholds.
    fn effort(self, config: &DefragConfig) -> Option<u64> {
        let bytes = self.fragmented_bytes();
        let above_lower = (bytes * 100 / self.used.max(1)).checked_sub(config.threshold_lower)?;
        let range = config.cycle_max.saturating_sub(config.cycle_min);
        let by_ratio =
            range * above_lower / config.threshold_upper.saturating_sub(config.threshold_lower).max(1);
        let over_limit = bytes.min(self.resident.saturating_sub(self.limit));
        let by_limit = range * (over_limit * 100).checked_div(self.limit).unwrap_or(0) / OVER_LIMIT_PERCENT;
        (bytes >= config.ignore_bytes)
            .then(|| (config.cycle_min + by_ratio.max(by_limit)).min(config.cycle_max))
    }
}

impl Running {
    /// Scans for one step and schedules the next. Returns whether the scan is complete.
    fn step(&mut self, cx: &mut Context, now: Now, counts: &mut DefragCounts) -> bool {
        let (config, effort) = (&cx.config.stock.defrag, self.effort as u32);
        let length = (PERIOD * effort / 100).max(STEP_MIN).min(Duration::from_micros(config.cycle_us));
        let batch = config.max_scan_fields.min(BATCH_MAX) as usize;
        let timer = cx.metrics.clock().map(|clock| (clock, clock()));
        let (is_complete, took) = loop {
            let is_complete = self.cycle.step(&mut cx.keyspace, batch, counts);
            let took = timer.map_or(length, |(clock, began)| clock().since(began));
            if is_complete || took >= length {
                break (is_complete, took);
            }
        };
        // Make up for the timer's rounding, but not for a stall, after which clients have their own backlog.
        let lateness = now.mono.since(self.next_step);
        self.next_step = self.next_step + lateness.saturating_sub(2 * PERIOD) + took * 100 / effort;
        cx.note_if_slow(now, "active-defrag-cycle", took);
        is_complete
    }
}

impl Defragmenter {
    /// MEMORY PURGE: releases the empty pages now, and runs one whole cycle even without `activedefrag`.
    pub(crate) fn purge(&mut self, cx: &mut Context) {
        cx.actions.push(Action::PurgeMemory);
        self.is_purge_requested = true;
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.running.as_ref().map(|running| running.next_step)
    }

    pub(crate) fn tick(&mut self, cx: &mut Context, now: Now, used: u64) {
        let config = &cx.config.stock.defrag;
        let usage =
            Usage { used, resident: cx.metrics.stats.resident_bytes, limit: cx.config.memory.max_bytes };
        if self.running.is_none() {
            self.start_if_due(config, now.mono, usage);
        }
        let Some(running) = &mut self.running else { return };
        let is_purging = running.is_purge || self.is_purge_requested;
        if !config.enabled && !is_purging {
            return self.finish(cx, now.mono, usage);
        }
        let wanted = if is_purging { config.cycle_max } else { usage.effort(config).unwrap_or(1) };
        running.effort = running.effort.max(wanted).min(config.cycle_max);
        if now.mono < running.next_step || !running.step(cx, now, &mut self.counts) {
            return;
        }
        if running.cycle.is_moving() || running.cycle.reclaimable_bytes() < usage.significant_bytes() {
            self.finish(cx, now.mono, usage);
        } else {
            running.cycle.start_moving();
        }
    }

    fn start_if_due(&mut self, config: &DefragConfig, now: Instant, usage: Usage) {
        self.residual_bytes = self.residual_bytes.min(usage.fragmented_bytes());
        let has_grown = usage.fragmented_bytes() - self.residual_bytes >= usage.significant_bytes();
        let is_due = config.enabled && (has_grown || now >= self.retry_at) && usage.effort(config).is_some();
        let is_purge = std::mem::take(&mut self.is_purge_requested);
        if is_due || is_purge {
            self.retry_delay =
                if has_grown { RETRY_MIN } else { (self.retry_delay * 2).clamp(RETRY_MIN, RETRY_MAX) };
            self.running =
                Some(Running { cycle: Cycle::default(), is_purge, effort: 1, started: now, next_step: now });
        }
    }

    fn finish(&mut self, cx: &mut Context, now: Instant, usage: Usage) {
        self.total_time += self.current_time(now);
        (self.residual_bytes, self.retry_at) = (usage.fragmented_bytes(), now + self.retry_delay);
        self.running = None;
        cx.actions.push(Action::PurgeMemory);
    }

    fn current_time(&self, now: Instant) -> Duration {
        self.running.as_ref().map_or(Duration::ZERO, |running| now.since(running.started))
    }

    /// The percentage of time that the running cycle may use, or 0.
    pub(crate) fn effort(&self) -> u64 {
        self.running.as_ref().map_or(0, |running| running.effort)
    }

    /// Writes its fields of INFO stats.
    pub(crate) fn info(&self, now: Instant, out: &mut InfoWriter) {
        out.field("active_defrag_hits", self.counts.hits)
            .field("active_defrag_misses", self.counts.misses)
            .field("active_defrag_key_hits", self.counts.key_hits)
            .field("active_defrag_key_misses", self.counts.key_misses)
            .field("total_active_defrag_time", (self.total_time + self.current_time(now)).as_millis())
            .field("current_active_defrag_time", self.current_time(now).as_millis());
    }

    pub(crate) fn reset_stats(&mut self) {
        (self.counts, self.total_time) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{Str, Value};

    #[test]
    fn effort_follows_the_thresholds_and_maxmemory() {
        let effort = |used: u64, resident: u64, limit: u64| {
            Usage { used: used << 20, resident: resident << 20, limit: limit << 20 }
                .effort(&DefragConfig::default())
        };
        assert_eq!([effort(10, 100, 0), effort(2000, 2190, 0), effort(10, 0, 0)], [None; 3]);
        assert_eq!([1100, 1550, 9000].map(|resident| effort(1000, resident, 0)), [1, 13, 25].map(Some));
        assert_eq!([1000, 2000].map(|limit| effort(1000, 1200, limit)), [25, 3].map(Some));
    }

    #[test]
    fn useless_cycles_back_off_until_fragmentation_grows() {
        let (mut cx, mut defrag) = (Context::for_test(), Defragmenter::default());
        cx.config.stock.defrag.enabled = true;
        let cycles = (0..22).filter(|&second| {
            cx.metrics.stats.resident_bytes = if second < 20 { 500 << 20 } else { 600 << 20 };
            defrag.tick(&mut cx, Now::at_millis(second * 1000), 100 << 20);
            cx.actions.pop().is_some()
        });
        assert_eq!(cycles.collect::<Vec<_>>(), [0, 1, 3, 7, 15, 20, 21]);
    }

    #[test]
    fn steps_are_paced_and_only_a_purge_runs_while_disabled() {
        let (mut cx, mut defrag, now) = (Context::for_test(), Defragmenter::default(), Now::at_millis(0));
        (0..2000_u32)
            .for_each(|key| _ = cx.keyspace.insert(0, &key.to_le_bytes(), Value::Str(Str::int(1)), None));
        (cx.config.stock.defrag.enabled, cx.metrics.stats.resident_bytes) = (true, 1100 << 20);
        defrag.tick(&mut cx, now, 1000 << 20);
        assert_eq!((defrag.effort(), defrag.next_wakeup()), (1, Some(now.mono + STEP_MIN * 100)));
        cx.config.stock.defrag.enabled = false;
        defrag.tick(&mut cx, now, 1000 << 20);
        assert_eq!((defrag.effort(), defrag.next_wakeup()), (0, None));
        defrag.purge(&mut cx);
        defrag.tick(&mut cx, now, 1000 << 20);
        assert_eq!((defrag.effort(), defrag.next_wakeup()), (25, Some(now.mono + PERIOD)));
    }
}
