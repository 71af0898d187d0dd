//! Decides what a request waits for in a synchronous group or under `read-consistency`: before it runs, and before its
//! reply is sent.

use super::Commits;
use crate::base::config::server::read_consistency::ReadConsistency;
use crate::base::resp::spec::{KEY_PATTERNS, READONLY, RUNS_SCRIPT, WRITE};
use crate::base::session::Session;
use crate::base::session::open_batch::BatchNumber;
use crate::base::session::outbox::Hold;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::data::store::Value;
use crate::server::common::SENTINEL_HELLO_CHANNEL;
use crate::server::common::table::{CommandId, Entry};
use crate::server::context::Context;
use crate::server::persistence::Persistence;
use crate::server::replication::Replicator;

const NOT_MASTER: &str = "READONLY This server is not the master and its data may be out of date; ask the sentinels who is master.";
const NO_ROLE: &str = "CLUSTERDOWN This server waits for a role, and its data may be out of date";
const STALE_WITHOUT_ROLE: &str =
    "MASTERDOWN This server waits for a role and replica-serve-stale-data is set to 'no'.";
const UNSUPERVISED: &str = "READONLY This server serves no data until sentinels supervise it. If it has none, use \
                            CONFIG SET require-supervision no.";
const NEVER_SYNCED: &str = "LOADING This server has no data yet, and waits for its first sync";
const WRITE_REFUSED: &str = "NOREPLICAS Not enough good replicas to write.";
const READ_REFUSED: &str = "NOREPLICAS The reply could show a write that too few replicas have confirmed.";

/// The data that the reply to a command may show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shows {
    /// Connection and server commands. They never wait, so that health checks and sentinels get their replies.
    Nothing,
    OwnKeys,
    AnyKey,
    /// A script or transaction, which shows what its commands show.
    Nested,
    /// A published message, which may tell of any earlier write.
    Message,
}

fn shows(entry: &Entry, session: &Session, argv: &[&[u8]]) -> Shows {
    let subcommand = entry.command.subcommand(argv);
    let flags = entry.spec.flags | subcommand.map_or(0, |row| row.spec.flags);
    if flags & RUNS_SCRIPT != 0 {
        return Shows::Nested;
    }
    if flags & (WRITE | KEY_PATTERNS) != 0 {
        return Shows::AnyKey;
    }
    if flags & READONLY != 0 {
        let has_keys = entry.command.key_positions(argv).next().is_some();
        return if has_keys { Shows::OwnKeys } else { Shows::AnyKey };
    }
    match subcommand.map_or(entry.spec.name, |row| row.spec.name) {
        // An aborted transaction shows that a watched key was written.
        "exec" if session.watching > 0 => Shows::AnyKey,
        "exec" => Shows::Nested,
        // Sentinels publish on the connection that also carries the lease.
        "publish" if argv[1] == SENTINEL_HELLO_CHANNEL => Shows::Nothing,
        "publish" | "spublish" => Shows::Message,
        "function|list" | "function|dump" | "cluster|countkeysinslot" | "cluster|getkeysinslot" => {
            Shows::AnyKey
        }
        _ => Shows::Nothing,
    }
}

/// A read-only view that decides whether a request may run.
pub(crate) struct Access<'a> {
    commits: &'a Commits,
    cx: &'a Context,
    replication: &'a Replicator,
}

pub(crate) enum ReadRefusal {
    Error(CommandError),
    /// This master may have been replaced. Whether the connection closes depends on the kind of client.
    Isolated,
}

