//! Synchronous durability (guarantee P12): a master reveals a write only after the sync quorum has it.
//!
//! Commands execute without waiting. The writes of one engine turn form a numbered *batch*, and all output that
//! could reveal them carries that number to the reply gate. A batch is *committed*, which opens the gate for it,
//! when enough members of the sync set have acknowledged its replication offset. Output carries a number instead
//! of the offset, because a script's messages are produced before its writes have one.
//!
//! [`batches`] is the queue of uncommitted batches, and [`written_keys`] maps keys to them. [`access`] decides what
//! a request waits for. [`command`] is the opt-out of a connection, and [`latency`] and [`report`] serve `INFO`.

mod access;
mod batches;
pub(super) mod command;
mod latency;
mod report;
mod written_keys;

use super::{InjectedBugs, Level};
use crate::base::model::{Durability, Offset, lease};
use crate::base::session::open_batch::BatchNumber;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::context::Context;
use crate::server::persistence::aof::Aof;
use crate::server::replication::Replicator;
pub(crate) use access::{Access, ReadRefusal};
use batches::{Batches, Position};

/// Limit for held replies and unacknowledged stream bytes together. Beyond it, requests wait unexecuted.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Time for the sentinels to poll the servers and commit a new sync set.
const COMMIT_TIMEOUT_MARGIN: Duration = Duration::from_secs(3);
/// A much longer gap between ticks than their period is a stall of this process, not of the replicas.
const TICK_GAP_MAX: Duration = Duration::from_millis(250);

/// Whether a synchronous master can commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Protected,
    /// The sentinels have committed that fewer acknowledgements than the sync quorum are enough.
    Degraded,
    /// Too few members are connected, so writes wait unexecuted.
    Waiting,
    /// Nothing was committed for the commit timeout, so writes get an error.
    Refusing,
}

/// The state that [`Commits::advance`] has found. It is applied after the committed output has been released,
/// because leaving `Refusing` changes which output the gate drops.
#[derive(Clone, Copy)]
pub(crate) struct Transition {
    state: State,
    held_writes: bool,
}

#[derive(Debug)]
pub(crate) struct Commits {
    /// `Async` unless this server is a synchronous master.
    mode: Durability,
    state: State,
    batches: Batches,
    /// The offset that enough members have acknowledged.
    replicated: Offset,
    /// The stream offset at the end of the previous turn.
    turn_end: Offset,
    /// The newest batch that the reply of the running request depends on. `None` if it shows no data.
    needed: Option<BatchNumber>,
    /// Time without a commit while one was due.
    stalled_for: Duration,
    last_tick: Option<Instant>,
    /// Total time in a state other than `Protected`.
    degraded_for: Duration,
    timeouts: u64,
    bugs: InjectedBugs,
}

impl Commits {
    pub(crate) fn new(seed: u64) -> Self {
        Commits {
            mode: Durability::Async,
            state: State::default(),
            batches: Batches::new(seed),
            replicated: 0,
            turn_end: 0,
            needed: None,
            stalled_for: Duration::ZERO,
            last_tick: None,
            degraded_for: Duration::ZERO,
            timeouts: 0,
            bugs: InjectedBugs::default(),
        }
    }

