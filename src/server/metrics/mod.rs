//! Statistics, the latency monitor, the command logs and MONITOR.

pub(crate) mod calls;
pub(crate) mod commandlog;
pub(crate) mod latency;
pub(crate) mod latency_command;
pub(crate) mod monitor;
pub(crate) mod slots;
pub(crate) mod slowlog;
pub(crate) mod stats;

use crate::base::config::server::ServerConfig;
use crate::base::session::{Hub, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::common::table::Table;

/// What the server measures about itself.
pub(crate) struct Metrics {
    /// Plain counters, which every component increments.
    pub stats: stats::Stats,
    latency: latency::Latency,
    monitors: monitor::Monitors,
    slowlog: slowlog::Slowlog,
    large_requests: slowlog::Slowlog,
    large_replies: slowlog::Slowlog,
    pending_calls: calls::PendingCalls,
    /// Measures how long work takes.
    clock: Option<fn() -> Instant>,
    /// Microsecond clock, for display only. Decisions use the millisecond time in `Now`.
    wall_clock: Option<fn() -> u64>,
}

/// The metrics, with what they read to record a command.
pub(crate) struct Recorder<'a> {
    metrics: &'a mut Metrics,
    config: &'a ServerConfig,
    table: &'a Table,
    hub: &'a Hub,
}

impl Metrics {
    pub(crate) fn new(table: &Table) -> Self {
        Metrics {
            stats: stats::Stats::new(table.slots()),
            latency: latency::Latency::new(table.slots()),
            monitors: Default::default(),
            slowlog: Default::default(),
            large_requests: Default::default(),
            large_replies: Default::default(),
            pending_calls: Default::default(),
            clock: None,
            wall_clock: None,
        }
    }

    #[inline]
    pub(crate) fn recorder<'a>(
        &'a mut self,
        config: &'a ServerConfig,
        table: &'a Table,
        hub: &'a Hub,
    ) -> Recorder<'a> {
        Recorder { metrics: self, config, table, hub }
    }

    pub(crate) fn set_clock(&mut self, clock: fn() -> Instant) {
        self.clock = Some(clock);
    }

    pub(crate) fn clock(&self) -> Option<fn() -> Instant> {
        self.clock
    }

    pub(crate) fn set_wall_clock(&mut self, clock: fn() -> u64) {
        self.wall_clock = Some(clock);
    }

    /// Microseconds since the Unix epoch.
    pub(crate) fn wall_micros(&self, now: Now) -> u64 {
        self.wall_clock.map_or_else(|| now.wall.as_millis() * 1000, |clock| clock())
    }

    #[inline]
    pub(crate) fn has_monitors(&self) -> bool {
        !self.monitors.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn latency(&self) -> &latency::Latency {
        &self.latency
    }

    /// Records a latency spike, whatever `latency-monitor-threshold` is.
    pub(crate) fn note_spike(&mut self, now: Now, event: &'static str, took: Duration) {
        self.latency.note(now, event, took);
    }

    pub(crate) fn drop_histograms(&mut self) {
        self.latency.drop_histograms();
    }

    /// Adds time that the running command spends outside its handler.
    pub(crate) fn add_stall(&mut self, duration: Duration) {
        self.pending_calls.add_stall(duration);
    }

    /// Applies lower length limits after a configuration change.
    pub(crate) fn trim_command_logs(&mut self, config: &ServerConfig) {
        self.slowlog.entries.truncate(config.slowlog_len_max);
        self.large_requests.entries.truncate(config.commandlog.requests.len_max);
        self.large_replies.entries.truncate(config.commandlog.replies.len_max);
    }

    pub(crate) fn stop_monitoring(&mut self, id: SessionId) {
        self.monitors.forget(id);
    }

    pub(crate) fn session_closed(&mut self, id: SessionId) {
        self.monitors.forget(id);
        self.pending_calls.forget(id);
    }
}