impl Commits {
    #[inline]
    pub(crate) fn access<'a>(&'a self, cx: &'a Context, replication: &'a Replicator) -> Access<'a> {
        Access { commits: self, cx, replication }
    }

    /// Call before a client's request runs.
    #[inline]
    pub(crate) fn begin_request(&mut self) {
        self.needed = None;
    }

    /// Call before each command of a request runs, including nested ones, if reads need the lease. Returns
    /// whether the reply needs a new acknowledgement from the replicas.
    #[inline]
    pub(crate) fn note_access(
        &mut self,
        cx: &Context,
        replication: &Replicator,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        let access = self.access(cx, replication);
        let needs_confirmation = access.needs_confirmation(session, id, argv);
        self.needed = self.needed.max(access.batch_shown(session, id, argv));
        if needs_confirmation {
            // A replica that acknowledges a byte produced after the read was still following at that time.
            self.batches.require_offset(replication.stream().offset() + 1);
            self.needed = Some(self.batches.open_number());
        }
        needs_confirmation
    }

    /// The newest batch that the reply of the running request depends on. `None` if it shows no data.
    #[inline]
    pub(crate) fn batch_of_request(&self) -> Option<BatchNumber> {
        self.needed
    }

    /// What the reply of the request that has just run must wait for.
    #[inline]
    pub(crate) fn reply_hold(
        &self,
        cx: &Context,
        persistence: &Persistence,
        session: &Session,
        wrote: bool,
        batch: Option<BatchNumber>,
    ) -> Option<Hold> {
        if wrote {
            let hold = persistence.hold(cx);
            let skips_commit = session.skips_commit || self.bugs.reply_released_early;
            return Some(if skips_commit { hold.without_batch() } else { hold });
        }
        let needed = batch.filter(|_| !session.skips_commit)?;
        let batch = if self.bugs.dirty_reads { 0 } else { needed };
        if self.bugs.reads_without_lease && self.is_committed(batch) {
            return None;
        }
        // Even committed data needs the lease, because a successor may have changed it.
        Some(Hold { generation: cx.gate.generation(), logged: 0, batch })
    }
}

