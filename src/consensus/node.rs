//! One voter: drives the raft crate. What comes in is here and in `proposal`; `ready` turns what the crate
//! makes of it into actions.

mod compaction;
mod proposal;
mod ready;
mod ticks;

pub use compaction::StateTooLarge;
pub use proposal::ProposeError;

use super::gate::{self, Verdict};
use super::members::Members;
use super::mirror::Mirror;
use super::pace::{HEARTBEAT_TICKS, Pace, TICKS_MAX};
use super::timeouts::Timeouts;
use super::writes::{Contents, Writes};
use super::{Action, HardState, Input, Persist, Role, Settings, StartError, Stored, codec, start};
use crate::model::NodeId;
use crate::stdx::time::{Duration, Instant, Now};
use raft::eraftpb::{Message, MessageType};
use raft::{Config, RawNode, StateRole};

/// Largest append message, the weight of entries not yet agreed, and of those applied at once.
const MAX_APPEND: u64 = 256 * 1024;
const MAX_UNCOMMITTED: u64 = 4 * 1024 * 1024;
const MAX_APPLIED_AT_ONCE: u64 = 1024 * 1024;
const MAX_IN_FLIGHT: usize = 64;

/// What was last reported with [`Action::RoleChanged`].
type Standing = (Role, u64, Option<NodeId>);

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
    /// A state that was too large is not made again before this is applied: making it takes long.
    compact_next: u64,
    /// What the disk holds once all actions so far are carried out.
    stored: HardState,
    applied: u64,
    members: Members,
    /// Where in the log they last changed.
    members_since: u64,
    standing: Standing,
    /// The drawn election timeout, in ticks, and the standing it was drawn for; the crate's own draw
    /// is overwritten with it.
    timeout: usize,
    drawn_for: Standing,
    /// Ended by [`Action::Fatal`].
    ended: bool,
    dropped: u64,
    logger: slog::Logger,
}