    /// Whether this server is a synchronous master.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        !self.mode.is_async()
    }

    /// Whether new writes wait in their connections instead of running.
    pub(crate) fn holds_writes(&self) -> bool {
        self.state == State::Waiting || (self.is_full() && !self.is_refusing())
    }

    pub(crate) fn is_refusing(&self) -> bool {
        self.state == State::Refusing
    }

    /// Whether a write made now could be committed.
    pub(crate) fn can_commit(&self) -> bool {
        matches!(self.state, State::Protected | State::Degraded)
    }

    pub(crate) fn is_committed(&self, batch: BatchNumber) -> bool {
        batch <= self.batches.committed()
    }

    /// Whether replies wait for a commit that has not timed out.
    pub(crate) fn is_commit_pending(&self) -> bool {
        !self.batches.is_empty() && !self.is_refusing()
    }

    /// Whether a commit has timed out and is still missing.
    pub(crate) fn is_stalled(&self) -> bool {
        !self.batches.is_empty() && self.is_refusing()
    }

    /// The batch of the newest write.
    pub(crate) fn last_write(&self) -> BatchNumber {
        self.batches.last_write()
    }

    pub(crate) fn last_committed(&self) -> BatchNumber {
        self.batches.committed()
    }

    /// Counts output that waits for the open batch or an earlier one.
    pub(crate) fn count_held_bytes(&mut self, bytes: usize) {
        self.batches.count_held_bytes(bytes);
    }

    fn is_full(&self) -> bool {
        self.batches.held_bytes() >= HELD_BYTES_MAX
    }

    pub(crate) fn inject_bugs(&mut self, bugs: InjectedBugs) {
        self.bugs = bugs;
    }

    /// Whether every write must be fsynced at once, as a master or a replica of a `sync-disk` group.
    pub(crate) fn syncs_every_write(&self, replication: &Replicator) -> bool {
        self.mode == Durability::SyncDisk || replication.master_durability() == Durability::SyncDisk
    }

    /// Records that `argv` changed data, so that reads of its keys wait for the open batch.
    pub(crate) fn note_write(&mut self, cx: &Context, argv: &[&[u8]]) {
        let command = cx.table.command(argv[0]);
        let keys = command.into_iter().flat_map(|command| command.key_positions(argv));
        self.batches.note_write(keys.filter_map(|at| argv.get(at).copied()));
        self.needed = Some(self.batches.open_number());
    }

    /// Makes the open batch wait for a completion record. Unlike a write, it delays no read.
    pub(crate) fn note_record(&mut self) {
        if self.is_active() {
            // A batch with any required offset also waits for the stream's last write, which is the record.
            self.batches.require_offset(0);
        }
    }

    /// Starts or stops tracking commits when the role or the group's mode has changed. Returns the new mode.
    pub(crate) fn follow_mode(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        is_script_busy: bool,
    ) -> Option<Durability> {
        let is_master = replication.is_master();
        let mode = if is_master { replication.supervision().durability } else { Durability::Async };
        // The writes and messages of a suspended script belong to the open batch.
        if mode == self.mode || (mode.is_async() && is_script_busy) {
            return None;
        }
        let previous = std::mem::replace(&mut self.mode, mode);
        if mode.is_async() {
            if !is_master && replication.is_supervised() {
                // A script may have produced its reply after the fence.
                replication.silence();
            }
            self.batches.commit_all();
            (self.state, self.last_tick) = (State::default(), None);
            self.stalled_for = Duration::ZERO;
            cx.gate.commit(self.batches.committed());
            replication.retry_held_requests();
        } else if mode > previous {
            // Existing data must meet the stronger condition before it is read.
            self.batches.note_write(std::iter::empty());
            self.turn_end = replication.stream().offset();
        }
        self.open_batch(cx);
        Some(mode)
    }

    fn open_batch(&mut self, cx: &mut Context) {
        let number = if self.is_active() { self.batches.open_number() } else { 0 };
        cx.hub.open_batch.open(cx.gate.generation(), number);
    }

    /// Returns whether the batch was in use.
    pub(crate) fn close_batch(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        aof: &Aof,
        now: Now,
    ) -> bool {
        let stream = replication.stream();
        let appended = stream.offset().saturating_sub(self.turn_end);
        self.turn_end = stream.offset();
        let is_used = self.batches.is_used() || cx.hub.open_batch.is_awaited();
        if is_used {
            // The first batch after a promotion covers the inherited data, whose last writes may be uncommitted.
            let offset = stream.wrote().max(stream.received());
            let batches = &mut self.batches;
            batches.count_held_bytes(usize::try_from(appended).unwrap_or(usize::MAX));
            batches.close(now.mono, Position { offset, logged: aof.position() });
            self.commit(cx, aof, now);
        }
        self.open_batch(cx);
        is_used
    }

    /// Recomputes what is committed.
    pub(crate) fn advance(
        &mut self,
        cx: &Context,
        replication: &Replicator,
        aof: &Aof,
        now: Now,
    ) -> Transition {
        let held_writes = self.holds_writes();
        let on_disk = self.mode == Durability::SyncDisk;
        let offsets = replication.member_offsets(on_disk);
        let acks = self.required_acks(replication, now.mono);
        let replicated = acks.and_then(|acks| match acks.checked_sub(1) {
            Some(last) => offsets.get(last).copied(),
            None => Some(Offset::MAX),
        });
        // What a promoted replica received was on two servers, like a write with one acknowledgement. So a group
        // with one replica stays readable after a failover. Whether the old master had fsynced it is unknown.
        let needs_two_copies = !on_disk && acks == Some(1);
        let inherited = if needs_two_copies { replication.stream().received() } else { 0 };
        self.replicated = replicated.unwrap_or(0).max(inherited);
        self.commit(cx, aof, now);
        let is_possible = replicated.is_some() && (!on_disk || aof.is_on());
        if is_possible && self.batches.is_empty() {
            self.stalled_for = Duration::ZERO;
        }
        let state = if self.stalled_for >= Self::timeout(replication) {
            State::Refusing
        } else if !is_possible {
            State::Waiting
        } else if acks.is_some_and(|acks| acks < replication.supervision().quorum) {
            State::Degraded
        } else {
            State::Protected
        };
        Transition { state, held_writes }
    }

    pub(crate) fn apply(&mut self, cx: &mut Context, replication: &mut Replicator, transition: Transition) {
        self.enter_commit_state(cx, replication, transition.state);
        if transition.held_writes && !self.holds_writes() {
            replication.retry_held_requests();
        }
    }

    /// `None` until a sentinel has sent the sync set of this epoch.
    fn required_acks(&self, replication: &Replicator, now: Instant) -> Option<usize> {
        let supervision = replication.supervision();
        let acks = supervision.acks.filter(|_| replication.is_master())?;
        if self.bugs.degrades_without_commit {
            let validity = lease::ack_validity_in(self.mode, supervision.ttl);
            let members = replication.fresh_members();
            return Some(acks.min(members.into_iter().filter(|&at| now.since(at) < validity).count()));
        }
        Some(acks)
    }

    fn commit(&mut self, cx: &Context, aof: &Aof, now: Now) {
        let logged = match self.mode {
            Durability::SyncDisk if aof.is_on() => Some(cx.gate.durable()),
            // Without a valid AOF, its positions say nothing about the disk.
            Durability::SyncDisk => None,
            Durability::Async | Durability::Sync => Some(u64::MAX),
        };
        let reached = logged.map(|logged| Position { offset: self.replicated, logged });
        if reached.is_some_and(|reached| self.batches.commit_up_to(now.mono, reached)) {
            self.stalled_for = Duration::ZERO;
        }
        cx.gate.commit(self.batches.committed());
    }

    fn enter_commit_state(&mut self, cx: &mut Context, replication: &Replicator, state: State) {
        let previous = std::mem::replace(&mut self.state, state);
        if state == previous {
            return;
        }
        if previous == State::Refusing {
            // Commits have resumed, so new replies may wait for the remaining old batches.
            cx.gate.abandon(0);
        }
        let message = match state {
            State::Refusing => {
                self.timeouts += 1;
                format!(
                    "no write was committed for {} ms: writes are refused, and waiting clients are disconnected",
                    Self::timeout(replication).as_millis()
                )
            }
            State::Degraded => "degraded: writes are acknowledged without the full sync quorum".to_owned(),
            State::Protected if previous != State::Waiting => "writes reach the sync quorum again".to_owned(),
            State::Protected | State::Waiting => return,
        };
        cx.log(Level::Warning, message);
    }

    /// Outlasts the slowest degradation: a replica drops a silent link after down-after, and the sentinels wait
    /// another down-after for it to return.
    fn timeout(replication: &Replicator) -> Duration {
        replication.supervision().down_after.saturating_mul(2).saturating_add(COMMIT_TIMEOUT_MARGIN)
    }

    pub(crate) fn tick(&mut self, now: Now) {
        let gap = self.last_tick.replace(now.mono).map_or(Duration::ZERO, |last| now.mono.since(last));
        if self.state != State::Protected {
            self.degraded_for += gap;
        }
        if gap <= TICK_GAP_MAX && (!self.can_commit() || !self.batches.is_empty()) {
            self.stalled_for += gap;
        }
    }

    /// Gives up the replies that wait. Their writes stay in the data set and may still be committed, so an error
    /// reply would be false.
    pub(crate) fn abandon_replies(&self, cx: &Context) {
        cx.gate.abandon(self.batches.open_number() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_disk_commits_only_what_a_valid_aof_has_fsynced() {
        let (cx, mut aof) = (Context::for_test(), Aof::default());
        let mut commits = Commits { mode: Durability::SyncDisk, replicated: 10, ..Commits::new(1) };
        commits.note_write(&cx, &[b"SET", b"a", b"1"]);
        commits.batches.close(cx.started.mono, Position { offset: 10, logged: 7 });
        cx.gate.disk_reached(7);
        commits.commit(&cx, &aof, cx.started);
        assert!(commits.is_commit_pending());
        aof.opened(0);
        commits.commit(&cx, &aof, cx.started);
        assert!(commits.is_committed(1) && !commits.is_commit_pending());
    }
}
