//! Administrative commands: introspection, configuration, snapshots and shutdown.

mod command;
pub mod config;
mod debug;
pub mod digest;
mod documents;
pub(crate) mod help;
mod info;
pub(crate) mod interface;
mod memory;
mod operate;
mod rewrite;
pub mod shutdown;
mod sorted_text;
mod unsupported;

use super::pipeline::table::CommandId;
use super::{Handler, Server, ServerCommand};
use crate::resp::spec::{
    ADMIN, Arity, CommandSpec, FAST, Flags, KEY_1, Keys, LOADING, NO_KEYS, NO_MULTI, READONLY, STALE,
};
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
    /// DEBUG SET-ACTIVE-EXPIRE 0.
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

const fn row(
    name: &'static str,
    arity: Arity,
    flags: Flags,
    keys: Keys,
    handler: Handler,
    summary: &'static str,
) -> ServerCommand {
    ServerCommand { spec: CommandSpec { name, arity, flags, keys, category: "@admin", summary }, handler }
}

const ANYTIME: Flags = LOADING | STALE;

#[doc(hidden)]
pub use crate::server::compat::in_admin::*;
use Arity::{AtLeast, Exactly};
/// The administrative command tables.
pub const COMMANDS: &[&[ServerCommand]] = &[&[
    row("info", AtLeast(1), ANYTIME, NO_KEYS, info::info, "Returns server information by section."),
    row("config", AtLeast(2), ADMIN | ANYTIME, NO_KEYS, config::config, "Reads and changes directives."),
    row("command", AtLeast(1), ANYTIME, NO_KEYS, command::command, "Returns details about commands."),
    row("time", Exactly(1), FAST | ANYTIME, NO_KEYS, operate::time, "Returns the server time."),
    row("debug", AtLeast(2), ADMIN | ANYTIME, NO_KEYS, debug::debug, "Debugging and test commands."),
    row("memory", AtLeast(2), READONLY, Keys { first: 2, ..KEY_1 }, memory::memory, "Reports memory usage."),
    row("cluster", AtLeast(2), ANYTIME, NO_KEYS, unsupported::cluster, "Cluster mode is not supported."),
    row("asking", Exactly(1), FAST | ANYTIME, NO_KEYS, unsupported::without_cluster, "For clusters only."),
    row("readonly", Exactly(1), FAST | ANYTIME, NO_KEYS, unsupported::without_cluster, "For clusters only."),
    row("readwrite", Exactly(1), FAST | ANYTIME, NO_KEYS, unsupported::without_cluster, "For clusters only."),
    row("module", AtLeast(2), ANYTIME, NO_KEYS, unsupported::module, "Modules are not supported."),
    row("lolwut", AtLeast(1), READONLY | FAST, NO_KEYS, unsupported::lolwut, "Shows art and the version."),
    row("slowlog", AtLeast(2), ADMIN | ANYTIME, NO_KEYS, operate::slowlog, "Reads or resets the slow log."),
    row(
        "latency",
        AtLeast(2),
        ADMIN | ANYTIME,
        NO_KEYS,
        super::metrics::latency_command::latency,
        "Reports latency spikes.",
    ),
    row(
        "monitor",
        Exactly(1),
        ADMIN | ANYTIME,
        NO_KEYS,
        super::metrics::monitor::monitor,
        "Shows every command.",
    ),
    row("shutdown", AtLeast(1), ADMIN | ANYTIME | NO_MULTI, NO_KEYS, shutdown::shutdown, "Stops the server."),
    row(
        "save",
        Exactly(1),
        ADMIN | NO_MULTI,
        NO_KEYS,
        super::persistence::snapshot::save,
        "Writes a snapshot and waits for it.",
    ),
    row("bgsave", AtLeast(1), ADMIN, NO_KEYS, super::persistence::snapshot::bgsave, "Writes a snapshot."),
    row(
        "lastsave",
        Exactly(1),
        FAST | ANYTIME,
        NO_KEYS,
        super::persistence::snapshot::lastsave,
        "Returns the time of the last successful save.",
    ),
]];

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
        // EXEC is not logged, because its queued commands are logged individually.
        let is_slow = limit >= 0 && took.as_micros() as i64 >= limit;
        if is_slow && self.table.entry(command).spec.name != "exec" {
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
