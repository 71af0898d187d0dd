//! [`Sentinel`]: owns the components and routes between them. It passes each input to a component, and proposes
//! or sends what the component returns.
//!
//! On a single-node fleet, a proposal is committed and applied before `propose` returns. That is why components
//! return their decisions instead of proposing them, and why state is read again after each proposal.

/// The `NodeView` of a sentinel. A macro borrows only the fields that the view needs, so another component
/// can be borrowed mutably at the same time. A method would borrow the whole sentinel.
macro_rules! view {
    ($sentinel:ident) => {
        $crate::sentinel::fleet::view::NodeView {
            config: &$sentinel.config,
            local: &$sentinel.local,
            consensus: &$sentinel.consensus,
            ledger: &$sentinel.ledger,
            leadership: &$sentinel.leadership,
            peers: &$sentinel.peers,
            readiness: &$sentinel.readiness,
            bugs: &$sentinel.bugs,
        }
    };
}

mod address_swap;
mod alerts;
mod apply;
mod clusters;
mod commands;
mod drills;
mod durability;
mod duties;
mod faults;
mod group_commands;
mod group_inputs;
mod group_logins;
mod groups;
mod instances;
mod membership;
mod peers;
mod problems;
mod propose;
mod queries;
mod recent_switches;
pub mod recovery;
mod setting_checks;
mod settings;
mod shared_state;
mod start;
mod webhooks;

use super::archives::Archives;
use super::cluster::Clusters;
use super::drill::DrillCoordinator;
use super::failover::limits::FleetGuard;
use super::failover::switchover::replies::FailoverReplies;
use super::fleet::leadership::Leadership;
use super::fleet::local::LocalNode;
use super::fleet::membership::{FirstElection, MembershipManager};
use super::fleet::peers::{Handshake, Peers};
use super::fleet::proposals::Proposals;
use super::fleet::readiness::Readiness;
use super::group::GroupRuntime;
use super::hooks::Hooks;
use super::injected_bugs::InjectedBugs;
use super::ledger::Ledger;
use super::ledger::settings::file::FileSettings;
use super::monitor::Monitor;
use super::monitor::timers::Timer;
use super::replicas::setting_checks::SettingChecks;
use super::roles::release::Releases;
use super::shared_state::SharedStates;
use super::{Action, Input};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::problems::Tracker;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::consensus::{self, Consensus};
use apply::ApplyState;
use durability::DurabilityChanges;
pub(crate) use problems::ProcessReport;
use recent_switches::RecentSwitches;
pub use start::StartError;
use std::collections::BTreeMap;

/// Limit on timers handled in one call, as a guard against an endless loop.
const TURNS_MAX: usize = 100_000;
/// A wakeup that is at least this late counts as a pause of the process.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The state machine of one sentinel.
pub struct Sentinel {
    config: SentinelConfig,
    /// The configuration file as it was last read, which may be later than `config`.
    file: FileSettings,
    local: LocalNode,
    consensus: Consensus,
    ledger: Ledger,
    applying: ApplyState,
    leadership: Leadership,
    peers: Peers,
    readiness: Readiness,
    membership: MembershipManager,
    first_election: FirstElection,
    proposals: Proposals,
    monitor: Monitor,
    groups: BTreeMap<String, Box<GroupRuntime>>,
    recent_switches: RecentSwitches,
    guard: FleetGuard,
    releases: Releases,
    setting_checks: SettingChecks,
    failover_replies: FailoverReplies,
    durability: DurabilityChanges,
    hooks: Hooks,
    drills: DrillCoordinator,
    clusters: Clusters,
    shared_states: SharedStates,
    archives: Archives,
    problems: Tracker,
    problem_inputs: problems::ProblemInputs,
    /// The crash points set by SIMULATE-FAILURE.
    simulated_failures: u8,
    /// Injected bugs for the simulator. No configuration or command can set them.
    pub bugs: InjectedBugs,
}

impl Sentinel {
    /// Sets the logger for rare, serious Raft conditions.
    pub(crate) fn log_to(&mut self, logger: slog::Logger) {
        self.consensus.log_to(logger);
    }

