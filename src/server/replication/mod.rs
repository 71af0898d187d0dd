//! Replication: this server's stream, its replicas, and its link to a master.
//!
//! [`stream`] and [`backlog`] hold the bytes. [`replica`], [`replicas`] and [`rdb_transfer`] serve them.
//! [`handshake`], [`snapshot_receiver`], [`follow`] and [`upstream`] receive them from a master, and [`apply`] executes
//! them. [`divergent`] saves writes that only this server has. [`failover`] implements FAILOVER. [`presence`]
//! announces a server that awaits a role. [`waits`] and [`freshness`] track acknowledgements. [`commands`]
//! and [`report`] hold the command handlers and INFO output.
//!
//! Whether writes are accepted depends on the [`Role`] and on what the sentinels allow.

mod access;
pub mod apply;
mod apply_error;
mod assignment;
pub(crate) mod backlog;
mod client_control;
pub mod commands;
mod dialects;
pub(crate) mod disk_load;
pub(crate) mod divergent;
pub mod failover;
pub(crate) mod follow;
pub(crate) mod foreign;
pub(crate) mod freshness;
pub(crate) mod full_sync;
pub mod handshake;
mod history;
mod isolation;
mod lease_request;
pub mod presence;
pub(crate) mod rdb_transfer;
mod records;
mod recovery;
pub mod replica;
pub(crate) mod replicas;
pub mod report;
pub(crate) mod restore_marker;
mod retention;
pub(crate) mod roles;
mod snapshot_channel;
pub mod snapshot_receiver;
pub mod spill;
mod state;
pub(crate) mod stream;
mod switchover;
mod timestamps;
pub mod upstream;
pub mod waits;
mod write_hold;

use super::Gate;
use crate::base::model::{Address, Durability, Offset, ReplId, lease};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::common::pacer::Pacer;
use crate::server::context::Context;
use crate::server::supervision::state::Supervision;
use smallvec::SmallVec;
pub use state::Settings;
use std::sync::Arc;
use stream::Stream;
pub(crate) use upstream::Upstream;
use write_hold::WriteHold;

/// Limits and timeouts are checked this often.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// The error for a write sent to a replica.
pub(crate) const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

#[derive(Debug)]
pub(crate) enum Role {
    Master,
    Replica(Box<Upstream>),
    /// Supervised, with no role assigned since startup or since it was fenced.
    Awaiting,
}

/// What became of data from files that changed while the server was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ModifiedFiles {
    /// The files could not be loaded, so the server is empty.
    Damaged,
    Loaded,
    /// The server became master with that data.
    Accepted,
    /// A full sync replaced it.
    Replaced,
}

pub(crate) struct Replicator {
    settings: Settings,
    stream: Stream,
    replicas: replicas::Replicas,
    role: Role,
    supervision: Supervision,
    rdb: Option<rdb_transfer::SyncSnapshot>,
    waits: waits::Waits,
    failover: failover::Failover,
    presence: Option<presence::Presence>,
    freshness: freshness::Freshness,
    /// The data set comes from a completed sync, or this server is or was its master.
    synced: bool,
    /// Divergent writes found when this server was last told to follow a master.
    diverged: Option<divergent::Diverged>,
    /// When data was last received from a master.
    master_heard_at: Option<Instant>,
    /// The database selected at the current stream offset, used while there is no link.
    restored_db: usize,
    /// A script that started while this server was master is finishing after its demotion.
    has_master_script: bool,
    /// Incremented whenever the link is reconfigured. Calls from older link tasks are rejected.
    generation: u64,
    /// Held requests may be able to run, for example because the lease was extended since the last tick.
    is_retry_due: bool,
    gate: Arc<Gate>,
    lease_end: Instant,
    next_getack: Instant,
    next_check: Instant,
    pacer: Pacer,
    /// Send GETACK at the end of this batch, for example after WAIT.
    getack_wanted: bool,
    /// A shutdown has fixed the offset of the data files. A later GETACK would put the replicas ahead of them.
    is_offset_final: bool,
    master: MasterSide,
    replica: ReplicaSide,
    /// `None` until an archiver asks for them.
    timestamps: Option<timestamps::Timestamps>,
    modified_files: Option<ModifiedFiles>,
    /// An archiver has raised the default size of the backlog.
    has_archive_backlog: bool,
    retention: retention::Retention,
    /// This server is shutting down, so sentinels must not choose it in a planned switchover.
    is_stopping: bool,
    /// The offset just before the last restore marker in the stream.
    restore_marker_at: Option<crate::base::model::Offset>,
}

/// State for serving replicas and clients as a master.
#[derive(Default)]
struct MasterSide {
    write_hold: WriteHold,
    /// Since when this master has had no replicas.
    no_replicas_since: Option<Instant>,
    next_ping: Instant,
    /// A replica has asked for state records. It may return, so this is never reset.
    sends_records: bool,
    /// When this server last gave up the master role, if that was a planned switchover.
    switched_over_at: Option<Instant>,
    /// When this server last gave up the master role, or began to refuse writes for lack of a lease.
    stopped_serving_at: Option<Instant>,
}

