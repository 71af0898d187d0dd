//! The loading phase at startup. Connections are accepted, almost all requests get LOADING, and no background
//! work runs. The I/O layer reads the files and reports its progress.

use crate::model::info::InfoWriter;
use crate::server::Server;
use crate::server::replication::Role;
use crate::stdx::time::{Duration, Instant, Now};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Tick interval while loading, when no other timers are due.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Loading progress, updated by the loader and reported by INFO.
#[derive(Debug, Default)]
pub struct Progress {
    total: AtomicU64,
    done: AtomicU64,
}

impl Progress {
    /// Sets the expected total size in bytes, as far as it is known.
    pub fn expect(&self, bytes: u64) {
        self.total.store(bytes, Ordering::Relaxed);
    }

    pub fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub struct Loading {
    progress: Arc<Progress>,
    began: Now,
}

impl Server {
    /// Enters the loading phase. Call it before accepting connections.
    pub fn loading_begins(&mut self, now: Now) -> Arc<Progress> {
        let progress = Arc::<Progress>::default();
        self.persistence.loading = true;
        self.persistence.load_state = Some(Loading { progress: progress.clone(), began: now });
        // A configured replica must not report itself as a master while it loads.
        if self.cx.config.replicaof.is_some() && matches!(self.replication.role, Role::Master) {
            self.replication.role = Role::Awaiting;
            self.cx.hub.role = "replica";
        }
        progress
    }

    /// Leaves the loading phase once the data set and the role are in place.
    pub fn loading_ends(&mut self, now: Now) {
        self.persistence.loading = false;
        self.persistence.load_state = None;
        self.next_cron = now.mono;
        self.blocking.stirred = true;
        // Apply any AOF change that CONFIG SET made during loading.
        self.log_switched(now);
        self.end_of_turn(now);
    }

    pub(crate) fn tick_loading(&mut self, now: Now) {
        self.cx.hub.end_pause(Some(now.mono));
        self.next_cron = now.mono + TICK_INTERVAL;
    }

    pub(crate) fn next_wakeup_loading(&self) -> Option<Instant> {
        Some(self.next_cron)
    }

    pub(crate) fn loading_info(&self, now: Now, out: &mut InfoWriter) {
        let Some(loading) = &self.persistence.load_state else { return };
        let total = loading.progress.total.load(Ordering::Relaxed);
        let done = loading.progress.done.load(Ordering::Relaxed);
        let part = if total == 0 { 0.0 } else { (done as f64 / total as f64).min(1.0) };
        let since_s = now.mono.since(loading.began.mono).as_secs();
        let eta_s = if done == 0 { 1 } else { (since_s as f64 * (1.0 - part) / part.max(1e-9)) as u64 };
        out.field("loading_start_time", loading.began.wall.as_millis() / 1000)
            .field("loading_total_bytes", total)
            .field("loading_rdb_used_mem", 0)
            .field("loading_loaded_bytes", done)
            .field("loading_loaded_perc", format_args!("{:.2}", part * 100.0))
            .field("loading_eta_seconds", eta_s);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::server::{Action, Input};
    use crate::stdx::time::Wall;

    fn at(ms: u64) -> Now {
        Now { mono: Instant::from_millis(ms), wall: Wall(1_700_000_000_000 + ms) }
    }

    #[test]
    fn loading_runs_no_background_work_and_exits_immediately() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        let mut server = Server::new(config, 7, at(1));
        let progress = server.loading_begins(at(1));
        progress.expect(200);
        progress.advance(50);
        server.cx.metrics.stats.dirty = 1_000_000;
        let mut actions = Vec::new();
        for ms in (100..100_000).step_by(100) {
            server.handle(at(ms), Input::Tick, &mut actions);
        }
        assert!(actions.is_empty(), "{actions:?}");
        let mut info = InfoWriter::default();
        server.loading_info(at(100_000), &mut info);
        let info = info.finish();
        assert!(
            info.contains("loading_loaded_perc:25.00") && info.contains("loading_eta_seconds:297"),
            "{info}"
        );
        server.handle(at(100_000), Input::Terminate { by_interrupt: false }, &mut actions);
        assert!(actions.iter().any(|action| matches!(action, Action::Exit { code: 0 })), "{actions:?}");
    }
}
