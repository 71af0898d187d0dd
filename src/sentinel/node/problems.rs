//! Keeps the open problems of this sentinel up to date. The rules are in `base::model::problems`.

use super::Sentinel;
use crate::base::model::certificate::{CertificateFile, ServerCertificate};
use crate::base::model::commit_stats::CommitState;
use crate::base::model::problems::{self, GroupContext, Problem, ProblemKind};
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::rotation::RotationState;
use crate::base::model::situation::Situation;
use crate::base::model::status::{PeerStatus, Status, WebhookStatus};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::api::status;
use crate::sentinel::fleet::local_settings::LocalSettings;
use crate::sentinel::fleet::readiness::{ProcessChecks, Readiness};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::configuration::shared_report;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::{Action, PeerMessage};
use std::collections::{BTreeMap, BTreeSet};

const FLEET_INTERVAL: Duration = Duration::from_secs(1);
const GROUP_INTERVAL: Duration = Duration::from_millis(250);
/// For a group that looks healthy. Only missing conditions and certificates are found this late.
const HEALTHY_GROUP_INTERVAL: Duration = Duration::from_millis(3500);
/// For such a group on a follower, while the ledger does not change. Only the leader alerts, and the status is derived on
/// request, so a follower needs its list only for the start times.
const FOLLOWER_GROUP_INTERVAL: Duration = Duration::from_secs(15);
/// Outlasts one lost report.
const CLIENT_LIMIT_AGE_MAX: Duration = Duration::from_millis(2500);

/// The facts that only the daemon knows.
#[derive(Debug, Default)]
pub(crate) struct ProcessReport {
    pub certificate_files: Vec<CertificateFile>,
    /// Only those that fail or are due for renewal.
    pub server_certificates: BTreeMap<Address, ServerCertificate>,
    pub webhooks: Vec<WebhookStatus>,
    pub config_path: Option<String>,
    pub proxies: Vec<ProxyStatus>,
    pub rotation: RotationState,
    pub checks: ProcessChecks,
}

#[derive(Debug, Default)]
pub(super) struct ProblemInputs {
    process: ProcessReport,
    is_rotation_report_due: bool,
    reached_client_limit: Option<usize>,
    /// The limit that each peer has reached, and when it last said so.
    peer_client_limits: BTreeMap<NodeId, (u64, Instant)>,
    injected: Vec<Problem>,
    fleet_checked_at: Option<Instant>,
    /// The ledger's applied index, and when it was first seen here.
    applied: Option<(u64, Instant)>,
}

impl ProblemInputs {
    /// The groups whose transparent proxy is connected to this sentinel.
    pub(super) fn proxied_groups(&self) -> &BTreeSet<String> {
        &self.process.checks.proxied_groups
    }

    fn of_peers(&self) -> impl Iterator<Item = Problem> {
        self.peer_client_limits.iter().map(|(id, (limit, _))| problems::client_limit(*id, *limit))
    }
}

impl Sentinel {
    pub(crate) fn note_proxies(&mut self, proxies: Vec<ProxyStatus>, proxied_groups: BTreeSet<String>) {
        self.problem_inputs.process.checks.proxied_groups = proxied_groups;
        self.problem_inputs.process.proxies = proxies;
    }

    pub fn open_problems(&self) -> impl Iterator<Item = &Problem> {
        self.problems.open()
    }

    /// Increases whenever [`Self::open_problems`] changes.
    pub fn problems_revision(&self) -> u64 {
        self.problems.revision()
    }

    pub(crate) fn note_process_report(&mut self, report: ProcessReport) {
        self.problem_inputs.is_rotation_report_due |= report.rotation != self.problem_inputs.process.rotation;
        self.problem_inputs.process = report;
    }

    /// Records the limit on clients while this sentinel has reached it.
    pub fn note_client_limit(&mut self, reached: Option<usize>) {
        self.problem_inputs.reached_client_limit = reached;
    }

    /// Treats these as open problems, so that a test can follow every kind to the receivers without causing it. No
    /// configuration or command calls this.
    pub fn inject_problems(&mut self, problems: Vec<Problem>) {
        self.problem_inputs.injected = problems;
    }

    /// Records that a peer was refused because of its release. Returns false if that is already known.
    pub(crate) fn note_too_old_peer(&mut self, now: Instant, id: NodeId) -> bool {
        self.peers.record_too_old(now, id)
    }

    pub(super) fn note_peer_client_limit(&mut self, now: Instant, id: NodeId, limit: u64) {
        self.problem_inputs.peer_client_limits.insert(id, (limit, now));
    }