/// State for following a master. Unlike [`Upstream`], it outlasts a change of master.
#[derive(Default)]
struct ReplicaSide {
    /// The old data is freed, and the verified snapshot of a full sync or a restore is being loaded.
    is_loading: bool,
    recovery: recovery::Recovery,
    /// On a replica: the mode that its master named in its last GETACK.
    master_durability: Durability,
    /// The end of a CLIENT PAUSE that this server got as a replica.
    stream_paused_until: Instant,
    /// The argument of a REPLICAOF that waits for the remaining writes of its transaction.
    deferred_master: Option<Address>,
    /// It follows the master in its configuration, and has not synced under supervision yet.
    follows_configured_master: bool,
    /// It was demoted or restarted, and nothing has compared its data with the master's yet.
    asks_for_fork: bool,
}

impl Replicator {
    pub(crate) fn is_awaiting_role(&self) -> bool {
        matches!(self.role, Role::Awaiting)
    }

    pub(crate) fn holds_modified_data(&self) -> bool {
        self.modified_files == Some(ModifiedFiles::Loaded)
    }

    pub(crate) fn lease_error(&self) -> CommandError {
        CommandError::Text(format!(
            "READONLY This master is not vouched for by its sentinels at the moment; ask them who is master. {}",
            self.supervision.release_hint()
        ))
    }

    /// Makes the periodic request for acknowledgements due at the next tick.
    pub(crate) fn ask_for_acknowledgements_soon(&mut self, now: Instant) {
        self.next_getack = now;
    }

    /// The offsets that count for a commit, highest first.
    pub(crate) fn member_offsets(&self, on_disk: bool) -> SmallVec<Offset, 4> {
        self.replicas.member_offsets(&self.supervision.set, self.supervision.epoch, on_disk)
    }

    /// Makes the next tick due, which resumes held requests.
    pub(crate) fn retry_held_requests(&mut self) {
        self.is_retry_due = true;
    }

    /// Opens the gate after supervision is released, because writes then need no lease.
    pub(crate) fn open_gate(&mut self) {
        self.lease_end = Instant::ZERO;
        self.gate.open();
    }

    /// Whether this server is supervised, even if no sentinel is connected now.
    pub(crate) fn is_supervised(&self) -> bool {
        self.supervision.is_supervised()
    }

    /// With `is_held`, nothing is appended to the stream.
    pub(crate) fn tick(&mut self, cx: &mut Context, now: Now, is_held: bool) {
        let supervised = self.supervision.is_supervised();
        // The final snapshot records the end of the stream, so nothing may be appended.
        let master = matches!(self.role, Role::Master) && !is_held;
        if supervised && master && now.mono >= self.next_getack {
            self.next_getack = now.mono + lease::ack_period(self.supervision.durability);
            self.ask_for_acknowledgements(now.mono);
        }
        if now.mono >= self.next_check {
            self.next_check = now.mono + CHECK_PERIOD;
            let Settings { limit, timeout, ping_period, .. } = self.settings;
            // CONFIG SET may have shortened the period.
            self.master.next_ping = self.master.next_ping.min(now.mono + ping_period);
            if now.mono >= self.master.next_ping {
                self.master.next_ping = now.mono + ping_period;
                if master && !self.replicas.is_empty() {
                    self.stream.control(&[b"PING"]);
                }
                self.replicas.keep_waiting_alive(&limit);
            }
            for cut in self.replicas.check_limits(now.mono, timeout, &limit) {
                cx.log(
                    super::Level::Warning,
                    format!("replica {} disconnected: it {}", cut.address, cut.why),
                );
            }
        }
        self.expire_unused_backlog(cx, now);
        self.refresh_gate();
        self.request_lease_if_due(cx, now.mono);
        self.end_waits(cx, now);
    }

    /// Frees the backlog of a master that has had no replicas for `repl-backlog-ttl`. Later replicas need a
    /// full sync.
    fn expire_unused_backlog(&mut self, cx: &mut Context, now: Now) {
        let ttl = self.settings.backlog_ttl;
        let keeps_backlog = !matches!(self.role, Role::Master)
            || self.supervision.is_supervised()
            || !self.replicas.is_empty()
            || !self.stream.is_active()
            || ttl.is_zero();
        if keeps_backlog {
            self.master.no_replicas_since = None;
        } else if now.mono.since(*self.master.no_replicas_since.get_or_insert(now.mono)) >= ttl {
            self.master.no_replicas_since = None;
            self.stream.forget(ReplId::random(&mut cx.rng));
            cx.log(super::Level::Info, "replication backlog freed: no replicas for repl-backlog-ttl");
        }
    }
}
