//! What a server has recently spent its time on, from the counters in its INFO. This tells a server that is busy
//! with its clients' requests from one that cannot run.

use super::delays::LATE_BY;
use crate::base::model::fsync_stats::FsyncStats;
use crate::base::model::info::Info;
use crate::base::stdx::time::{Duration, Instant};
use std::collections::{BTreeMap, VecDeque};

const READINGS_MAX: usize = 12;
const COMMANDS_MAX: usize = 1024;
/// Command times are wall-clock times, which starvation inflates too. Only a high mean shows a slow command.
const SLOW_COMMAND_US: u64 = 2000;

#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Instant,
    cpu_s: f64,
    /// Since the first reading.
    slow_commands_us: u64,
    input_bytes: u64,
    output_bytes: u64,
    fsyncs: FsyncStats,
    /// Stock servers from 7.2 on: iterations of the event loop, and their time outside commands.
    loop_cycles: u64,
    loop_overhead_us: u64,
    is_saving: bool,
}

#[derive(Debug, Default)]
pub(super) struct UsageWindow {
    readings: VecDeque<Reading>,
    /// Calls and microseconds of each command at the last reading.
    commands: BTreeMap<String, (u64, u64)>,
}

/// The use of resources during `span`. A share of 1 is the whole span.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub span: Duration,
    pub cpu_share: f64,
    pub slow_command_share: f64,
    pub input_bytes_per_s: f64,
    pub output_bytes_per_s: f64,
    pub fsyncs: FsyncStats,
    pub was_saving: bool,
}

impl Usage {
    pub(super) fn network_bytes_per_s(&self) -> f64 {
        self.input_bytes_per_s + self.output_bytes_per_s
    }
}

impl UsageWindow {
    /// Ignores a reply without CPU times. Load cannot be ruled out for such a server.
    pub(super) fn record(&mut self, now: Instant, info: &Info<'_>) {
        let seconds = |field| info.get(field)?.parse::<f64>().ok().filter(|seconds| seconds.is_finite());
        let Some((system_s, user_s)) = seconds("used_cpu_sys").zip(seconds("used_cpu_user")) else { return };
        let count = |field| info.offset(field).unwrap_or(0);
        let slow_us = self.update_commands(info);
        let last = self.readings.back();
        let reading = Reading {
            at: now,
            cpu_s: system_s + user_s,
            slow_commands_us: last.map_or(0, |last| last.slow_commands_us.saturating_add(slow_us)),
            input_bytes: count("total_net_input_bytes"),
            output_bytes: count("total_net_output_bytes"),
            fsyncs: FsyncStats::read(info),
            loop_cycles: count("eventloop_cycles"),
            loop_overhead_us: count("eventloop_duration_sum")
                .saturating_sub(count("eventloop_duration_cmd_sum")),
            is_saving: count("rdb_bgsave_in_progress") > 0 || count("aof_rewrite_in_progress") > 0,
        };
        // CONFIG RESETSTAT would hide the load.
        if last.is_some_and(|last| last.output_bytes > reading.output_bytes) {
            self.readings.clear();
        } else if self.readings.len() == READINGS_MAX {
            self.readings.pop_front();
        }
        self.readings.push_back(reading);
    }

    /// Returns the microseconds spent in slow commands since the last reading.
    fn update_commands(&mut self, info: &Info<'_>) -> u64 {
        let commands = info.fields().filter_map(|(field, line)| {
            // The measurement itself is not load.
            let name = field.strip_prefix("cmdstat_").filter(|name| *name != "info")?;
            let value =
                |key: &str| line.split(',').find_map(|pair| pair.strip_prefix(key)?.parse::<u64>().ok());
            Some((name.to_owned(), (value("calls=")?, value("usec=")?)))
        });
        let before = std::mem::replace(&mut self.commands, commands.take(COMMANDS_MAX).collect());
        let slow = self.commands.iter().filter_map(|(name, (calls, total_us))| {
            let (calls_before, before_us) = before.get(name).copied().unwrap_or_default();
            let spent_us = total_us.saturating_sub(before_us);
            (spent_us / calls.saturating_sub(calls_before).max(1) >= SLOW_COMMAND_US).then_some(spent_us)
        });
        slow.fold(0, u64::saturating_add)
    }

    /// The usage from `start` on, as far as the readings reach back. `None` without two readings.
    pub(super) fn since(&self, start: Instant) -> Option<Usage> {
        let from = self.readings.iter().rposition(|reading| reading.at <= start).unwrap_or(0);
        let (first, last) = (self.readings.get(from)?, self.readings.back()?);
        let span = last.at.since(first.at);
        let per_second = |before: u64, after: u64| after.saturating_sub(before) as f64 / span.as_secs_f64();
        (!span.is_zero()).then(|| Usage {
            span,
            cpu_share: (last.cpu_s - first.cpu_s).max(0.0) / span.as_secs_f64(),
            slow_command_share: per_second(first.slow_commands_us, last.slow_commands_us) / 1e6,
            input_bytes_per_s: per_second(first.input_bytes, last.input_bytes),
            output_bytes_per_s: per_second(first.output_bytes, last.output_bytes),
            fsyncs: last.fsyncs.since(first.fsyncs),
            was_saving: self.readings.range(from..).any(|reading| reading.is_saving),
        })
    }

    /// Whether the event loop was slow outside commands in both of the last intervals. A stock server waits for
    /// its disk there.
    pub(super) fn is_loop_blocked(&self) -> bool {
        let newest_first = || self.readings.iter().rev();
        let blocked = newest_first().zip(newest_first().skip(1)).take(2).filter(|(after, before)| {
            let overhead_us = after.loop_overhead_us.saturating_sub(before.loop_overhead_us);
            let mean_us = overhead_us.checked_div(after.loop_cycles.saturating_sub(before.loop_cycles));
            mean_us.is_some_and(|us| Duration::from_micros(us) >= LATE_BY)
        });
        blocked.count() == 2
    }
}