impl Consensus {
    /// A voter as the disk left it, and the actions that bring its owner up to date: the snapshot's
    /// state, then what is known to be agreed behind it.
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
            // From here on the log, not the configuration, knows the voters.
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
            // The crate's range leaves its upper end out, ours does not.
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
        let node = RawNode::new(&config, mirror, logger).map_err(|error| StartError::Settings {
            what: format!("the raft settings are refused: {error}"),
        })?;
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
            standing,
            timeout: 0,
            drawn_for: standing,
            ended: false,
            dropped: 0,
            logger: logger.clone(),
        };
        this.draw_timeout();
        this.carry_on(&mut actions);
        Ok((this, actions))
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        if self.ended {
            return;
        }
        // First: a leader's word must start a new count, not share it with ticks from before it.
        self.pass_time(now, actions);
        match input {
            Input::Tick => {}
            Input::Message { from, bytes } => self.receive(from, &bytes, actions),
            Input::Unreachable { peer } => self.node.report_unreachable(peer),
            Input::Persisted { count } => self.persisted(count, actions),
        }
        self.carry_on(actions);
    }

    /// From now on the shell does not wait for an [`Action::Persist`]. It writes them in order and reports
    /// [`Input::Persisted`].
    pub(crate) fn write_in_background(&mut self) {
        self.writes.enable_background();
    }

    /// A background write has been running for so long that the disk counts as hung.
    pub(crate) fn is_disk_stalled(&self, now: Instant) -> bool {
        self.writes.is_stalled(now)
    }

    /// The measured round trip between the leader and a majority.
    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        self.timeouts.set_round_trip(round_trip);
    }

    /// How long the last background write took.
    pub(crate) fn write_duration(&self) -> Duration {
        self.writes.duration()
    }

    /// A leader that is about to leave gives its place to the follower that is furthest along, of those that fit.
    pub fn hand_over(&mut self, fits: impl Fn(NodeId) -> bool, actions: &mut Vec<Action>) {
        if self.ended || self.role() != Role::Leader {
            return;
        }
        let progress = self.node.raft.prs().iter();
        let votes = |id: &NodeId| *id != self.id && self.members.voters.contains(id);
        let others = progress.filter(|(id, progress)| votes(id) && progress.recent_active && fits(**id));
        // By id among equals, so that the choice does not hang on a hash map's order.
        let furthest = others.max_by_key(|(id, progress)| (progress.matched, **id)).map(|(id, _)| *id);
        if let Some(successor) = furthest {
            self.node.transfer_leader(successor);
            self.carry_on(actions);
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

    /// A leader that has applied an entry of its own term, and with it all its predecessors agreed on:
    /// only now does its state speak for the fleet.
    pub fn leads_and_is_current(&self) -> bool {
        self.role() == Role::Leader && self.node.raft.apply_to_current_term()
    }

    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// The index of the newest entry handed out, empty ones included.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Who takes part, as of the newest applied entry.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// As leader: whether this node holds all that is agreed, as far as it has said.
    pub fn has_caught_up(&self, id: NodeId) -> bool {
        let progress = self.node.raft.prs().get(id);
        progress.is_some_and(|progress| progress.matched >= self.commit_index())
    }

    /// As leader: whether all those that fit have read of the agreement on this entry, as far as they have said.
    pub fn is_known_to(&self, index: u64, fits: impl Fn(NodeId) -> bool) -> bool {
        let mut others = self.node.raft.prs().iter().filter(|(id, _)| **id != self.id && fits(**id));
        others.all(|(_, progress)| progress.committed_index >= index)
    }

    /// Where an operator hears what is rare and grave here; until this is said, nowhere.
    pub fn log_to(&mut self, logger: slog::Logger) {
        self.logger = logger;
    }

    /// Asks the leader for its state, whatever this node has applied: both read the same log and came to different
    /// states. Until the snapshot is here this node takes no entries, so nothing is asked for while some are on their
    /// way that the leader might need it for.
    pub fn adopt_state(&mut self, why: &str, actions: &mut Vec<Action>) {
        if self.ended || self.last_index() > self.commit_index() {
            return;
        }
        // Refused: there is no leader, or nothing of its term here yet, or it was asked already.
        if self.node.request_snapshot().is_ok() {
            slog::warn!(self.logger, "the leader is asked for its state, which takes the place of this node's";
                "why" => why, "index" => self.last_index(), "leader" => self.leader());
        }
        self.carry_on(actions);
    }

    /// No vote, no word from here on: this node is no member any more. What was agreed stays on disk.
    pub fn leave(&mut self, actions: &mut Vec<Action>) {
        if !self.ended {
            self.ended = true;
            let hard_state = Some(self.hard_state());
            self.commit(Persist { hard_state, ..Persist::default() }, actions);
        }
    }

    /// Messages of peers that were not believed since the start.
    pub fn dropped(&self) -> u64 {
        self.dropped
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
        let own = gate::Own {
            id: self.id,
            term: self.node.raft.term,
            committed: self.commit_index(),
            log: self.node.store(),
            members: &self.members,
        };
        let id = self.id;
        match gate::inspect(&message, &own) {
            // An error is the crate declining what it has no use for.
            Verdict::Pass if self.is_premature(&message) => {}
            Verdict::Pass => {
                if message.get_msg_type() == MessageType::MsgRequestVoteResponse {
                    self.timeouts.vote_answered(self.now, message.term);
                }
                drop(self.node.step(message));
            }
            Verdict::Drop(why) => {
                self.dropped += 1;
                slog::warn!(self.logger, "a message of a peer is not believed";
                    "peer" => from, "why" => why, "message" => codec::describe(bytes));
            }
            Verdict::Ahead => {
                self.dropped += 1;
                slog::warn!(self.logger, "a peer confirms entries that were never sent";
                    "peer" => from, "message" => codec::describe(bytes));
                // It takes nothing from a shorter log. With one as long it goes on, and its owner sees that the states differ.
                if self.role() == Role::Leader {
                    let _ = self.node.propose(Vec::new(), Vec::new());
                }
            }
            Verdict::LostLog { committed, last } => self.end(
                format!(
                    "node {id} lost part of its raft log: the fleet agreed on entries up to {committed} \
                     with this node's word for it, but its log ends at {last}. Was the data directory \
                     restored from a backup?"
                ),
                actions,
            ),
            Verdict::Contradiction { index } => self.end(
                format!(
                    "node {id} knows entry {index} of the raft log to be agreed, and the fleet agreed on another one in \
                     its place. Was the data directory of one of its members restored from a backup?"
                ),
                actions,
            ),
        }
        self.follow_standing();
    }

    /// The crate assumes that a snapshot is durable before the next message, and the log before an election is won. Raft
    /// tolerates the loss of these messages.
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
#[path = "node_tests.rs"]
mod tests;
