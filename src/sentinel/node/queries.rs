//! The read-only interface of [`Sentinel`]: accessors, status reports and snapshots.

use super::Sentinel;
use crate::base::config::hooks::{HookConfig, HookKind};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::auth::Auth;
use crate::base::model::drill::{DrillsStatus, Scorecard};
use crate::base::model::event::Event;
use crate::base::model::explain::Explanation;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::tolerance::Forecast;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::api::state_view::StateView;
use crate::sentinel::api::{ApiSnapshot, ProcessFacts, explain, snapshot, status};
use crate::sentinel::consensus::Role;
use crate::sentinel::fleet::secrets;
use crate::sentinel::hooks::job::{self, HookJob};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::peer_reports::Peer;
use crate::sentinel::{Identity, drill};
use std::collections::BTreeMap;

impl Sentinel {
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) fn identity(&self) -> &Identity {
        self.local.identity()
    }

    /// The address at which other sentinels reach this one.
    pub fn address(&self) -> &Address {
        self.local.address()
    }

    /// The configured announce address, or `None` if the committed one applies.
    pub(crate) fn announced(&self) -> Option<Address> {
        self.config.announced()
    }

    pub fn config(&self) -> &SentinelConfig {
        &self.config
    }

    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub fn registry(&self) -> &Registry {
        self.monitor.registry()
    }

    pub(crate) fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    pub fn role(&self) -> Role {
        self.consensus.role()
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.consensus.leader()
    }

    pub fn term(&self) -> u64 {
        self.consensus.term()
    }

    /// Whether this sentinel had quorum contact within an election timeout, so that replies from the ledger
    /// reflect the committed state.
    pub fn is_fresh(&self, now: Instant) -> bool {
        view!(self).is_fresh(now)
    }

    /// Whether this sentinel belongs to a new fleet whose first leader is worth waiting for.
    pub(crate) fn awaits_first_leader(&self, now: Instant) -> bool {
        !self.local.is_removed() && self.first_election.deadline().is_some_and(|deadline| now < deadline)
    }

    pub(crate) fn is_disk_stalled(&self, now: Instant) -> bool {
        // A removed sentinel takes no more input, so it never learns that its last write has ended.
        !self.local.is_removed() && self.consensus.is_disk_stalled(now)
    }

    /// The error of the last entry that was not proposed because no sentinel could have decoded it.
    pub fn unreadable(&self) -> Option<&str> {
        self.proposals.unreadable()
    }

    /// Groups whose committed settings differ from this sentinel's file, each with the differences.
    pub(crate) fn unlike_file(&self) -> Vec<(String, String)> {
        self.file.describe_overridden(&self.ledger)
    }

    /// The credentials that this sentinel uses for the servers of a group.
    pub fn auth_of(&self, group: &str) -> Option<Auth> {
        self.monitor.credentials().auth_of(&self.ledger, group)
    }

    /// The groups for which the data password of the files was not given.
    pub(crate) fn groups_outside_fleet(&self) -> Vec<String> {
        let groups = self.ledger.groups.values();
        let outside = groups.filter(|group| self.monitor.credentials().is_outside(&self.ledger, group));
        outside.map(|group| group.name.clone()).collect()
    }

    /// The credentials for connecting to other sentinels as a client. `by_file` is the password from the
    /// configuration.
    pub fn sentinel_auth(&self, by_file: Option<&str>) -> Option<Auth> {
        secrets::sentinel_auth(&view!(self), self.monitor.credentials(), by_file)
    }

    /// One log message, with its remedy, for each stored password that this sentinel cannot use.
    pub(crate) fn password_problems(&self) -> Vec<String> {
        self.monitor.credentials().problems(&self.ledger, self.config.id)
    }

    /// Whether clients receive IP addresses instead of hostnames.
    pub(crate) fn hides_hostnames(&self) -> bool {
        snapshot::hides_hostnames(&view!(self))
    }

    pub(crate) fn hook_of(&self, group: &str, kind: HookKind) -> Option<&HookConfig> {
        job::hook_of(&self.config, group, kind)
    }

    /// The scripts and hooks that this event triggers.
    pub(crate) fn hook_jobs(&self, event: &Event) -> Vec<HookJob> {
        job::triggered_by(&self.config, &self.ledger, event)
    }

    pub(crate) fn drills_status(&self, now: Now) -> DrillsStatus {
        drill::status(&view!(self), now)
    }

    /// The full scorecard of a finished drill.
    pub(crate) fn drill_card(&self, id: u64) -> Option<&Scorecard> {
        self.ledger.drills.cards.iter().find(|card| card.id == id)
    }

    /// The address to give to a client that asks for this group's master. `None` if there is no such group,
    /// if this sentinel may be out of date (guarantee P7: no stale answers), or if the server at that address
    /// is foreign or has lost the group's data.
    pub fn master_for_clients(&self, now: Instant, name: &str) -> Option<&Address> {
        snapshot::master_for_clients(&view!(self), self.monitor.registry(), now, name)
    }

    pub fn status(&self, now: Now) -> Status {
        let mut status = self.status_with(now, self.group_statuses(now.mono, None, usize::MAX));
        self.list_problems(&mut status);
        status
    }

    /// Up to `count` groups whose names sort after `after`, so that a large fleet can be read in parts.
    pub(crate) fn group_statuses(&self, now: Instant, after: Option<&str>, count: usize) -> Vec<GroupStatus> {
        status::group_statuses(&self.state_view(), now, after, count)
    }

    /// The status of the fleet, using group statuses that the caller has already collected. It has no problems
    /// until [`Self::list_problems`] adds them.
    pub(crate) fn status_with(&self, now: Now, groups: Vec<GroupStatus>) -> Status {
        let described = self.described_clusters(now.mono).into_iter().map(|(cluster, warnings)| {
            let name = cluster.name.clone();
            (cluster, (name, warnings))
        });
        let (clusters, cluster_warnings) = described.unzip();
        Status {
            clusters,
            cluster_warnings,
            config_files: vec![self.file_report(now.mono)],
            ..status::status_with(&self.state_view(), now, groups)
        }
    }

    /// The snapshot for SENTINEL commands. The caller supplies the process statistics.
    pub fn facts(&self, now: Instant, process: ProcessFacts) -> ApiSnapshot {
        self.snapshot_of_groups(now, process, self.ledger.groups.values())
    }

    /// Like [`Self::facts`], but limited to these groups, for a command that needs no others.
    pub(crate) fn snapshot_of_groups<'a>(
        &self,
        now: Instant,
        process: ProcessFacts,
        groups: impl IntoIterator<Item = &'a Group>,
    ) -> ApiSnapshot {
        snapshot::build(&self.state_view(), now, process, groups)
    }

    /// What would happen if this group's master failed now. `None`: no such group.
    pub fn explain(&self, now: Now, name: &str) -> Option<Explanation> {
        explain::explain(&self.state_view(), now, name)
    }

    /// What the loss of these hosts and zones would do. The error is the reply for a client.
    pub fn forecast(&self, now: Now, lost: &[&str]) -> Result<Forecast, String> {
        if self.config.observe {
            return Err("ERR this fleet only observes, so it would not fail over".to_owned());
        }
        self.state_view().forecaster(now.mono).forecast(lost, |name| self.groups.get(name).map(Box::as_ref))
    }

    pub(super) fn state_view(&self) -> StateView<'_> {
        StateView {
            node: view!(self),
            file_durability: self.file.durability(),
            registry: self.monitor.registry(),
            groups: &self.groups,
            archives: &self.archives,
            guard: &self.guard,
            blast_radius_percent: self.blast_radius_percent(),
            commits: self.proposals.latency(),
            simulated_failures: self.simulated_failures,
        }
    }
}
