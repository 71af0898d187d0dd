//! [`Sentinel`]: the state of one sentinel, and the dispatch of its inputs.

pub(crate) mod apply;
pub(crate) mod faults;
mod freshness;
mod group_commands;
mod group_inputs;
mod groups;
mod hook_progress;
mod pause;
mod peers;
mod start;

use super::drill::Preflight;
use super::failover::limits::FleetGuard;
use super::fleet::heartbeat::HeartbeatTracker;
use super::fleet::membership::MembershipJobState;
use super::fleet::proposals::forward::QueuedCommand;
use super::group::GroupRuntime;
use super::hooks::queue::Done;
use super::injected_bugs::InjectedBugs;
use super::monitor::credentials::Credentials;
use super::monitor::instances::Registry;
use super::monitor::timers::Schedule;
use super::{Action, Input, SessionId};
use crate::config::sentinel::SentinelConfig;
use crate::consensus::{self, Consensus, Role};
use crate::model::drill::Scorecard;
use crate::model::event::EventKind;
use crate::model::{Address, NodeId};
use crate::sentinel::ledger::Ledger;
use crate::stdx::time::{Duration, Instant, Now};
pub use peers::Peer;
pub use start::StartError;
use std::collections::{BTreeMap, VecDeque};

/// Identifies this sentinel's data directory and process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub uuid: String,
    /// Forty hex digits; clients know it as `myid`.
    pub run_id: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Group(String),
    Instance(Address),
}

/// The recipient of a command's reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplyTo {
    Session(SessionId),
    Peer { id: NodeId, request: u64 },
}

/// Limit on timers handled in one call, as a guard against an endless loop.
const TURNS_MAX: usize = 100_000;
pub(super) const FORWARD_LIMIT: Duration = Duration::from_secs(5);

pub struct Sentinel {
    pub(super) config: SentinelConfig,
    pub(super) identity: Identity,
    pub(super) address: Address,
    pub(super) credentials: Credentials,
    /// Set by the simulator only: no configuration and no command reaches it.
    pub bugs: InjectedBugs,
    pub(super) started_at: Instant,
    pub(super) consensus: Consensus,
    pub(super) ledger: Ledger,
    /// Id of the latest event emitted since startup.
    pub(super) last_emitted_event: u64,
    pub(super) heartbeats: HeartbeatTracker,
    pub(super) next_heartbeat: Instant,
    /// As leader: when to send the next state digest.
    pub(super) next_digest: Instant,
    /// When this node became leader, while it is.
    pub(super) leader_since: Option<Instant>,
    /// The last term in which this node proposed its `Lead` entry.
    pub(super) announced_term: u64,
    /// When this node last offered leadership to a sentinel of an older version.
    pub(super) leadership_offered_at: Option<Instant>,
    pub(super) peers: BTreeMap<NodeId, Peer>,
    pub(super) registry: Registry,
    pub(super) groups: BTreeMap<String, Box<GroupRuntime>>,
    /// Decisions from this turn's group checks, to be proposed as one batch.
    pub(super) proposal_batch: Vec<super::fleet::proposals::batch::Item>,
    pub(super) schedule: Schedule<Timer>,
    pub(super) next_request: u64,
    pub(super) pending: BTreeMap<u64, (u64, ReplyTo)>,
    pub(super) forwarded: BTreeMap<u64, (SessionId, Instant)>,
    pub(super) next_forward: u64,
    pub(super) failover_replies: super::failover::switchover::replies::FailoverReplies,
    /// Commands that wait for a leader, oldest first.
    pub(super) queued_commands: VecDeque<QueuedCommand>,
    pub(super) unreadable: Option<String>,
    pub(super) webhooks: super::hooks::webhooks::Reports,
    /// Script and hook progress that is not committed yet.
    pub(super) hook_progress: Done,
    pub(super) pending_hook_events: Vec<(EventKind, String)>,
    pub(super) next_hook_commit: Option<Instant>,
    /// The crash points set by SIMULATE-FAILURE.
    pub(super) simulated_failures: u8,
    pub(super) guard: FleetGuard,
    pub(super) commits: super::fleet::proposals::latency::CommitLatency,
    pub(super) membership_jobs: MembershipJobState,
    /// Removed from the fleet: it no longer votes, monitors or answers.
    pub(super) removed: bool,
    pub(super) ended: bool,
    pub(super) snapshot_too_large: Option<consensus::StateTooLarge>,
    /// Time of the next peer liveness check.
    pub(super) next_peer_check: Instant,
    /// Time of the next drill check.
    pub(super) next_drill_check: Instant,
    /// The scorecard of this node's drill, until it is committed.
    pub(super) drill_card: Option<Box<Scorecard>>,
    pub(super) drill_preflight: Preflight,
    pub(super) releases: super::replicas::release::Releases,
}

impl Sentinel {
    /// Sets the logger for rare, serious Raft conditions.
    pub fn log_to(&mut self, logger: slog::Logger) {
        self.consensus.log_to(logger);
    }

    /// From now on the shell does not wait for an [`Action::Persist`]. It writes them in order and reports
    /// [`Input::Persisted`].
    pub fn write_in_background(&mut self) {
        self.consensus.write_in_background();
    }

