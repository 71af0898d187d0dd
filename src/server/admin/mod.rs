//! Administrative commands: introspection, configuration and shutdown.

pub(super) mod command;
mod command_reply;
pub mod config;
pub(super) mod debug;
pub mod digest;
pub(super) mod info;
pub(super) mod memory;
mod rewrite;
pub mod shutdown;
pub(super) mod time;
pub(super) mod unsupported;

use super::Server;
use super::shared::table::CommandId;
use crate::resp::spec::{FAST, SKIP_SLOWLOG};
#[doc(hidden)]
pub use crate::server::compat::in_admin::*;
use crate::session::Session;
use crate::stdx::time::{Duration, Now};

/// Details of the process and its host, reported by INFO.
#[derive(Clone, Debug, Default)]
pub struct ProcessInfo {
    pub os: String,
    pub executable: String,
    /// Empty if the server runs without a configuration file.
    pub config_file: String,
    /// `no` or `systemd`.
    pub supervised: String,
    /// Name of the monotonic clock source.
    pub monotonic_clock: &'static str,
}

#[derive(Debug, Default)]
pub struct Admin {
    pub slowlog: super::metrics::slowlog::Slowlog,
    pub snapshot: super::persistence::snapshot::Snapshot,
    pub ending: shutdown::ShutdownState,
    /// Set by `DEBUG SET-ACTIVE-EXPIRE 0`.
    pub active_expire_off: bool,
    pub process_id: u32,
    pub place: ProcessInfo,
    /// Keys read by the last load. `loaded_expired` counts the keys that had expired.
    pub loaded_keys: u64,
    pub loaded_expired: u64,
    /// User and system CPU time of the process, updated periodically.
    pub cpu_seconds: [f64; 2],
    /// User and system CPU time of the main thread, which runs the background work.
    pub first_thread_seconds: [f64; 2],
}

impl Admin {
    pub(super) fn starting(now: Now) -> Self {
        let mut admin = Admin::default();
        admin.snapshot.last_saved = now.wall;
        admin
    }
}

impl Server {
    /// Records a finished command in the stats, the latency monitor and the slow log.
    pub(crate) fn record_call(
        &mut self,
        now: Now,
        session: &Session,
        command: CommandId,
        took: Duration,
        argv: &[&[u8]],
    ) {
        let slot = self.table.slot(command, argv);
        self.stats.called(slot, took);
        if self.config.latency.tracking {
            self.latency.histogram(slot).add(took);
        }
        let threshold_ms = self.config.latency.threshold_ms;
        if threshold_ms > 0 && took.as_millis() as u64 >= threshold_ms {
            let fast = self.table.entry(command).spec.has(FAST);
            self.latency.note(now, if fast { "fast-command" } else { "command" }, took);
        }
        let limit = self.config.slowlog_slower_than_us;
        let is_slow = limit >= 0 && took.as_micros() as i64 >= limit;
        if is_slow && !self.table.entry(command).spec.has(SKIP_SLOWLOG) {
            let len_max = self.config.slowlog_len_max;
            self.admin.slowlog.add(now.wall, session, took, argv, len_max);
        }
    }

    /// Whether the key is still stored but has expired.
    pub(crate) fn keyspace_has_expired(&self, now: Now, db: usize, key: &[u8]) -> bool {
        self.keyspace.entry(db, key).is_some_and(|entry| entry.is_expired(now.wall.as_millis()))
    }

    /// Deletes an expired key, as any access would. A replica leaves that to its master. Skipped while a
    /// script is suspended: time is frozen inside a script, and the deletion would be propagated ahead of the
    /// script's writes to the key.
    pub(crate) fn drop_if_expired(&mut self, now: Now, db: usize, key: &[u8]) {
        let may_change = !self.replication.is_replica() && !self.scripting.is_busy();
        if may_change && self.keyspace_has_expired(now, db, key) {
            self.keyspace.remove(db, key);
            self.stats.expired_keys += 1;
            self.feed(db, &[b"DEL", key]);
            self.touch(db, key);
            self.notify(crate::config::server::notify::EXPIRED, "expired", db, key);
        }
    }
}
