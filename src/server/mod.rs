//! The data server as a state machine. Read this file first.
//!
//! A request passes through `shared::table`, then `admit`, `execute` and `propagate` in `pipeline`. A session's
//! batch runs in one call, [`Server::execute_batch`], which writes replies directly into the connection's buffer.
//! For speed, this is the only exception to the `(state, now, input) -> actions` pattern. Everything else enters
//! as an [`Input`] and leaves as an [`Action`]. Actions run in the order pushed, so pushing a write before a
//! reply persists it first. This module does not depend on sockets, files, system clocks or threads.
//!
//! A folder may import only this file and the folders before it: `shared`, `memory`, `metrics`, `supervised`,
//! `replication`, `persistence`, `durability`, `cluster`, `pipeline`, `blocking`, `migrate`, `script`, `function`,
//! `admin`, `lifecycle`.

pub mod admin;
pub mod blocking;
pub mod cluster;
mod compat;
mod durability;
pub mod function;
mod injected_bugs;
mod lifecycle;
pub mod memory;
pub mod metrics;
pub mod migrate;
pub mod persistence;
pub mod pipeline;
pub mod replication;
pub mod script;
pub mod shared;
pub mod supervised;

use crate::commands::{CommandError, Effects};
use crate::config::Secret;
use crate::config::server::ServerConfig;
use crate::config::server::compatibility::Compatibility;
use crate::config::server::oom::OomConfig;
use crate::config::server::shutdown::ShutdownOptions;
use crate::model::{Address, GroupId, RunId};
use crate::resp::Writer;
use crate::resp::command::Row;
use crate::session::acl::Order;
use crate::session::{Hub, Session, SessionId};
use crate::stdx::Rng;
use crate::stdx::time::{Duration, Instant, Now};
use crate::store::Keyspace;
use crate::store::garbage::Garbage;
use bytes::Bytes;
#[doc(hidden)]
#[allow(deprecated)]
pub use compat::*;
pub use injected_bugs::InjectedBugs;
pub(crate) use lifecycle::command_list::all_commands;
use replication::divergent::{Content, Diverged};
pub use shared::gate::Gate;
use std::sync::Arc;

/// The Redis version that the server reports unless `redis-compatibility` selects another.
pub const REDIS_VERSION: &str = Compatibility::Default.redis_version();

/// Events other than client requests.
#[derive(Debug)]
pub enum Input {
    /// The time returned by `next_wakeup` has been reached.
    Tick,
    /// Resident size of the process, reported about every 100 ms.
    Memory { resident_bytes: u64 },
    /// User and system CPU seconds of the process and of its main thread, reported together with `Memory`.
    Cpu { seconds: [f64; 2], first_thread: [f64; 2] },
    /// One [`Action::SnapshotPart`] has been written.
    SnapshotPartWritten,
    /// Follows [`Action::SnapshotEnd`], or arrives earlier if writing failed.
    SnapshotEnded { result: Result<(), String> },
    /// The process received SIGTERM or SIGINT.
    Terminate { by_interrupt: bool },
    /// The contents of the password files changed.
    Secrets(NewSecrets),
    /// `Action::Migrate` has finished.
    Migrated { session: SessionId, outcome: migrate::Outcome },
    /// An event from the AOF writer.
    Log(persistence::aof::AofWriterEvent),
    /// `Action::Keep`, `Action::KeepWithGroupId` or `Action::Release` has completed or failed.
    Kept { ticket: u64, result: Result<(), String> },
    /// `Action::KeepDivergent` is done, or failed.
    DivergentKept { report: Diverged, result: Result<(), String> },
    /// An event of a connection that `Action::Link` opened.
    Link(cluster::link::LinkEvent),
    /// The map of an `Action::StoreMap` is on disk.
    MapStored { cluster_id: crate::model::GroupId, layout: u64 },
}

/// Passwords reloaded from files; `None` means unchanged. They apply to subsequent logins.
#[derive(Debug, Default)]
pub struct NewSecrets {
    pub requirepass: Option<Secret>,
    pub masterauth: Option<Secret>,
    pub requirepass_extra: Option<Vec<Secret>>,
}

impl NewSecrets {
    pub fn is_empty(&self) -> bool {
        self.requirepass.is_none() && self.masterauth.is_none() && self.requirepass_extra.is_none()
    }
}