    /// Only the leader alerts, and an operator can ask only the sentinels that still accept clients.
    fn report_client_limit(&self, actions: &mut Vec<Action>) {
        let Some(limit) = self.problem_inputs.reached_client_limit else { return };
        for (id, peer) in self.peers.iter() {
            if peer.connected {
                actions.push(Action::SendPeer { to: *id, message: PeerMessage::ClientLimit(limit as u64) });
            }
        }
    }

    pub(super) fn report_readiness(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (registry, checks) = (self.monitor.registry(), self.problem_inputs.process.checks.clone());
        let report = self.readiness.update(now, self.config.id, &self.ledger, &self.peers, registry, checks);
        for to in Readiness::recipients(&self.ledger, &self.peers) {
            actions.push(Action::SendPeer { to, message: PeerMessage::Readiness(report.clone()) });
        }
    }

    /// Without a majority, this sentinel cannot tell its own faults from those of the others.
    fn readiness_problems(&self, status: &Status) -> Vec<Problem> {
        if status.fresh { self.readiness.problems(&self.ledger) } else { Vec::new() }
    }

    pub(crate) fn local_settings(&self) -> LocalSettings {
        let mut settings = LocalSettings::new(&self.config);
        settings.rotation.clone_from(&self.problem_inputs.process.rotation);
        settings
    }

    fn report_rotation(&mut self, actions: &mut Vec<Action>) {
        if !std::mem::take(&mut self.problem_inputs.is_rotation_report_due) {
            return;
        }
        let settings = self.local_settings();
        for (id, peer) in self.peers.iter() {
            if peer.connected {
                actions.push(Action::SendPeer { to: *id, message: settings.message() });
            }
        }
        self.peers.record_settings(self.config.id, settings);
    }

    fn rotation_problem(&self) -> Option<Problem> {
        let monitored = self.monitor.registry().iter().filter(|(_, instance)| !instance.retired);
        let servers = monitored.filter_map(|(address, instance)| {
            let state = &shared_report(instance.current_info()?)?.rotation;
            (!state.is_empty()).then_some((address, state))
        });
        problems::of_rotation(&Vec::from_iter(self.peers.rotation_states()), &Vec::from_iter(servers))
    }

    /// Fills in the problems of an otherwise complete snapshot, so that they agree with its other fields.
    pub(crate) fn list_problems(&self, status: &mut Status) {
        status.reached_client_limit = self.problem_inputs.reached_client_limit;
        status.config_path.clone_from(&self.problem_inputs.process.config_path);
        status.proxies.clone_from(&self.problem_inputs.process.proxies);
        status.problems = self.with_host_replacements(problems::derive(status), || status.peers.clone());
        status.problems.extend(self.problem_inputs.of_peers());
        status.problems.extend(self.rotation_problem());
        status.problems.extend(self.readiness_problems(status));
        if status.fresh && !view!(self).is_active_leader() {
            let alerts = self.ledger.alerts.values().map(|open| &open.alert);
            let of_leader =
                alerts.filter(|it| problems::is_seen_only_by_leader(&it.kind, &it.key, status.node));
            for alert in of_leader {
                if !status.problems.iter().any(|problem| problem.key == alert.key) {
                    status.problems.push(alert.fleet_problem());
                }
            }
        }
        problems::sort(&mut status.problems);
        self.problems.set_start_times(&mut status.problems, status.time_ms);
        // An alert outlives this process, so it may show an earlier start.
        for problem in &mut status.problems {
            if let Some(open) = self.ledger.alerts.get(&problem.key) {
                problem.since_ms = problem.since_ms.min(open.at_ms);
            }
        }
    }

    pub(super) fn track_group_problems(&mut self, now: Now, name: &str) {
        let (Some(group), Some(runtime)) = (self.ledger.group(name), self.groups.get(name)) else { return };
        let applied = &mut self.problem_inputs.applied;
        applied.take_if(|(index, _)| *index != self.ledger.applied);
        let (_, changed_at) = *applied.get_or_insert((self.ledger.applied, now.mono));
        let is_idle_follower = runtime.problems_checked_at > Some(changed_at)
            && view!(self).remote_leader().is_some()
            && view!(self).is_fresh(now.mono);
        let interval = match self.looks_healthy(group, runtime.assessment().situation) {
            true if is_idle_follower => FOLLOWER_GROUP_INTERVAL,
            true => HEALTHY_GROUP_INTERVAL,
            false => GROUP_INTERVAL,
        };
        if runtime.problems_checked_at.is_some_and(|at| now.mono.since(at) < interval) {
            return;
        }
        let mut status = status::group_status(&self.state_view(), group, now.mono);
        for server in
            std::iter::once(&mut status.master).chain(&mut status.replicas).filter(|it| it.reachable)
        {
            server.certificate =
                self.problem_inputs.process.server_certificates.get(&server.address).cloned();
        }
        let context = GroupContext {
            cluster: group.shard_of(),
            awaits_cluster: self
                .problems
                .of_fleet()
                .iter()
                .any(|open| open.is(ProblemKind::ClusterNotCreated)),
            now_ms: now.wall.as_millis(),
        };
        let peers = || status::sentinels_status(&self.state_view(), now).peers;
        let found = self.with_host_replacements(problems::of_group(&status, context), peers);
        self.problems.update_group(name, found, context.now_ms);
        let may_record = self.is_active_leader() && !self.proposals.is_batched(name);
        if may_record
            && let Some(decision) =
                self.state_view().forecaster(now.mono).size_decision(group, &status.tolerance)
        {
            // If the proposal is lost, the next check repeats it.
            self.proposals.add_to_batch(name, vec![decision]);
        }
        if let Some(runtime) = self.groups.get_mut(name) {
            runtime.problems_checked_at = Some(now.mono);
        }
    }

