//! One Raft node, which drives the raft crate. Inputs are handled here and in `proposal`. `ready` turns the
//! crate's output into actions.

mod compaction;
mod proposal;
mod ready;
mod ticks;

pub(crate) use compaction::StateTooLarge;
pub use proposal::ProposeError;

use super::gate::{self, Verdict};
use super::members::Members;
use super::mirror::Mirror;
use super::pace::{HEARTBEAT_TICKS, Pace, TICKS_MAX};
use super::timeouts::Timeouts;
use super::writes::{Contents, Writes};
use super::{Action, HardState, Input, Persist, Role, Settings, StartError, Stored, codec, start};
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant, Now};
use raft::eraftpb::{Message, MessageType};
use raft::{Config, RawNode, StateRole};

/// Byte limits for one append message, for all uncommitted entries, and for entries applied in one batch.
const MAX_APPEND: u64 = 256 * 1024;
const MAX_UNCOMMITTED: u64 = 4 * 1024 * 1024;
const MAX_APPLIED_AT_ONCE: u64 = 1024 * 1024;
const MAX_IN_FLIGHT: usize = 64;

/// Role, term and leader, as reported with [`Action::RoleChanged`].
type RoleState = (Role, u64, Option<NodeId>);

pub struct Consensus {
    node: RawNode<Mirror>,
    pace: Pace,
    timeouts: Timeouts,
    /// Ticks by which the leader's current quorum check has been postponed.
    quorum_check_delay: usize,
    writes: Writes,
    /// The time of the newest input.
    now: Instant,
    id: NodeId,
    compact_after: u64,
    /// After a state was too large, no snapshot is attempted until this index is applied, because serializing
    /// is slow.
    compact_next: u64,
    /// The hard state on disk once all actions so far have been executed.
    stored: HardState,
    applied: u64,
    members: Members,
    /// Index of the last membership change.
    members_since: u64,
    role_state: RoleState,
    /// The randomized election timeout in ticks, which overrides the crate's own. `drawn_for` is the role
    /// state it was chosen for.
    timeout: usize,
    drawn_for: RoleState,
    /// Set after [`Action::Fatal`] or `leave`. The node then ignores all input.
    ended: bool,
    dropped: u64,
    logger: slog::Logger,
}

impl Consensus {
    /// Creates a node from its stored log. Also returns the actions that restore the caller's state: the
    /// snapshot, then the committed entries after it.
    pub fn new(
        settings: Settings,
        stored: Stored,
        seed: u64,
        now: Now,
    ) -> Result<(Self, Vec<Action>), StartError> {
        let logger = &slog::Logger::root(slog::Discard, slog::o!());
        let snapshot = start::check(&settings, &stored)?;
        let mut actions = Vec::new();
        let mut writes = Writes::default();
        if stored.snapshot.is_none() {
            writes.issue(now.mono, Contents::default());
            // From now on the voters come from the log, not from the configuration.
            actions.push(Action::Persist(Persist { snapshot: Some(snapshot.clone()), ..Persist::default() }));
        }
        let applied = snapshot.index;
        if applied > 0 {
            actions.push(Action::Restore { index: applied, state: snapshot.state.clone() });
        }
        let pace = Pace::new(&settings, seed, now.mono);
        let config = Config {
            id: settings.id,
            election_tick: pace.min_ticks(),
            heartbeat_tick: HEARTBEAT_TICKS,
            min_election_tick: pace.min_ticks(),
            // The crate's range excludes its upper bound, and ours includes it.
            max_election_tick: pace.max_ticks().max(TICKS_MAX) + 1,
            applied,
            max_size_per_msg: MAX_APPEND,
            max_inflight_msgs: MAX_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: MAX_UNCOMMITTED,
            max_committed_size_per_ready: MAX_APPLIED_AT_ONCE,
            ..Config::default()
        };
        let mirror = Mirror::new(snapshot, stored.entries, stored.hard_state);
        let node = RawNode::new(&config, mirror, logger)
            .map_err(|error| StartError::Settings { what: format!("invalid raft settings: {error}") })?;
        let standing = (Role::Follower, stored.hard_state.term, None);
        let conf = node.raft.prs().conf().to_conf_state();
        let mut this = Consensus {
            node,
            timeouts: Timeouts::new(pace.min_timeout()),
            quorum_check_delay: 0,
            writes,
            now: now.mono,
            pace,
            id: settings.id,
            compact_after: settings.compact_after_entries.max(1),
            compact_next: 0,
            stored: stored.hard_state,
            applied,
            members: Members::of_conf(&conf),
            members_since: applied,
            role_state: standing,
            timeout: 0,
            drawn_for: standing,
            ended: false,
            dropped: 0,
            logger: logger.clone(),
        };
        this.draw_timeout();
        this.process_ready(&mut actions);
        Ok((this, actions))
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        if self.ended {
            return;
        }
        // Advance time first, so that earlier ticks do not count against the election timer that this message
        // resets.
        self.advance_time(now, actions);
        match input {
            Input::Tick => {}
            Input::Message { from, bytes } => self.receive(from, &bytes, actions),
            Input::Unreachable { peer } => self.node.report_unreachable(peer),
            Input::Persisted { count } => self.persisted(count, actions),
        }
        self.process_ready(actions);
    }