    /// Declares that the caller no longer waits for an [`Action::Persist`]. The caller must write them in
    /// order and report [`Input::Persisted`].
    pub fn write_in_background(&mut self) {
        self.consensus.write_in_background();
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        if self.has_stopped() {
            return;
        }
        self.detect_own_pause(now.mono);
        self.consensus.set_backoff(self.monitor.registry().overload().backoff(now.mono));
        match input {
            Input::Tick => {}
            Input::Persisted { count } => {
                self.step_consensus(now, consensus::Input::Persisted { count }, actions)
            }
            Input::PeerUp { id, uuid, run_id, address, log_version } => {
                self.peer_up(now, id, Handshake { uuid, run_id, address, log_version }, actions);
            }
            Input::PeerDuplicate { id } => self.report_duplicate_id(now, id, actions),
            Input::Removed => return self.leave(actions),
            Input::PeerDown { id } => {
                self.peers.disconnect(id);
                self.readiness.disconnect(id);
                self.step_consensus(now, consensus::Input::Unreachable { peer: id }, actions);
            }
            Input::Peer { from, message } => self.on_peer_message(now, from, message, actions),
            Input::LinkUp { instance } => self.monitor.link_up(now.mono, &instance),
            Input::LoginChecked { instance, result } => {
                self.monitor.login_checked(now.mono, &instance, result)
            }
            Input::LinkDown { instance, why } => {
                self.monitor.link_down(now.mono, &instance, why, &self.ledger)
            }
            Input::AcksChecked { instance, unacknowledged } => {
                self.monitor.acks_checked(now.mono, &instance, unacknowledged, &self.ledger, actions)
            }
            Input::Replied { instance, request, reply } => {
                self.on_release_reply(&instance, request, actions);
                // Replies are very frequent and mostly routine. Any work that one triggers is scheduled for
                // now, and runs together with that of the other replies already received.
                return self.on_reply(now.mono, &instance, request, &reply, actions);
            }
            Input::Pushed { instance, message } => {
                self.on_cluster_push(now.mono, &instance, &message, actions);
                self.on_shared_push(now.mono, &instance, &message, actions);
                self.on_push_message(now.mono, &instance, &message);
            }
            Input::HookProgress(done) => self.hooks.on_job_progress(now.mono, done),
            Input::HookJobEvent { kind, payload } => self.hooks.queue_event(now.mono, kind, payload),
            Input::HookAnswered { group, epoch, verdict } => {
                self.on_hook_verdict(now.mono, &group, epoch, verdict);
            }
            Input::Credentials { by_group, cluster } => {
                self.take_credentials(by_group, cluster.as_ref(), actions);
            }
            Input::Webhook(progress) => self.on_own_webhook_progress(now.mono, progress, actions),
            Input::DrillEnded { card } => self.drills.drill_ended(card),
            Input::PreflightChecked { group, error } => self.on_preflight_result(now, group, error, actions),
        }
        if self.consensus.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.step_consensus(now, consensus::Input::Tick, actions);
        }
        if self.local.is_removed() {
            return;
        }
        self.expire_releases(now.mono, actions);
        self.run_fleet_duties(now, actions);
        for _ in 0..TURNS_MAX {
            self.wake_switched_groups(now.mono);
            match self.monitor.pop_due(now.mono) {
                Some(Timer::Instance(address)) => self.probe_instance(now.mono, &address, actions),
                Some(Timer::Samples(name)) => {
                    self.monitor.take_samples(now.mono, &self.ledger, &name, actions)
                }
                Some(Timer::Group(name)) => {
                    self.check_group(now, &name, actions);
                    self.track_group_problems(now, &name);
                }
                None if self.run_shared_states(now, actions) => {}
                None if self.run_clusters(now, actions) => {}
                None if self.propose_batch(now, actions) => {}
                None => break,
            }
        }
        self.advance_durability_changes(now.mono, actions);
        self.track_fleet_problems(now, actions);
    }

    /// The latest time at which `handle` must be called with [`Input::Tick`].
    pub fn next_wakeup(&self) -> Option<Instant> {
        if self.has_stopped() {
            return None;
        }
        let deadlines = [
            self.consensus.next_wakeup(),
            self.monitor.next_deadline(),
            self.leadership.next_deadline(&self.consensus),
            self.proposals.next_deadline(),
            self.recent_switches.next_deadline(),
            self.releases.next_deadline(),
            self.setting_checks.next_deadline(),
            self.durability.replies.next_deadline(),
            self.clusters.next_deadline(),
            self.shared_states.next_deadline(),
            self.hooks.next_deadline().filter(|_| self.is_active_leader()),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn has_stopped(&self) -> bool {
        self.applying.has_failed() || self.local.is_removed()
    }

    fn is_active_leader(&self) -> bool {
        self.leadership.is_active(&self.consensus)
    }

    /// Detects a pause of this process from a late wakeup. The pause must not count as silence of an instance or
    /// another sentinel.
    fn detect_own_pause(&mut self, now: Instant) {
        let Some(late) = self.next_wakeup().map(|due| now.since(due)) else { return };
        if late < PAUSE_MIN {
            return;
        }
        self.monitor.on_process_pause(now, late, &self.ledger);
        self.leadership.on_process_pause(late);
        self.peers.on_process_pause(late);
        self.readiness.on_process_pause(late);
    }
}