    /// `peers` is called only if a remedy may change. A host may be lost if its sentinel is not connected.
    fn with_host_replacements(
        &self,
        found: Vec<Problem>,
        peers: impl FnOnce() -> Vec<PeerStatus>,
    ) -> Vec<Problem> {
        if found.is_empty() || !self.config.installation.as_ref().is_some_and(|name| name.is_from_init()) {
            return found;
        }
        let mut absent = peers();
        absent.retain(|peer| peer.id != self.config.id && (peer.down || !peer.connected));
        let is_lost = |host: &str| absent.iter().any(|peer| peer.address.host == host);
        found.into_iter().map(|problem| problem.with_host_replacement(is_lost)).collect()
    }

    /// A test without allocations. A wrong `true` delays a problem, but does not hide it.
    fn looks_healthy(&self, group: &Group, situation: Situation) -> bool {
        let accepts_writes = |master: &Instance| {
            let commits = master.stats.as_ref().and_then(|stats| stats.commits.as_ref());
            master.fault().is_none() && commits.is_none_or(|commits| commits.state == CommitState::Protected)
        };
        matches!(situation, Situation::Ok | Situation::Problem(ProblemKind::NoReplicas))
            && self.monitor.registry().get(&group.master).is_some_and(accepts_writes)
            && !self.problems.of_group(&group.name).iter().any(Problem::is_unhealthy)
    }

    pub(super) fn track_fleet_problems(&mut self, now: Now, actions: &mut Vec<Action>) {
        let tick = Some(now.mono.down_to(FLEET_INTERVAL));
        if std::mem::replace(&mut self.problem_inputs.fleet_checked_at, tick) == tick {
            return;
        }
        self.report_client_limit(actions);
        self.report_rotation(actions);
        self.report_readiness(now.mono, actions);
        self.problem_inputs
            .peer_client_limits
            .retain(|_, (_, at)| now.mono.since(*at) < CLIENT_LIMIT_AGE_MAX);
        let process = &self.problem_inputs.process;
        let mut status = status::sentinels_status(&self.state_view(), now);
        if !status.fresh {
            // The remedy depends on which sentinels are in the standby site.
            status.tolerance = self.state_view().forecaster(now.mono).tolerance(&[]);
        }
        status.certificates.clone_from(&process.certificate_files);
        status.reached_client_limit = self.problem_inputs.reached_client_limit;
        status.config_path.clone_from(&process.config_path);
        status.proxies.extend(process.proxies.iter().filter(|proxy| !proxy.is_ok()).cloned());
        for webhook in &mut status.webhooks {
            if let Some(own) = process.webhooks.iter().find(|own| own.name == webhook.name) {
                let (dead, failures) =
                    (std::mem::take(&mut webhook.dead), webhook.failures.max(own.failures));
                *webhook = WebhookStatus { dead, failures, ..own.clone() };
            }
        }
        let mut found = self.with_host_replacements(problems::of_fleet(&status), || status.peers.clone());
        found.extend(self.problem_inputs.of_peers());
        found.extend_from_slice(&self.problem_inputs.injected);
        found.extend(self.rotation_problem());
        found.extend(self.readiness_problems(&status));
        let has_outage =
            |shard: &str| self.problems.of_group(shard).iter().any(Problem::explains_unserved_slots);
        for (cluster, warnings) in self.described_clusters(now.mono) {
            found.extend(problems::of_cluster(&cluster, Some(&warnings), status.time_ms, &has_outage));
        }
        self.problems.update_fleet(found, status.time_ms);
        self.problems.retain_groups(|name| self.ledger.group(name).is_some());
    }
}
