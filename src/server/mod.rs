//! The data server as a state machine. Read this file first.
//!
//! A request passes through `common::table`, then `admit`, `execute` and `propagate` in `engine`. A session's
//! batch runs in one call, [`Server::execute_batch`], which writes replies directly into the connection's buffer.
//! For speed, this is the only exception to the `(state, now, input) -> actions` pattern. Everything else enters
//! as an [`Input`] and leaves as an [`Action`]. Actions run in the order pushed, so pushing a write before a
//! reply persists it first. Only `io`, the server's process, uses sockets, files, system clocks or threads.
//!
//! A folder may import only this file and the folders before it: `common`, `metrics`, `proxied::records`, `context`,
//! `proxied::messages`, `memory`, `supervision::state`, `replication`, `supervision::orders`,
//! `supervision::readiness`, `persistence`, `durability`, `cluster`, `proxied::link`, `pipeline`, `blocking`, `migrate`, `script`, `function`, `restore`,
//! `shared_state`, `admin`, `engine`, `io`. In the core, only `engine` sees the whole [`Server`].

pub(crate) mod admin;
pub(crate) mod blocking;
pub mod cluster;
pub(crate) mod common;
mod context;
mod durability;
mod engine;
pub mod function;
mod injected_bugs;
pub mod io;
pub mod memory;
pub(crate) mod metrics;
pub(crate) mod migrate;
pub mod persistence;
pub mod pipeline;
mod proxied;
pub mod replication;
pub mod restore;
pub(crate) mod script;
mod shared_state;
pub mod supervision;

use crate::base::config::Secret;
use crate::base::model::{Address, GroupId};
use crate::base::resp::Writer;
use crate::base::resp::command::Row;
use crate::base::session::acl::Order;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Now};
use crate::data::commands::CommandError;
use crate::data::store::garbage::Garbage;
use bytes::Bytes;
pub(crate) use common::gate::Gate;
pub use engine::Server;
pub(crate) use engine::commands::all_commands;
pub use injected_bugs::CompletionBugs;
pub use injected_bugs::InjectedBugs;
use replication::divergent::{Content, Diverged};
pub(crate) use shared_state::{Lines, OnDisk, ReadOnDisk};

/// Events other than client requests.
#[derive(Debug)]
pub enum Input {
    /// The time returned by `next_wakeup` has been reached.
    Tick,
    /// Resident size of the process, reported about every 100 ms, or every second while it is idle.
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
    /// `Action::CheckReadiness` has finished, with the fault of each login and of the test write.
    ReadinessChecked {
        logins: Vec<(Address, Option<String>)>,
        disk_fault: Option<String>,
        edited: Vec<String>,
    },
    /// The map of an `Action::StoreMap` is on disk.
    MapStored { cluster_id: crate::base::model::GroupId, layout: u64 },
    /// A result of [`Action::Restore`].
    Restore(restore::job::Event),
    /// An attempt to execute [`Action::StoreSharedState`] has ended. A failed one is repeated.
    SharedStateStored { result: Result<(), String> },
    /// A result of [`Action::Spill`].
    Spill(replication::spill::SnapshotId, replication::spill::Event),
}

/// Passwords reloaded from files; `None` means unchanged. They apply to subsequent logins.
#[derive(Debug, Default)]
pub struct NewSecrets {
    pub requirepass: Option<Secret>,
    pub masterauth: Option<Secret>,
    pub requirepass_extra: Option<Vec<Secret>>,
}

impl NewSecrets {
    pub(crate) fn is_empty(&self) -> bool {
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
    /// Discard that file, and make the stored snapshot of the full sync the base. Completes with `Input::SnapshotEnded`.
    BaseFromFullSync,
    /// Compress and append a part. Completes with `Input::SnapshotPartWritten`.
    SnapshotPart {
        part: crate::data::rdb::Part,
        /// The snapshot is urgent: SAVE, a flush, a replica or a shutdown is waiting for it.
        in_haste: bool,
    },
    /// Sync the file, rename it and sync the directory. Completes with `Input::SnapshotEnded`.
    SnapshotEnd,
    /// Transfer keys to another server. Completes with `Input::Migrated`.
    Migrate {
        session: SessionId,
        request: migrate::MigrateRequest,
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
        record: supervision::state::Record,
    },
    /// Like `Keep`, for a server that has a group ID. The ID is stored with the record.
    KeepWithGroupId {
        ticket: u64,
        record: supervision::state::Record,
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
    /// Records beside the AOF that this process writes it. The next one passes that to `Server::log_written_by`.
    RecordLogWriter(crate::base::model::RunId),
    /// Replicate from the master returned by `Server::link_terms`. Closes any earlier link.
    Follow {
        generation: u64,
    },
    /// Try the replication login on these servers and a test write, and compare the configuration file. Completes
    /// with `Input::ReadinessChecked`.
    CheckReadiness {
        peers: Vec<Address>,
        tests_disk: bool,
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
    /// Stage, load or discard the data of a restore in the background.
    Restore(restore::job::Job),
    /// Write the group's encoded users and settings to their file in the background, or remove the file.
    StoreSharedState(Option<Bytes>),
    /// Append these bytes to that file, and report it in the same way.
    AppendSharedState(Bytes),
    /// Write, read or remove the temporary file of a full sync in the background.
    Spill(replication::spill::Job),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Debug,
    Info,
    /// Like `Info`, but written even if the log level has risen since the command ran.
    Audit,
    Warning,
    Error,
}

/// Handler of a server-level command: reads `argv` and writes one reply. On error, any partial reply is
/// discarded.
pub(crate) type Handler =
    fn(&mut Server, &mut Session, Now, &[&[u8]], &mut Writer<'_>) -> Result<(), CommandError>;

/// The row of a server-level command.
pub(crate) type ServerRow = Row<Handler>;