/// Side effects requested by the server. They run in the order pushed.
#[derive(Debug)]
pub enum Action {
    Log {
        level: Level,
        message: String,
    },
    /// Send the deferred reply of a blocked session, after the preceding actions have completed.
    Respond {
        session: SessionId,
        reply: Bytes,
    },
    /// Open a temporary file next to the snapshot file.
    SnapshotBegin,
    /// Open a temporary file for the AOF base.
    BaseBegin,
    /// Compress and append a part. Completes with `Input::SnapshotPartWritten`.
    SnapshotPart {
        part: crate::rdb::Part,
        /// The snapshot is urgent: SAVE, a flush, a replica or a shutdown is waiting for it.
        in_haste: bool,
    },
    /// Sync the file, rename it and sync the directory. Completes with `Input::SnapshotEnded`.
    SnapshotEnd,
    /// Transfer keys to another server. Completes with `Input::Migrated`.
    Migrate {
        session: SessionId,
        errand: migrate::MigrateRequest,
    },
    /// DEBUG SLEEP: block the engine to simulate a hung server.
    Stall {
        duration: Duration,
    },
    /// For drills: exit as if by SIGKILL, without logging or flushing.
    Crash,
    /// Read or write the `aclfile`, then call `Server::acl_file_done`.
    AclFile {
        session: SessionId,
        order: Order,
    },
    /// Write the record to the state file. Completes with `Input::Kept` once it is on disk.
    Keep {
        ticket: u64,
        record: supervised::Record,
    },
    /// Like `Keep`, for a server that has a group ID. The ID is stored with the record.
    KeepWithGroupId {
        ticket: u64,
        record: supervised::Record,
        group_id: GroupId,
    },
    /// Write the content to the report's file in the data directory. Completes with `Input::DivergentKept`.
    /// Later actions wait until it is on disk.
    KeepDivergent {
        report: Diverged,
        content: Content,
    },
    /// Free these values in the background.
    Free(Vec<Garbage>),
    /// MEMORY PURGE: make the allocator return unused pages to the operating system.
    PurgeMemory,
    /// Replicate from the master returned by `Server::link_terms`. Closes any earlier link.
    Follow {
        generation: u64,
    },
    /// End the link to a master.
    Unfollow,
    /// Flush pending output, close all connections, and exit with this code.
    Exit {
        code: u8,
    },
    /// Remove the state file and store which master this server follows from now on. Completes with
    /// `Input::Kept`.
    Release {
        ticket: u64,
        master: Option<Address>,
    },
    /// REPLICAOF changed the role, so discard the role that was stored when supervision was released.
    ForgetReleasedRole,
    /// CONFIG REWRITE has written this `replicaof` value to the configuration file.
    RoleConfigured(Option<Address>),
    /// Open, write to or close a connection to another server of the cluster.
    Link(cluster::link::LinkAction),
    /// Write the encoded slot map to the map file in the background, or remove the file.
    StoreMap(Option<Bytes>),
    /// Remove the temporary snapshot file. Completes with `Input::SnapshotEnded`.
    SnapshotCancel,
    /// Like `SnapshotCancel`, but nothing reports its completion, so the next snapshot may begin at once.
    SnapshotAbandon,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Debug,
    Info,
    Warning,
    Error,
}

