//! Timers: computes the next wakeup, and runs deadlines and periodic work.

use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::{Level, Server};

impl Server {
    /// Time of the next scheduled work.
    pub fn next_wakeup(&self, now: Now) -> Option<Instant> {
        if self.persistence.is_loading() {
            return Some(self.next_cron);
        }
        if self.scripting.is_busy() {
            return Some(now.mono);
        }
        [
            Some(self.next_cron),
            self.memory.expiry_wakeup(),
            self.memory.defrag().next_wakeup(),
            self.blocking.next_wakeup(),
            self.group_state.next_wakeup(),
            self.cx.hub.pause.as_ref().map(|pause| pause.next_end()),
            self.drill_faults.next_wakeup(now.mono),
            self.replication.next_wakeup(now.mono),
            self.persistence.snapshot().next_wakeup(now.mono),
            self.verification.next_wakeup(now.mono),
            self.persistence.aof().waits.next_deadline(),
            self.memory.is_evicting().then_some(now.mono),
            self.cluster.moves().next_wakeup(now.mono),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether a snapshot is being serialized, for a file or for replicas. False while a script is busy.
    pub fn is_walking(&self) -> bool {
        self.cx.keyspace.is_snapshot_running() && !self.scripting.is_busy()
    }

    pub(crate) fn tick(&mut self, now: Now) {
        if self.cx.config.cluster.enabled {
            self.tick_holds(now);
        }
        if self.persistence.is_loading() {
            self.tick_loading(now);
            return;
        }
        if self.scripting.is_busy() && self.resume_script(now) {
            return;
        }
        if let Some(by_interrupt) = self.shutdown.take_deferred_signal() {
            self.terminate(now, by_interrupt);
        }
        self.cx.hub.end_pause(Some(now.mono));
        self.blocking.expire(&mut self.cx, now);
        self.watch_sentinel_logins(now);
        self.apply_group_settings(now);
        self.tick_restore(now);
        self.drill_faults.tick(&mut self.cx, &mut self.replication, now.mono);
        self.tick_replication(now);
        self.supervisor.retry_state_write(&mut self.cx, &mut self.replication, now);
        self.tick_commits(now);
        self.tick_write_hold(now.mono);
        self.persistence.tick_snapshot(&mut self.cx, &self.replication, now);
        self.tick_verify(now);
        self.tick_moves(now);
        self.end_log_waits(now);
        if self.memory.is_evicting() {
            self.evict(now);
        }
        if self.memory.expiry_wakeup().is_some_and(|at| now.mono >= at) {
            self.expire_actively(now);
        }
        self.memory.tick_defrag(&mut self.cx, now);
        if now.mono >= self.next_cron {
            self.next_cron = now.mono + Duration::from_millis(u64::from(1000 / self.cx.config.hz.max(1)));
            self.cron(now);
        }
        // Serve consumers that are blocked on streams that have just expired.
        self.serve_ready(now);
    }

    /// Periodic work, run `hz` times per second.
    fn cron(&mut self, now: Now) {
        self.cx.keyspace.set_clock((now.wall.as_millis() / 1000) as u32);
        self.count_replica_bytes();
        self.cx.metrics.stats.sample(now.mono);
        self.cx.hub.limit_tracking(1000);
        self.memory.note_peak(&mut self.cx);
        self.evict_clients(None);
        let began = self.cx.recorder().start_latency_timer();
        self.evict(now);
        self.cx.recorder().note_cycle(now, "eviction-cycle", began);
        self.tick_shutdown(now);
        self.consider_save_points(now);
        self.log_cron(now);
        self.resend_records(now);
        self.tick_sessions(now);
        self.cluster.tick_bus(&mut self.cx, now);
        for peer in self.cx.hub.close_over_limit(now.mono) {
            self.cx.log(
                Level::Warning,
                format!(
                    "closed {peer}: its output buffer stayed above the soft client-output-buffer-limit for \
                     too long"
                ),
            );
        }
        self.expire_actively(now);
        self.cx.keyspace.expire_some_records(now.wall.as_millis());
        self.cx.keyspace.shrink_tables();
        self.signal_claimable_entries(now);
        self.replication.disconnect_replica_readers(&mut self.cx, now);
        self.cx.hub.update_idle_times(now.mono);
        let timeout = Duration::from_secs(self.cx.config.timeout_s);
        if !timeout.is_zero() {
            self.cx.hub.kill_where(|session| {
                let is_exempt = session.blocked
                    || session.monitors
                    || crate::server::proxied::link::is_exempt_from_timeout(&self.cx, session)
                    || self.cx.hub.waits_for_end_of_pause(session.id)
                    || self.replication.write_hold().contains(session.id)
                    || self.restore.is_holding(session.id)
                    || self.cluster.holds().contains(session.id)
                    || self.cluster.bus().is_link(session.id);
                session.class == crate::base::session::Class::Normal
                    && !is_exempt
                    && now.mono.since(session.last_interaction) > timeout
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that advances 10 ms on each read.
    fn slow_clock() -> Instant {
        thread_local!(static LOOKS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
        LOOKS.with(|looks| looks.set(looks.get() + 1));
        Instant::from_millis(LOOKS.with(|looks| looks.get()) * 10)
    }

    #[test]
    fn only_slow_cycles_are_recorded() {
        let cycles = |clock: fn() -> Instant, threshold_ms: u64| {
            let mut config = crate::base::config::server::ServerConfig::default();
            config.latency.threshold_ms = threshold_ms;
            let now = Now::at_millis(1_700_000_000_000);
            let mut server = Server::new(config, 1, now);
            server.set_script_clock(clock);
            server.handle(now, crate::server::Input::Tick, &mut Vec::new());
            let events = server.cx.metrics.latency().events.iter();
            events.map(|(name, series)| (*name, series.max_ms)).collect::<Vec<_>>()
        };
        assert_eq!(cycles(slow_clock, 10), [("eviction-cycle", 10), ("expire-cycle", 10)]);
        assert_eq!(cycles(slow_clock, 11), []);
        assert_eq!(cycles(slow_clock, 0), []);
        assert_eq!(cycles(|| Instant::ZERO, 1), []);
    }
}
