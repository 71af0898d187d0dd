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
pub(super) mod verify;

use super::Server;
#[doc(hidden)]
pub use crate::server::compat::in_admin::*;
use crate::stdx::time::Now;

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

/// What INFO reports about the process.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub process_id: u32,
    pub place: ProcessInfo,
    /// User and system CPU time of the process, updated periodically.
    pub cpu_seconds: [f64; 2],
    /// User and system CPU time of the main thread, which runs the background work.
    pub first_thread_seconds: [f64; 2],
}

impl Server {
    /// Whether the key is still stored but has expired.
    pub(crate) fn keyspace_has_expired(&self, now: Now, db: usize, key: &[u8]) -> bool {
        self.cx.keyspace.entry(db, key).is_some_and(|entry| entry.is_expired(now.wall.as_millis()))
    }

    /// Deletes an expired key, as any access would. A replica leaves that to its master. Skipped while a
    /// script is suspended: time is frozen inside a script, and the deletion would be propagated ahead of the
    /// script's writes to the key.
    pub(crate) fn drop_if_expired(&mut self, now: Now, db: usize, key: &[u8]) {
        let may_change = !self.replication.is_replica() && !self.scripting.is_busy();
        if may_change && self.keyspace_has_expired(now, db, key) {
            self.cx.keyspace.remove(db, key);
            self.cx.metrics.stats.expired_keys += 1;
            self.feed(db, &[b"DEL", key]);
            self.touch(db, key);
            self.notify(crate::config::server::notify::EXPIRED, "expired", db, key);
        }
    }
}
