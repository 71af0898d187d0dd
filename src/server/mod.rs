//! The data server as a state machine. Read this file first.
//!
//! A request goes dispatch (`table`) -> `admit` -> `execute` -> `propagate`; its session's batch runs
//! in one call, [`Server::execute_batch`], that writes replies straight into the connection's buffer:
//! the one place where the `(state, now, input) -> actions` shape yields to speed. All else comes as
//! an [`Input`] and leaves as an [`Action`], carried out in the order pushed, so "persist before
//! answer" is a matter of line order. Has never heard of a socket, a file, a clock or a thread.

pub mod admin;
pub mod admit;
mod ahead;
pub mod aof;
pub mod blocking;
mod connections;
pub mod evict;
pub mod execute;
mod expiry;
pub mod function;
pub mod gate;
pub mod latency;
pub mod loading;
mod lull;
pub mod migrate;
pub mod monitor;
pub mod notify;
pub mod permissions;
pub mod propagate;
pub mod renames;
pub mod replication;
mod schedule;
pub mod script;
pub mod starting;
pub mod stats;
pub mod supervised;
pub mod table;
pub mod transaction;
mod transit;
mod write_hold;

use crate::commands::{CommandError, Effects};
use crate::config::Secret;
use crate::config::server::ServerConfig;
use crate::config::server::oom::OomConfig;
use crate::model::{Address, GroupId, RunId};
use crate::resp::Writer;
use crate::resp::spec::CommandSpec;
use crate::session::acl::Order;
use crate::session::{Hub, Session, SessionId};
use crate::stdx::Rng;
use crate::stdx::time::{Duration, Instant, Now};
use crate::store::Keyspace;
use crate::store::garbage::Garbage;
use bytes::Bytes;
pub use gate::Gate;
use replication::divergent::{Content, Diverged};
use std::sync::Arc;

/// The version whose manners clients may expect.
pub const REDIS_VERSION: &str = "7.0.15";

/// What can happen to it besides requests of sessions.
#[derive(Debug)]
pub enum Input {
    /// The moment named by `next_wakeup` has come.
    Tick,
    /// What the process takes of the machine's memory, told about every 100 ms.
    Memory { resident_bytes: u64 },
    /// User and system seconds so far of the process, and of its first thread alone; told with the memory.
    Cpu { seconds: [f64; 2], first_thread: [f64; 2] },
    /// The disk took one [`Action::SnapshotPart`].
    SnapshotPartWritten,
    /// After [`Action::SnapshotEnd`], or earlier when the disk gave up.
    SnapshotEnded { result: Result<(), String> },
    /// The process was asked to end by SIGTERM, or by SIGINT.
    Terminate { by_interrupt: bool },
    /// Password files hold something else than before.
    Secrets(NewSecrets),
    /// `Action::Migrate` is over.
    Migrated { session: SessionId, outcome: migrate::Outcome },
    /// What the writer of the append-only file has to say.
    Log(aof::Told),
    /// `Action::Keep` is done, or failed.
    Kept { ticket: u64, result: Result<(), String> },
    /// `Action::KeepDivergent` is done, or failed.
    DivergentKept { report: Diverged, result: Result<(), String> },
}

/// Passwords that files hold now; `None`: as before. They count for logins from now on.
#[derive(Debug, Default)]
pub struct NewSecrets {
    pub requirepass: Option<Secret>,
    pub masterauth: Option<Secret>,
}

impl NewSecrets {
    pub fn is_empty(&self) -> bool {
        self.requirepass.is_none() && self.masterauth.is_none()
    }
}