    /// From now on the caller does not wait for an [`Action::Persist`] to complete. It performs the writes in
    /// order and reports them with [`Input::Persisted`].
    pub(crate) fn write_in_background(&mut self) {
        self.writes.enable_background();
    }

    /// Whether a background write has been running for so long that the disk counts as hung.
    pub(crate) fn is_disk_stalled(&self, now: Instant) -> bool {
        self.writes.is_stalled(now)
    }

    /// An overloaded node reads heartbeats late, and would be no better as the leader.
    pub(crate) fn set_backoff(&mut self, backoff: Duration) {
        self.timeouts.set_backoff(backoff);
    }

    /// The measured round trip between the leader and a majority.
    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        self.timeouts.set_round_trip(round_trip);
    }

    /// How long the last background write took.
    pub(crate) fn write_duration(&self) -> Duration {
        self.writes.duration()
    }

    /// Transfers leadership to the most up-to-date active voter for which `fits` returns true.
    pub fn hand_over(&mut self, fits: impl Fn(NodeId) -> bool, actions: &mut Vec<Action>) {
        if self.ended || self.role() != Role::Leader {
            return;
        }
        let progress = self.node.raft.prs().iter();
        let votes = |id: &NodeId| *id != self.id && self.members.voters.contains(id);
        let others = progress.filter(|(id, progress)| votes(id) && progress.recent_active && fits(**id));
        // Ties are broken by ID, so that the choice does not depend on hash map order.
        let furthest = others.max_by_key(|(id, progress)| (progress.matched, **id)).map(|(id, _)| *id);
        if let Some(successor) = furthest {
            self.node.transfer_leader(successor);
            self.process_ready(actions);
        }
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn role(&self) -> Role {
        match self.node.raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
        }
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub fn leader(&self) -> Option<NodeId> {
        Some(self.node.raft.leader_id).filter(|&id| id != 0)
    }

    /// Whether this node is the leader and has applied an entry of its own term, and thus all earlier
    /// committed entries. Only then is its state authoritative.
    pub fn leads_and_is_current(&self) -> bool {
        self.role() == Role::Leader && self.node.raft.apply_to_current_term()
    }

    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Index of the last applied entry, including empty entries.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The membership as of the last applied entry.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Leader only: whether node `id` has acknowledged all committed entries.
    pub(crate) fn has_caught_up(&self, id: NodeId) -> bool {
        let progress = self.node.raft.prs().get(id);
        progress.is_some_and(|progress| progress.matched >= self.commit_index())
    }

    /// Leader only: whether every peer selected by `fits` has reported a commit index of at least `index`.
    pub(crate) fn is_known_to(&self, index: u64, fits: impl Fn(NodeId) -> bool) -> bool {
        let mut others = self.node.raft.prs().iter().filter(|(id, _)| **id != self.id && fits(**id));
        others.all(|(_, progress)| progress.committed_index >= index)
    }

    /// Sets the logger for rare, serious events. They are discarded until this is called.
    pub(crate) fn log_to(&mut self, logger: slog::Logger) {
        self.logger = logger;
    }

    /// Requests a snapshot from the leader, because the two nodes applied the same log and reached different
    /// states. This node accepts no entries until the snapshot arrives, so no request is made while it has
    /// uncommitted entries: the leader might need it to commit them.
    pub fn adopt_state(&mut self, why: &str, actions: &mut Vec<Action>) {
        if self.ended || self.last_index() > self.commit_index() {
            return;
        }
        // The request fails if there is no leader, no entry of the leader's term here yet, or a request is
        // already pending.
        if self.node.request_snapshot().is_ok() {
            slog::warn!(self.logger, "requesting a snapshot from the leader to replace this node's state";
                "why" => why, "index" => self.last_index(), "leader" => self.leader());
        }
        self.process_ready(actions);
    }

    /// Stops voting and sending, because this node is no longer a member. Committed entries stay on disk.
    pub(crate) fn leave(&mut self, actions: &mut Vec<Action>) {
        if !self.ended {
            self.ended = true;
            let hard_state = Some(self.hard_state());
            self.commit(Persist { hard_state, ..Persist::default() }, actions);
        }
    }

    fn receive(&mut self, from: NodeId, bytes: &[u8], actions: &mut Vec<Action>) {
        let message = match codec::decode_message(bytes, from, self.id) {
            Ok(message) => message,
            Err(error) => {
                self.dropped += 1;
                slog::warn!(self.logger, "cannot decode a Raft message"; "peer" => from, "why" => %error);
                return;
            }
        };
        let own = gate::LocalState {
            id: self.id,
            term: self.node.raft.term,
            committed: self.commit_index(),
            log: self.node.store(),
            members: &self.members,
        };
        let id = self.id;
        match gate::inspect(&message, &own) {
            // An error from `step` only means that the crate ignored the message.
            Verdict::Pass if self.is_premature(&message) => {}
            Verdict::Pass => {
                if message.get_msg_type() == MessageType::MsgRequestVoteResponse {
                    self.timeouts.vote_answered(self.now, message.term);
                }
                drop(self.node.step(message));
            }
            Verdict::Drop(why) => {
                self.dropped += 1;
                slog::warn!(self.logger, "dropped an invalid Raft message";
                    "peer" => from, "why" => why, "message" => codec::describe(bytes));
            }
            Verdict::Ahead => {
                self.dropped += 1;
                slog::warn!(self.logger, "a peer acknowledged entries that were never sent";
                    "peer" => from, "message" => codec::describe(bytes));
                // The peer accepts nothing from a shorter log. Once this log is as long, replication resumes
                // and the caller detects that the states differ.
                if self.role() == Role::Leader {
                    let _ = self.node.propose(Vec::new(), Vec::new());
                }
            }
            Verdict::LostLog { committed, last } => self.end(
                format!(
                    "node {id} lost part of its raft log: it acknowledged committed entries up to \
                     {committed}, but its log ends at {last}. Was the data directory restored from a \
                     backup?"
                ),
                actions,
            ),
            Verdict::Contradiction { index } => self.end(
                format!(
                    "node {id} has committed entry {index} of the raft log, but the fleet committed a \
                     different entry at that index. Was a member's data directory restored from a backup?"
                ),
                actions,
            ),
        }
        self.refresh_election_timeout();
    }

    /// Whether the message must be dropped because a write is pending. The crate assumes that a snapshot is
    /// durable before the next message, and that the log is durable before an election is won. Raft tolerates
    /// the loss of these messages.
    fn is_premature(&self, message: &Message) -> bool {
        let log = &self.node.raft.raft_log;
        match message.get_msg_type() {
            _ if self.writes.snapshot_pending() => true,
            MessageType::MsgRequestVoteResponse => self.writes.vote_pending(),
            MessageType::MsgTimeoutNow => log.persisted < log.last_index(),
            _ => false,
        }
    }

    fn end(&mut self, message: String, actions: &mut Vec<Action>) {
        actions.push(Action::Fatal { message });
        self.ended = true;
    }

    fn hard_state(&self) -> HardState {
        let raft = &self.node.raft;
        HardState { term: raft.term, vote: raft.vote, commit: raft.raft_log.committed }
    }
}

#[cfg(test)]
mod tests;