impl Access<'_> {
    /// Whether this is a master whose reads need the lease.
    #[inline]
    pub(crate) fn reads_need_lease(&self) -> bool {
        self.commits.is_active()
            || (self.has_strict_reads() && self.replication.is_master() && self.replication.is_supervised())
    }

    #[inline]
    fn has_strict_reads(&self) -> bool {
        self.cx.config.read_consistency != ReadConsistency::Auto
    }

    /// Whether the reply waits until the sync quorum has confirmed that this server is still its master.
    #[inline]
    fn needs_confirmation(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        self.cx.config.read_consistency == ReadConsistency::Quorum
            && self.commits.is_active()
            && self.needs_lease(session, id, argv)
    }

    /// Whether the request reads a key or hash with an expiry that no deletion has recorded yet. A successor with a
    /// slower clock would show that data again.
    fn reads_expired_data(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        let now_ms = now.wall.as_millis();
        if matches!(self.cx.table.entry(id).spec.name, "keys" | "scan" | "randomkey") {
            return self.cx.keyspace.has_expired_key(session.db, now_ms);
        }
        let keys = self.cx.table.entry(id).command.key_positions(argv).filter_map(|at| argv.get(at));
        keys.filter_map(|key| self.cx.keyspace.entry(session.db, key)).any(|entry| {
            entry.is_expired(now_ms)
                || matches!(entry.value(), Value::Hash(hash) if hash.earliest_expiry().is_some_and(|at| at < now_ms))
        })
    }

    /// Whether a write pause also holds this read, because it needs a commit of its own.
    #[cold]
    pub(crate) fn is_read_paused(
        &self,
        now: Now,
        is_internal_pause: bool,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        if !self.commits.is_active() || !self.needs_lease(session, id, argv) {
            return false;
        }
        let is_switchover = self.cx.hub.is_paused_for_switchover();
        let has_unknown_keys = shows(self.cx.table.entry(id), session, argv) == Shows::Nested;
        if is_switchover && (has_unknown_keys || self.needs_confirmation(session, id, argv)) {
            return true;
        }
        // A tool that pauses writes in order to read the data would wait for its own pause.
        (is_switchover || is_internal_pause || self.has_strict_reads())
            && self.reads_expired_data(now, session, id, argv)
    }

    /// The batch that the reply depends on, not counting nested commands. `None` if it shows no data.
    #[inline]
    fn batch_shown(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> Option<BatchNumber> {
        let (entry, batches) = (self.cx.table.entry(id), &self.commits.batches);
        match shows(entry, session, argv) {
            Shows::Nothing => None,
            Shows::OwnKeys => {
                let keys = entry.command.key_positions(argv).filter_map(|at| argv.get(at).copied());
                Some(batches.last_write_to(keys))
            }
            // FUNCTION LOAD is a write without keys, so this covers the code of a function.
            Shows::Nested => Some(batches.last_write_to(std::iter::empty())),
            Shows::AnyKey | Shows::Message => Some(batches.last_write()),
        }
    }

    /// Whether the reply could depend on an uncommitted write. The keys of nested commands are not known yet.
    fn may_show_uncommitted(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        let batch = match shows(self.cx.table.entry(id), session, argv) {
            Shows::Nested => Some(self.commits.batches.last_write()),
            _ => self.batch_shown(session, id, argv),
        };
        self.needs_confirmation(session, id, argv)
            || (!session.skips_commit && batch.is_some_and(|batch| !self.commits.is_committed(batch)))
    }

    /// Whether the request must wait unexecuted where reads need the lease: for the lease, for members of the sync
    /// set, or for room for its reply.
    #[inline]
    pub(crate) fn must_wait_for_commits(
        &self,
        now: Instant,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
        may_write: impl FnOnce() -> bool,
    ) -> bool {
        if self.replication.lacks_lease(now) && self.needs_lease(session, id, argv) {
            return !self.replication.write_hold().has_timed_out();
        }
        self.commits.holds_writes()
            && (may_write() || (self.commits.is_full() && self.may_show_uncommitted(session, id, argv)))
    }

    /// Whether the request reads data that a successor of this server may have changed.
    #[cold]
    pub(crate) fn may_read_replaced_data(
        &self,
        now: Instant,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        let entry = self.cx.table.entry(id);
        // Operators compare copies by these sizes, which INFO shows too.
        let is_size = matches!(entry.spec.name, "dbsize" | "memory");
        !self.cx.config.allow_reads_when_down
            && !is_size
            && self.needs_lease(session, id, argv)
            && shows(entry, session, argv) != Shows::Message
            && self.replication.may_be_replaced(now)
    }

    fn needs_lease(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        !session.skips_commit
            && !self.commits.bugs.reads_without_lease
            && shows(self.cx.table.entry(id), session, argv) != Shows::Nothing
    }

    #[inline]
    pub(crate) fn awaits_supervision(&self) -> bool {
        self.cx.config.require_supervision && !self.replication.is_supervised()
    }

    /// The error for a write that this server must not execute, because of its role, its lease or its replicas.
    #[inline]
    pub(crate) fn refuse_write(&self, now: Now) -> Option<CommandError> {
        if self.awaits_supervision() {
            return Some(UNSUPERVISED.into());
        }
        self.replication
            .refuse_write(now)
            .or_else(|| self.commits.is_refusing().then(|| WRITE_REFUSED.into()))
    }

    /// The error for SCRIPT LOAD or SCRIPT FLUSH on a former master, where the client expects it to reach the group.
    pub(crate) fn refuse_local_change(&self, session: &Session) -> Option<CommandError> {
        let replication = self.replication;
        let is_sync = !replication.supervision().durability.is_async();
        let is_refused = match replication.is_awaiting_role() {
            true => is_sync || replication.was_switchover_planned(),
            false => {
                is_sync && replication.is_replica() && replication.is_misdirected(&self.cx.config, session)
            }
        };
        is_refused.then(|| if self.cx.config.cluster.enabled { NO_ROLE } else { NOT_MASTER }.into())
    }

    /// The error for a client's read whose reply could be stale, or could never be sent.
    #[inline]
    pub(crate) fn refuse_unsafe_read(
        &self,
        now: Now,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<ReadRefusal> {
        let replication = self.replication;
        if self.awaits_supervision() && self.needs_lease(session, id, argv) {
            return Some(ReadRefusal::Error(UNSUPERVISED.into()));
        }
        if let Err(refusal) = replication.check_files_intact()
            && !matches!(shows(self.cx.table.entry(id), session, argv), Shows::Nothing | Shows::Message)
        {
            return Some(ReadRefusal::Error(refusal.into()));
        }
        if !replication.settings().serve_stale_data
            && replication.is_awaiting_role()
            && self.needs_lease(session, id, argv)
            && shows(self.cx.table.entry(id), session, argv) != Shows::Message
        {
            return self
                .refuse_read_on_former_master(session, id, argv)
                .or_else(|| Some(STALE_WITHOUT_ROLE.into()))
                .map(ReadRefusal::Error);
        }
        if self.replication.is_isolated(now.mono)
            && self.is_refused_in_isolation(session, id, argv)
            && !self.commits.bugs.reads_without_lease
        {
            return Some(ReadRefusal::Isolated);
        }
        let allows_stale_reads = replication.supervision().durability.is_async() && !self.has_strict_reads();
        if !replication.is_master() {
            let is_checked = !allows_stale_reads
                || (replication.is_awaiting_role()
                    && self.may_read_replaced_data(now.mono, session, id, argv));
            let refusal =
                if is_checked { self.refuse_read_on_former_master(session, id, argv) } else { None };
            return refusal
                .or_else(|| self.is_read_before_first_sync(session, id, argv).then(|| NEVER_SYNCED.into()))
                .map(ReadRefusal::Error);
        }
        if allows_stale_reads {
            return None;
        }
        if replication.write_hold().has_timed_out()
            && self.replication.lacks_lease(now.mono)
            && self.needs_lease(session, id, argv)
        {
            return Some(ReadRefusal::Error(replication.lease_error()));
        }
        if self.commits.is_refusing() && self.may_show_uncommitted(session, id, argv) {
            return Some(ReadRefusal::Error(READ_REFUSED.into()));
        }
        self.refuse_read_of_expired_data(now, session, id, argv).map(ReadRefusal::Error)
    }

    /// The error for a read that needs a deletion which this master cannot commit.
    #[inline]
    pub(crate) fn refuse_read_of_expired_data(
        &self,
        now: Now,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        let is_refused = self.commits.is_refusing()
            && self.needs_lease(session, id, argv)
            && self.reads_expired_data(now, session, id, argv);
        is_refused.then(|| READ_REFUSED.into())
    }

    /// A replica that restarted without persistence would report every key as missing, and its readers learn of the
    /// restart only from their next poll of the sentinels. Data from a file is merely stale, which
    /// `replica-serve-stale-data` decides. Scripts poll `DBSIZE` to wait for the sync.
    fn is_read_before_first_sync(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        if self.replication.is_synced() || !self.replication.is_supervised() || session.skips_commit {
            return false;
        }
        let (entry, keyspace) = (self.cx.table.entry(id), &self.cx.keyspace);
        let reads_keys = entry.spec.has(READONLY)
            || entry.spec.has(RUNS_SCRIPT)
            || shows(entry, session, argv) == Shows::OwnKeys;
        reads_keys && entry.spec.name != "dbsize" && (0..keyspace.databases()).all(|db| keyspace.len(db) == 0)
    }

    #[cold]
    fn is_refused_in_isolation(&self, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        let entry = self.cx.table.entry(id);
        match shows(entry, session, argv) {
            Shows::Nothing => matches!(entry.spec.name, "subscribe" | "psubscribe" | "ssubscribe"),
            Shows::Message => true,
            _ => !self.cx.config.allow_reads_when_down,
        }
    }

    /// Clients may still take a restarted, fenced or just demoted master for the master.
    fn refuse_read_on_former_master(
        &self,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        if !self.replication.is_taken_for_master(&self.cx.config, session)
            || !self.needs_lease(session, id, argv)
        {
            return None;
        }
        if self.cx.config.cluster.enabled {
            // Routing has held or redirected every request with keys. Any server of a cluster may publish.
            return (shows(self.cx.table.entry(id), session, argv) != Shows::Message).then(|| NO_ROLE.into());
        }
        Some(NOT_MASTER.into())
    }
}
