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

use super::{InjectedBugs, Level, Server};
use crate::model::{Durability, Offset, lease};
use crate::session::open_batch::BatchNumber;
use crate::stdx::time::{Duration, Instant, Now};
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
}

impl Server {
    /// For tests of the simulator's checkers.
    pub fn inject_bugs(&mut self, bugs: InjectedBugs) {
        self.commits.bugs = bugs;
    }

    /// Whether every write must be fsynced at once, as a master or a replica of a `sync-disk` group.
    pub(crate) fn syncs_every_write(&self) -> bool {
        self.commits.mode == Durability::SyncDisk
            || self.replication.master_durability == Durability::SyncDisk
    }

    /// Records that `argv` changed data, so that reads of its keys wait for the open batch.
    pub(crate) fn note_write(&mut self, argv: &[&[u8]]) {
        let command = self.cx.table.command(argv[0]);
        let keys = command.into_iter().flat_map(|command| command.key_positions(argv));
        self.commits.batches.note_write(keys.filter_map(|at| argv.get(at).copied()));
        self.commits.needed = Some(self.commits.batches.open_number());
    }

    /// Closes the batch of this turn. Runs after its writes are in the replication stream and the AOF.
    #[inline]
    pub(crate) fn end_commit_turn(&mut self, now: Now) {
        if self.commits.is_active() || !self.replication.supervision.durability.is_async() {
            self.follow_mode(now);
            self.close_batch(now);
        }
    }

    /// Starts or stops tracking commits when the role or the group's mode has changed.
    fn follow_mode(&mut self, now: Now) {
        let is_master = self.replication.is_master();
        let mode = if is_master { self.replication.supervision.durability } else { Durability::Async };
        // The writes and messages of a suspended script belong to the open batch.
        if mode == self.commits.mode || (mode.is_async() && self.scripting.is_busy()) {
            return;
        }
        let previous = std::mem::replace(&mut self.commits.mode, mode);
        if mode.is_async() {
            if !is_master && self.is_supervised() {
                // A script may have produced its reply after the fence.
                self.replication.silence();
            }
            self.commits.batches.commit_all();
            (self.commits.state, self.commits.last_tick) = (State::default(), None);
            self.commits.stalled_for = Duration::ZERO;
            self.publish_commits(now);
            self.replication.retry_held_requests();
        } else if mode > previous {
            // Existing data must meet the stronger condition before it is read.
            self.commits.batches.note_write(std::iter::empty());
            self.commits.turn_end = self.replication.stream.offset();
        }
        self.open_batch();
        self.log_policy_changed();
        if is_master {
            self.cx.log(Level::Info, format!("durability is now {mode}"));
            // The request also tells the replicas how to acknowledge.
            self.replication.ask_for_acknowledgements_soon(now.mono);
        }
        self.update_commits(now);
    }

    fn open_batch(&mut self) {
        let number = if self.commits.is_active() { self.commits.batches.open_number() } else { 0 };
        self.cx.hub.open_batch.open(self.cx.gate.generation(), number);
    }

    fn close_batch(&mut self, now: Now) {
        if !self.commits.is_active() || self.scripting.is_busy() {
            return;
        }
        let stream = &self.replication.stream;
        let appended = stream.offset().saturating_sub(self.commits.turn_end);
        self.commits.turn_end = stream.offset();
        if self.commits.batches.is_used() || self.cx.hub.open_batch.is_awaited() {
            // The first batch after a promotion covers the inherited data, whose last writes may be uncommitted.
            let offset = stream.wrote().max(stream.received());
            let batches = &mut self.commits.batches;
            batches.count_held_bytes(usize::try_from(appended).unwrap_or(usize::MAX));
            batches.close(now.mono, Position { offset, logged: self.persistence.aof.position() });
            self.commit(now);
        }
        self.open_batch();
    }