/// What it asks for. Carried out in the order pushed.
#[derive(Debug)]
pub enum Action {
    Log {
        level: Level,
        message: String,
    },
    /// The late answer of a session that was blocked until the actions before it were done.
    Respond {
        session: SessionId,
        reply: Bytes,
    },
    /// Open a new file beside the snapshot's name.
    SnapshotBegin,
    /// The same for the base of the append-only file.
    BaseBegin,
    /// Pack and append; answered by `Input::SnapshotPartWritten`.
    SnapshotPart {
        part: crate::rdb::Part,
        /// Somebody waits for the end: SAVE, a flush, or the end of the process.
        in_haste: bool,
    },
    /// Sync, rename, sync the directory; answered by `Input::SnapshotEnded`.
    SnapshotEnd,
    /// Carry keys to another server; answered by `Input::Migrated`.
    Migrate {
        session: SessionId,
        errand: migrate::Errand,
    },
    /// DEBUG SLEEP: the engine stands still, as a stuck one would.
    Stall {
        duration: Duration,
    },
    /// A drill: this process ends as if by SIGKILL, nothing said and nothing flushed.
    Crash,
    /// Read or write the file of `aclfile`, and tell with `Server::acl_file_done`.
    AclFile {
        session: SessionId,
        order: Order,
    },
    /// Put this into the state file, on the disk before it is told with `Input::Kept`.
    Keep {
        ticket: u64,
        record: supervised::Record,
    },
    /// `Keep` for a server that has a group id, which is stored with the record.
    KeepWithGroupId {
        ticket: u64,
        record: supervised::Record,
        group_id: GroupId,
    },
    /// Put this under the report's file name into the data directory; told with
    /// `Input::DivergentKept`. What is asked for behind it waits until it is on the disk.
    KeepDivergent {
        report: Diverged,
        content: Content,
    },
    /// Drop this where nobody waits for it.
    Free(Vec<Garbage>),
    /// MEMORY PURGE: the allocator gives back what it can.
    PurgeMemory,
    /// Follow the master that `Server::link_terms` names; ends any earlier link.
    Follow {
        generation: u64,
    },
    /// End the link to a master.
    Unfollow,
    /// Flush what waits, close all, end the process with this code.
    Exit {
        code: u8,
    },
    /// Remove the state file, and store whom this server follows from now on; told with `Input::Kept`.
    Release {
        ticket: u64,
        master: Option<Address>,
    },
    /// REPLICAOF changed the role, so the one stored at a release no longer applies.
    ForgetReleasedRole,
    /// CONFIG REWRITE has put this `replicaof` into the configuration file.
    RoleConfigured(Option<Address>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Debug,
    Info,
    Warning,
    Error,
}

/// Runs one command of the server's own families: reads argv, writes one reply. An error takes back
/// what was written.
pub type Handler = fn(&mut Server, &mut Session, Now, &[&[u8]], &mut Writer<'_>) -> Result<(), CommandError>;

/// A row of a family's table.
#[derive(Clone, Copy)]
pub struct ServerCommand {
    pub spec: CommandSpec,
    pub handler: Handler,
}

pub struct Server {
    pub(in crate::server) config: ServerConfig,
    pub(in crate::server) hub: Hub,
    pub(in crate::server) keyspace: Keyspace,
    pub(in crate::server) replication: replication::Replication,
    pub(in crate::server) gate: Arc<Gate>,
    pub(in crate::server) aof: aof::Aof,
    pub(in crate::server) table: table::Table,
    pub(in crate::server) renames: renames::Renames,
    pub(in crate::server) transactions: transaction::Transactions,
    pub(in crate::server) blocking: blocking::Blocking,
    pub(in crate::server) stats: stats::Stats,
    pub(in crate::server) latency: latency::Latency,
    pub(in crate::server) monitors: monitor::Monitors,
    pub(in crate::server) admin: admin::Admin,
    pub(in crate::server) eviction: evict::Eviction,
    pub(in crate::server) run_id: RunId,
    pub(in crate::server) rng: Rng,
    /// Of the unit that runs; kept for its allocations.
    pub(in crate::server) effects: Effects,
    /// What commands asked for since the shell last took it.
    pub(in crate::server) actions: Vec<Action>,
    pub(in crate::server) propagation: propagate::Propagation,
    pub(in crate::server) scripting: script::Scripting,
    pub(in crate::server) functions: function::Functions,
    pub(in crate::server) started: Now,
    /// For what is shown in microseconds; what is decided goes by milliseconds.
    wall_clock: Option<fn() -> u64>,
    pub(in crate::server) migrations: migrate::Migrations,
    surroundings: Option<Arc<dyn admin::config::Surroundings>>,
    pub(in crate::server) loading: bool,
    pub(in crate::server) loads: Option<loading::Loading>,
    /// Asked to end while a script stood in the way, and whether by SIGINT.
    terminating: Option<bool>,
    next_cron: Instant,
    next_expiry: Option<Instant>,
    refusal_told: Option<Instant>,
}

impl Server {
    /// Shared with connections: they ask it before they flush.
    pub fn gate(&self) -> Arc<Gate> {
        self.gate.clone()
    }

    /// Where TIME and MONITOR take microseconds from.
    pub fn set_wall_clock(&mut self, clock: fn() -> u64) {
        self.wall_clock = Some(clock);
    }

    /// Microseconds since the Unix epoch.
    pub(in crate::server) fn wall_micros(&self, now: Now) -> u64 {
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
                self.script_is_to_end();
            }
            Input::Terminate { by_interrupt } => self.terminate(now, by_interrupt),
            Input::Secrets(news) => self.take_secrets(now, news),
            Input::Migrated { session, outcome } => self.migrated(now, session, outcome),
            Input::Log(told) => self.log_told(now, told),
            Input::Kept { ticket, result } => self.order_kept(now, ticket, result),
            Input::DivergentKept { report, result } => self.divergent_kept(report, result),
        }
        self.end_of_turn(now);
        actions.append(&mut self.actions);
    }

    /// What commands of sessions asked for, for tests; the shell gets it with each turn.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Whether the shell's loop has something to do: actions were pushed, or an earlier wakeup is due.
    /// Asked once after every batch.
    pub fn is_stirred(&mut self) -> bool {
        let earlier = std::mem::take(&mut self.blocking.stirred) || self.scripting.is_busy();
        earlier || !self.actions.is_empty() || self.is_evicting() || self.may_end_write_hold()
    }

    /// How gladly the kernel is to end it: as configured, and whether as a replica.
    pub fn oom_standing(&self) -> (OomConfig, bool) {
        (self.config.stock.oom, self.replication.is_replica())
    }

    /// Ends one turn of the engine: what was produced goes to the log's writer, and to the replicas'
    /// outboxes, together.
    pub(in crate::server) fn end_of_turn(&mut self, now: Now) {
        if self.hub.takes_leave() {
            self.disconnect_clients(now);
        }
        self.hub.broadcast_changes();
        self.flush_log(now);
        self.replication.flush(now);
        self.save_after_flush(now);
        if self.keyspace.has_garbage() {
            let garbage = self.keyspace.take_garbage();
            self.actions.push(Action::Free(garbage));
        }
    }

    pub(in crate::server) fn log(&mut self, level: Level, message: impl Into<String>) {
        self.actions.push(Action::Log { level, message: message.into() });
    }

    fn terminate(&mut self, now: Now, by_interrupt: bool) {
        self.log(Level::Info, "asked to end");
        let config = &self.config.ending;
        let words = if by_interrupt { config.on_interrupt } else { config.on_terminate };
        self.admin.ending.force |= words.force;
        // A second signal ends the wait for a switchover.
        self.begin_ending(now, words.save, words.now || self.admin.ending.awaits_switchover());
    }
}