/// Handler of a server-level command: reads `argv` and writes one reply. On error, any partial reply is
/// discarded.
pub type Handler = fn(&mut Server, &mut Session, Now, &[&[u8]], &mut Writer<'_>) -> Result<(), CommandError>;

/// The row of a server-level command.
pub(crate) type ServerRow = Row<Handler>;

pub struct Server {
    pub(crate) config: ServerConfig,
    pub(crate) hub: Hub,
    pub(crate) keyspace: Keyspace,
    pub(crate) replication: replication::Replication,
    pub(crate) gate: Arc<Gate>,
    pub(crate) aof: persistence::aof::Aof,
    pub(crate) commits: durability::Commits,
    pub(crate) cluster: cluster::Cluster,
    pub(crate) table: shared::table::Table,
    pub(crate) renames: pipeline::renames::Renames,
    pub(crate) transactions: pipeline::transaction::Transactions,
    pub(crate) blocking: blocking::Blocking,
    pub(crate) stats: metrics::stats::Stats,
    pub(crate) latency: metrics::latency::Latency,
    pub(crate) monitors: metrics::monitor::Monitors,
    pub(crate) size_logs: metrics::commandlog::SizeLogs,
    pub(crate) pending_calls: metrics::calls::PendingCalls,
    pub(crate) admin: admin::Admin,
    verify: Option<admin::verify::VerifyRun>,
    pub(crate) eviction: memory::evict::Eviction,
    pub(crate) run_id: RunId,
    pub(crate) rng: Rng,
    /// Effects of the running command. Kept here to reuse the allocations.
    pub(crate) effects: Effects,
    /// Actions that the I/O layer has not yet collected.
    pub(crate) actions: Vec<Action>,
    pub(crate) propagation: pipeline::propagate::Propagation,
    pub(crate) scripting: script::Scripting,
    pub(crate) functions: function::Functions,
    pub(crate) started: Now,
    /// Microsecond clock, for display only. Decisions use the millisecond time in `Now`.
    wall_clock: Option<fn() -> u64>,
    pub(crate) migrations: migrate::Migrations,
    config_applier: Option<Arc<dyn admin::config::ConfigApplier>>,
    pub(crate) loading: bool,
    pub(crate) load_state: Option<persistence::loading::Loading>,
    /// A termination signal deferred by a running script; true for SIGINT.
    terminating: Option<bool>,
    next_cron: Instant,
    next_expiry: Option<Instant>,
    refusal_logged_at: Option<Instant>,
}

impl Server {
    /// The reply gate, which connections check before they flush.
    pub fn gate(&self) -> Arc<Gate> {
        self.gate.clone()
    }

    /// Sets the microsecond clock for TIME and MONITOR.
    pub fn set_wall_clock(&mut self, clock: fn() -> u64) {
        self.wall_clock = Some(clock);
    }

    /// Microseconds since the Unix epoch.
    pub(crate) fn wall_micros(&self, now: Now) -> u64 {
        self.wall_clock.map_or_else(|| now.wall.as_millis() * 1000, |clock| clock())
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        match input {
            Input::Tick => self.tick(now),
            Input::Memory { resident_bytes } => self.stats.resident(resident_bytes),
            Input::Cpu { seconds, first_thread } => {
                (self.admin.cpu_seconds, self.admin.first_thread_seconds) = (seconds, first_thread);
            }
            Input::SnapshotPartWritten => {
                self.snapshot_part_written();
                self.tick_snapshot(now);
            }
            Input::SnapshotEnded { result } => self.snapshot_ended(now, result),
            Input::Terminate { by_interrupt } if self.scripting.is_busy() => {
                self.terminating = Some(by_interrupt);
                self.kill_script_for_shutdown();
            }
            Input::Terminate { by_interrupt } => self.terminate(now, by_interrupt),
            Input::Secrets(secrets) => self.apply_secrets(now, secrets),
            Input::Migrated { session, outcome } => self.migrated(now, session, outcome),
            Input::Log(event) => self.handle_aof_event(now, event),
            Input::Kept { ticket, result } => self.on_state_persisted(now, ticket, result),
            Input::DivergentKept { report, result } => self.divergent_kept(report, result),
            Input::MapStored { cluster_id, layout } => self.cluster.stored_map = Some((cluster_id, layout)),
            Input::Link(event) => self.on_link_event(now, &event),
        }
        self.end_of_turn(now);
        actions.append(&mut self.actions);
    }

    /// Takes the pending actions. For tests; the I/O layer receives them from `handle`.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Whether the event loop needs a wakeup: actions are pending, or a timer has moved earlier. Called once
    /// after every batch.
    pub fn is_stirred(&mut self) -> bool {
        let earlier = std::mem::take(&mut self.blocking.stirred) || self.scripting.is_busy();
        earlier
            || !self.actions.is_empty()
            || self.is_evicting()
            || self.may_end_write_hold()
            || self.cluster.moves.needs_tick()
    }

    /// Inputs for the OOM score adjustment: its configuration, and whether this server is a replica.
    pub fn oom_standing(&self) -> (OomConfig, bool) {
        (self.config.stock.oom, self.replication.is_replica())
    }

    /// Ends one engine turn: flushes the propagated commands to the AOF writer and the replicas' outboxes
    /// together.
    pub(crate) fn end_of_turn(&mut self, now: Now) {
        self.start_committed_migrations(now);
        if self.hub.takes_leave() {
            self.disconnect_clients(now);
        }
        if self.config.cluster.enabled {
            self.end_cluster_turn(now);
        }
        self.hub.broadcast_changes();
        self.flush_log(now);
        self.replication.flush(now);
        self.end_commit_turn(now);
        self.save_after_flush(now);
        if self.keyspace.has_garbage() {
            let garbage = self.keyspace.take_garbage();
            self.actions.push(Action::Free(garbage));
        }
    }

    pub(crate) fn log(&mut self, level: Level, message: impl Into<String>) {
        self.actions.push(Action::Log { level, message: message.into() });
    }

    fn terminate(&mut self, now: Now, by_interrupt: bool) {
        self.log(Level::Info, "received a shutdown signal");
        let config = &self.config.ending;
        let options = if by_interrupt { config.on_interrupt } else { config.on_terminate };
        // A second signal ends the wait for a switchover.
        let skips_wait = options.now || self.admin.ending.awaits_switchover();
        self.begin_shutdown(now, ShutdownOptions { now: skips_wait, ..options });
    }
}