    /// Recomputes what is committed. Call it when acknowledgements, the sync set or the AOF have changed.
    pub(crate) fn update_commits(&mut self, now: Now) {
        if !self.commits.is_active() {
            return;
        }
        let held_writes = self.commits.holds_writes();
        let on_disk = self.commits.mode == Durability::SyncDisk;
        let offsets = self.replication.member_offsets(on_disk);
        let acks = self.required_acks(now.mono);
        let replicated = acks.and_then(|acks| match acks.checked_sub(1) {
            Some(last) => offsets.get(last).copied(),
            None => Some(Offset::MAX),
        });
        // What a promoted replica received was on two servers, like a write with one acknowledgement. So a group
        // with one replica stays readable after a failover. Whether the old master had fsynced it is unknown.
        let needs_two_copies = !on_disk && acks == Some(1);
        let inherited = if needs_two_copies { self.replication.stream.received() } else { 0 };
        self.commits.replicated = replicated.unwrap_or(0).max(inherited);
        self.commit(now);
        let is_possible = replicated.is_some() && (!on_disk || self.persistence.aof.is_on());
        if is_possible && self.commits.batches.is_empty() {
            self.commits.stalled_for = Duration::ZERO;
        }
        let state = if self.commits.stalled_for >= self.commit_timeout() {
            State::Refusing
        } else if !is_possible {
            State::Waiting
        } else if acks.is_some_and(|acks| acks < self.replication.supervision.quorum) {
            State::Degraded
        } else {
            State::Protected
        };
        self.enter_commit_state(state);
        if held_writes && !self.commits.holds_writes() {
            self.replication.retry_held_requests();
        }
    }

    /// `None` until a sentinel has sent the sync set of this epoch.
    fn required_acks(&self, now: Instant) -> Option<usize> {
        let supervision = &self.replication.supervision;
        let acks = supervision.acks.filter(|_| self.replication.is_master())?;
        if self.commits.bugs.degrades_without_commit {
            let validity = lease::ack_validity_in(self.commits.mode, supervision.ttl);
            let members = self.replication.fresh_members();
            return Some(acks.min(members.into_iter().filter(|&at| now.since(at) < validity).count()));
        }
        Some(acks)
    }

    fn commit(&mut self, now: Now) {
        let logged = match self.commits.mode {
            Durability::SyncDisk if self.persistence.aof.is_on() => Some(self.cx.gate.durable()),
            // Without a valid AOF, its positions say nothing about the disk.
            Durability::SyncDisk => None,
            Durability::Async | Durability::Sync => Some(u64::MAX),
        };
        let reached = logged.map(|logged| Position { offset: self.commits.replicated, logged });
        if reached.is_some_and(|reached| self.commits.batches.commit_up_to(now.mono, reached)) {
            self.commits.stalled_for = Duration::ZERO;
        }
        self.publish_commits(now);
    }

    fn publish_commits(&mut self, now: Now) {
        self.cx.gate.commit(self.commits.batches.committed());
        self.release_bus_batches(now);
    }

    fn enter_commit_state(&mut self, state: State) {
        let previous = std::mem::replace(&mut self.commits.state, state);
        if state == previous {
            return;
        }
        if previous == State::Refusing {
            // Commits have resumed, so new replies may wait for the remaining old batches.
            self.cx.gate.abandon(0);
        }
        let message = match state {
            State::Refusing => {
                self.commits.timeouts += 1;
                format!(
                    "no write was committed for {} ms: writes are refused, and waiting clients are disconnected",
                    self.commit_timeout().as_millis()
                )
            }
            State::Degraded => "degraded: writes are acknowledged without the full sync quorum".to_owned(),
            State::Protected if previous != State::Waiting => "writes reach the sync quorum again".to_owned(),
            State::Protected | State::Waiting => return,
        };
        self.cx.log(Level::Warning, message);
    }

    /// Outlasts the slowest degradation: a replica drops a silent link after down-after, and the sentinels wait
    /// another down-after for it to return.
    fn commit_timeout(&self) -> Duration {
        self.replication.supervision.down_after.saturating_mul(2).saturating_add(COMMIT_TIMEOUT_MARGIN)
    }

    pub(crate) fn tick_commits(&mut self, now: Now) {
        if !self.commits.is_active() {
            return;
        }
        let commits = &mut self.commits;
        let gap = commits.last_tick.replace(now.mono).map_or(Duration::ZERO, |last| now.mono.since(last));
        if commits.state != State::Protected {
            commits.degraded_for += gap;
        }
        if gap <= TICK_GAP_MAX && (!commits.can_commit() || !commits.batches.is_empty()) {
            commits.stalled_for += gap;
        }
        self.update_commits(now);
        if self.commits.is_refusing() {
            // The writes stay in the data set and may still be committed, so an error reply would be false.
            self.cx.gate.abandon(self.commits.batches.open_number() - 1);
            self.release_bus_batches(now);
        }
    }
}