    pub(crate) fn is_disk_stalled(&self, now: Instant) -> bool {
        // A removed sentinel takes no more input, so it never learns that its last write has ended.
        !self.removed && self.consensus.is_disk_stalled(now)
    }

    /// `floor`, or the time for a commit that queues behind another one, if that is longer.
    pub(super) fn commit_timeout(&self, floor: Duration) -> Duration {
        let round_trip = self.heartbeats.round_trip().max(self.heartbeats.lag() / 2);
        floor.max(self.commits.latest().max(self.consensus.write_duration() + round_trip) * 3)
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        if self.ended || self.removed {
            return;
        }
        self.detect_own_pause(now.mono);
        match input {
            Input::Tick => {}
            Input::Persisted { count } => {
                self.step_consensus(now, consensus::Input::Persisted { count }, actions)
            }
            Input::PeerUp { id, uuid, run_id, address, log_version } => {
                if !self.has_removed(id) {
                    self.peers.entry(id).or_default().log_version = log_version;
                }
                self.peer_up(now, id, uuid, run_id, address, actions);
            }
            Input::PeerDuplicate { id } => self.report_duplicate_id(now, id, actions),
            Input::Removed => return self.leave(actions),
            Input::PeerDown { id } => {
                if let Some(peer) = self.peers.get_mut(&id) {
                    peer.connected = false;
                }
                self.step_consensus(now, consensus::Input::Unreachable { peer: id }, actions);
            }
            Input::Peer { from, message } => self.on_peer_message(now, from, message, actions),
            Input::LinkUp { instance } => self.link_up(now.mono, &instance),
            Input::LoginTried { instance, accepted } => self.login_tried(now.mono, &instance, accepted),
            Input::LinkDown { instance, why } => self.link_down(now.mono, &instance, why),
            Input::Replied { instance, request, reply } => {
                self.release_answered(&instance, request, actions);
                // Replies are very frequent and mostly routine. Any work that one triggers is scheduled for
                // now, and runs together with that of the other replies already received.
                return self.on_reply(now.mono, &instance, request, &reply, actions);
            }
            Input::Called { instance, message } => self.on_push_message(now.mono, &instance, &message),
            Input::ErrandsProgress(done) => self.on_hook_progress(now, done),
            Input::ErrandTold { kind, payload } => self.queue_hook_event(now, kind, payload),
            Input::HookAnswered { group, epoch, verdict } => {
                self.hook_answered(now.mono, &group, epoch, verdict);
            }
            Input::Credentials { by_group, cluster } => {
                self.take_credentials(by_group, cluster.as_ref(), actions);
            }
            Input::Webhook(progress) => self.webhooks.take(now.mono, progress),
            Input::DrillEnded { card } => self.drill_ended(card),
            Input::Rehearsed { group, trouble } => self.on_preflight_result(now, group, trouble, actions),
        }
        if self.consensus.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.step_consensus(now, consensus::Input::Tick, actions);
        }
        if self.removed {
            return;
        }
        self.expire_releases(now.mono, actions);
        self.run_fleet_duties(now, actions);
        for _ in 0..TURNS_MAX {
            match self.schedule.pop_due(now.mono) {
                Some(Timer::Instance(address)) => self.probe_instance(now.mono, &address, actions),
                Some(Timer::Group(name)) => self.check_group(now, &name, actions),
                None if self.propose_batch(now, actions) => {}
                None => break,
            }
        }
    }

    /// The latest time at which `handle` must be called with [`Input::Tick`].
    pub fn next_wakeup(&self) -> Option<Instant> {
        if self.ended || self.removed {
            return None;
        }
        let beat = (self.consensus.role() == Role::Leader).then_some(self.next_heartbeat);
        let held = self.queued_commands.front().map(|held| held.until);
        let answer =
            self.forwarded.values().map(|(_, at)| *at).chain(held).chain(self.releases.next_deadline()).min();
        let webhooks = self.webhooks.due.filter(|_| self.is_active_leader());
        let errands = self.next_hook_commit.filter(|_| self.is_active_leader());
        [self.consensus.next_wakeup(), self.schedule.next(), beat, answer, errands, webhooks]
            .into_iter()
            .flatten()
            .min()
    }

    /// Set when the committed state no longer fits into a snapshot. Nothing is lost, but the log grows
    /// without bound.
    pub fn outgrown(&self) -> Option<consensus::StateTooLarge> {
        self.snapshot_too_large
    }

    pub fn id(&self) -> NodeId {
        self.config.id
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Where this sentinel is reached.
    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn config(&self) -> &SentinelConfig {
        &self.config
    }

    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    pub fn role(&self) -> Role {
        self.consensus.role()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.consensus.leader()
    }

    pub fn term(&self) -> u64 {
        self.consensus.term()
    }

    /// Transfers leadership before a planned shutdown.
    pub fn hand_over(&mut self, now: Now, actions: &mut Vec<Action>) {
        let mut out = Vec::new();
        self.consensus.hand_over(|_| true, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
    }
}
