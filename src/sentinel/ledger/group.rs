//! The replicated state of one group, and the sync set calculations.

use super::cluster::ClusterMembership;
use super::decision::{Cause, Stage};
use super::old_levels::ApplyRules;
use super::settings::group::Settings;
use super::{Policy, ServerRecord};
use crate::base::model::cluster::Announcement;
use crate::base::model::status::PUBLISHED;
use crate::base::model::{Address, Durability, Epoch, GroupId, NodeId, Offset, ReplId, RunId};
use crate::sentinel::ledger::MinReplicas;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub settings: Settings,
    /// The master reported to clients.
    pub master: Address,
    /// The epoch of that master.
    pub epoch: Epoch,
    /// The latest epoch assigned to this group, for a failover or a confirmation.
    pub last_epoch: Epoch,
    /// The master's run ID, once known.
    pub run_id: Option<RunId>,
    /// The master's replication ID, once known.
    pub history: Option<ReplId>,
    /// Earlier replication IDs, newest first, each valid up to an offset. A server that missed several
    /// failovers still holds the common prefix.
    #[serde(default)]
    pub ancestors: VecDeque<Ancestor>,
    /// Replication IDs created by aborted promotions, each with the offset up to which it matches the
    /// committed one. A server reports only its last 2 IDs, so it would look foreign after a second aborted
    /// attempt.
    #[serde(default)]
    pub branches: VecDeque<Ancestor>,
    /// The master is a bundled server: leased and fenced.
    pub bundled: bool,
    /// The new epoch has yet to be sent to the master (after an abort or a confirmation).
    pub confirm: bool,
    pub replicas: BTreeSet<Address>,
    /// Never empty; the last is current. Older ones count for promotions until settled.
    pub sets: Vec<SyncSet>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_sets: Option<super::FormerSets>,
    pub failover: Option<Failover>,
    /// Set from the abort of a forced failover until the next attempt begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced_retry: Option<super::ForcedRetry>,
    /// Instances committed as down.
    pub down: BTreeSet<Address>,
    /// Since when each down instance has not been listed by any master (Unix time in milliseconds).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gone_since: BTreeMap<Address, u64>,
    pub odown: bool,
    /// Instances flagged as reporting an unexpected role.
    #[serde(default)]
    pub odd_roles: BTreeSet<Address>,
    /// Instances flagged as holding foreign data.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub foreign: BTreeSet<Address>,
    /// Commands that servers reject: the server and the event text.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refusing: BTreeSet<(Address, String)>,
    /// Sentinels outside this fleet also monitor the master.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub other_sentinels: bool,
    /// Sentinels flagged as down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<NodeId>,
    /// Instances not seen in their assigned role since a promotion with data loss risk. They may still
    /// replicate among themselves and acknowledge writes that the new master never receives.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unheard: BTreeSet<Address>,
    pub unreachable: bool,
    pub lease_lost: bool,
    /// Why the last promotion attempt was refused. Cleared once the master is healthy.
    pub refused: Option<String>,
    /// Completed failovers.
    pub failovers: u64,
    pub last_switch_ms: Option<u64>,
    #[serde(default)]
    pub scheduled: Option<Scheduled>,
    /// Maintenance, holds and the failover count.
    #[serde(default)]
    pub policy: Policy,
    /// Stock servers whose `min-replicas-to-write` the fleet has changed and not yet restored.
    #[serde(default)]
    pub managed: BTreeMap<Address, Managed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_role: Option<super::StartRole>,
    /// Stored by the group's bundled servers. `None` until the master was seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<GroupId>,
    /// What is known about the server behind each address. Default records are left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub servers: BTreeMap<Address, ServerRecord>,
    /// Old stock masters, which are watched after they have left the group.
    #[serde(default, skip_serializing_if = "super::RetiredServers::is_empty")]
    pub retired: super::RetiredServers,
    #[serde(default, skip_serializing_if = "super::Verification::is_clean")]
    pub verification: super::Verification,
    /// The running or last restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<super::restore::Restore>>,
    /// The master has loaded modified data files, and no operator has chosen between them and the replicas' data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub master_modified: bool,
    /// The cluster from whose slot map the group's addresses were taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovered_in: Option<GroupId>,
    /// Set for an abandoned shard: the first layout of the slot map that lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned_in_layout: Option<u64>,
    /// Set by `vedette recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<super::recovered::GroupRecovery>,
    /// The cluster that the group is, or last was, a shard of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterMembership>,
    /// How its servers in cluster mode present themselves to clients.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub announced: BTreeMap<Address, Announcement>,
    /// In observe mode: what the fleet would do now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<super::PlannedAction>,
    /// When the open `+degraded` was reported (Unix time in milliseconds). The short wait for a replica after
    /// a failover is not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded_since_ms: Option<u64>,
    /// The total length of the reported degradations that have ended.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub degraded_total_ms: u64,
    /// Why the configured durability is not in force or, if it is, why a replica is excluded from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability_refusal: Option<String>,
    /// The strongest mode that an operator has replaced with a weaker one. A file or a server that still names
    /// it does not restore it.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub overridden_durability: Durability,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// The `min-replicas` settings of one stock server process: the operator's (`own`) and the fleet's (`value`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managed {
    pub run_id: RunId,
    pub own: MinReplicas,
    pub value: MinReplicas,
    /// The highest count that the fleet ever set on this process, so that it is not mistaken for the
    /// operator's value.
    #[serde(default, rename = "lent")]
    pub highest_count: usize,
}

/// A scheduled switchover. `at_ms` is Unix time in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduled {
    pub at_ms: u64,
    pub target: Option<Address>,
    pub timeout_ms: u64,
}

/// Number of replication IDs kept: more than the failovers that a still useful server can miss.
pub(super) const ANCESTORS_MAX: usize = 32;

/// An earlier replication id of the group and how far it is shared with the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub history: ReplId,
    pub up_to: Offset,
    /// The next replication ID does not continue this one, as when a stock server loads an append-only file.
    /// Their offsets are not comparable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apart: bool,
}

impl Ancestor {
    pub fn new(history: ReplId, up_to: Offset) -> Self {
        Ancestor { history, up_to, apart: false }
    }
}

/// The replicas that count for WAIT and for promotions, each with the run ID that caught up. A restarted
/// replica must be admitted again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncSet {
    pub version: u64,
    /// The number of members (n) that must acknowledge a write for the WAIT guarantee to hold.
    pub quorum: usize,
    pub members: BTreeMap<Address, RunId>,
    /// The mode that the master applies while it uses this version.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    /// The master may acknowledge writes with fewer members than `quorum`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub degraded: bool,
    /// In `sync-disk`: the master and `quorum` members have fsynced every write from before this version. Every
    /// acknowledged write is then on their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_disk: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Freezing the replicas and selecting a successor.
    Begun,
    /// The successor is committed and is being promoted.
    Promoted,
    /// The new master is published and the replicas are being reconfigured.
    Switched,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub epoch: Epoch,
    pub cause: Cause,
    pub target: Option<Address>,
    /// How long a planned switchover may pause writes; 0 selects the default.
    #[serde(default)]
    pub timeout_ms: u64,
    /// In a planned switchover, the only server that may be promoted in this epoch.
    #[serde(default)]
    pub standby: Option<StandBy>,
    pub started_ms: u64,
    pub phase: Phase,
    pub old_master: Address,
    pub successor: Option<Address>,
    pub successor_run: Option<RunId>,
    /// The successor's offset when it was chosen.
    pub offset: Offset,
    /// The successor's replication ID is unrelated to the committed one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apart: bool,
    /// It does not count towards the failover limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uncounted: bool,
    /// Set if this attempt repeats a forced failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<super::ForcedRetry>,
    pub equals: BTreeMap<Address, RunId>,
    pub stages: BTreeMap<Address, Stage>,
}

/// The replica selected to take over, and its run ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandBy {
    pub address: Address,
    pub run_id: RunId,
}

impl Failover {
    /// The committed standby or the operator's target, if any.
    pub(crate) fn wanted(&self) -> Option<&Address> {
        self.standby.as_ref().map(|standby| &standby.address).or(self.target.as_ref())
    }

    /// Clients use the new master already.
    pub(crate) fn switched(&self) -> bool {
        self.phase == Phase::Switched
    }

    /// The state name that Redis Sentinel uses.
    pub(crate) fn phase_name(&self) -> &'static str {
        match self.phase {
            Phase::Begun => "select_slave",
            Phase::Promoted => "wait_promotion",
            Phase::Switched => PUBLISHED,
        }
    }
}

/// How far the frozen replicas meet the promotion rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    Met,
    /// The frozen and required member counts of the sync set with the largest shortfall.
    Short {
        frozen: usize,
        needed: usize,
        /// Its other members.
        missing: Vec<Address>,
        /// Members with a new run ID. They may have lost writes that they acknowledged.
        restarted: Vec<Address>,
    },
    /// No replica is known to hold all acknowledged writes.
    NoReplicaInSync,
}

impl Rule {
    /// The text for events and operators.
    pub(crate) fn explain(&self) -> String {
        match self {
            Rule::Met => "the promotion rule is met".to_owned(),
            Rule::Short { frozen, needed, missing, restarted } => {
                let mut text = format!(
                    "{frozen} in-sync replica(s) available, {needed} needed to keep every confirmed write"
                );
                if !missing.is_empty() {
                    text.push_str(&format!("; missing: {}", list(missing, ", ")));
                }
                if !restarted.is_empty() {
                    text.push_str(&format!("; restarted, so not counted: {}", list(restarted, ", ")));
                }
                text
            }
            Rule::NoReplicaInSync => "no replica was in sync with the master".to_owned(),
        }
    }
}

/// The default sync quorum for a master with this many replicas: half of the data servers, rounded down, and
/// at least 1.
pub(crate) fn quorum_for(replicas: usize) -> usize {
    replicas.div_ceil(2).max(1)
}

/// The first clause of a refusal. It omits the server lists, which change whenever a server returns.
pub(crate) fn refusal_summary(refusal: &str) -> &str {
    refusal.split(';').next().unwrap_or(refusal)
}

/// Joins at most 4 addresses. The status output has the full list.
fn list(addresses: &[Address], between: &str) -> String {
    addresses.iter().take(4).map(Address::to_string).collect::<Vec<_>>().join(between)
}

impl Group {
    /// Marks all known replication IDs as unrelated to the next one.
    pub(super) fn detach_replication_ids(&mut self) {
        let left = self.history.take().map(|history| Ancestor::new(history, 0));
        left.into_iter().for_each(|left| self.ancestors.push_front(left));
        self.ancestors.truncate(ANCESTORS_MAX);
        self.ancestors.iter_mut().chain(&mut self.branches).for_each(|old| old.apart = true);
    }

    /// Whether this is the committed replication ID, an earlier one, or one from an aborted promotion.
    pub(crate) fn has_had(&self, history: &ReplId) -> bool {
        let mut old = self.ancestors.iter().chain(&self.branches);
        self.history.as_ref() == Some(history) || old.any(|old| old.history == *history)
    }

    /// The offset up to which an earlier replication ID matches the committed one: the lowest fork point
    /// since.
    pub(crate) fn shared_with(&self, earlier: &ReplId) -> Option<Offset> {
        let mut up_to = Offset::MAX;
        self.ancestors.iter().find_map(|ancestor| {
            up_to = up_to.min(ancestor.up_to);
            (!ancestor.apart && ancestor.history == *earlier).then_some(up_to)
        })
    }

    /// How much of the committed stream a server holds at `offset` of this replication ID, or `None` if the
    /// ID is unknown.
    pub(crate) fn share(&self, history: &ReplId, offset: Offset) -> Option<Offset> {
        if self.history.as_ref() == Some(history) {
            return Some(offset);
        }
        let branch = || self.branches.iter().find(|branch| !branch.apart && branch.history == *history);
        let up_to = self.shared_with(history).or_else(|| Some(branch()?.up_to));
        up_to.map(|up_to| offset.min(up_to))
    }

    pub(crate) fn new(name: &str, master: &Address, settings: &Settings, epoch: Epoch) -> Self {
        Group {
            name: name.to_owned(),
            settings: settings.clone(),
            master: master.clone(),
            epoch,
            last_epoch: epoch,
            run_id: None,
            history: None,
            ancestors: VecDeque::new(),
            branches: VecDeque::new(),
            bundled: false,
            confirm: false,
            replicas: BTreeSet::new(),
            sets: vec![SyncSet { version: 1, quorum: 1, ..SyncSet::default() }],
            former_sets: None,
            failover: None,
            forced_retry: None,
            down: BTreeSet::new(),
            gone_since: BTreeMap::new(),
            odown: false,
            odd_roles: BTreeSet::new(),
            foreign: BTreeSet::new(),
            other_sentinels: false,
            refusing: BTreeSet::new(),
            silent: BTreeSet::new(),
            unheard: BTreeSet::new(),
            unreachable: false,
            lease_lost: false,
            refused: None,
            failovers: 0,
            last_switch_ms: None,
            scheduled: None,
            policy: Policy::default(),
            managed: BTreeMap::new(),
            start_role: None,
            id: None,
            servers: BTreeMap::new(),
            retired: super::RetiredServers::default(),
            verification: super::Verification::default(),
            restore: None,
            master_modified: false,
            discovered_in: None,
            abandoned_in_layout: None,
            recovered: None,
            cluster: None,
            announced: BTreeMap::new(),
            planned: Vec::new(),
            degraded_since_ms: None,
            degraded_total_ms: 0,
            durability_refusal: None,
            overridden_durability: Durability::Async,
        }
    }

    /// The open failover, if it is this one and in this phase.
    pub(super) fn open(&mut self, epoch: Epoch, phase: Phase) -> Option<&mut Failover> {
        self.failover.as_mut().filter(|f| f.epoch == epoch && f.phase == phase)
    }

    /// Moves the current master to a new epoch, which has yet to be sent to it.
    pub(super) fn advance_master_epoch(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.last_epoch = epoch;
        self.confirm = true;
        self.refused = None;
    }

    /// Restarts master discovery, as for a new group. The replication ID is kept so that servers that
    /// continued from it are recognized.
    pub(super) fn forget_master(&mut self, rules: ApplyRules) {
        self.run_id = None;
        self.confirm = false;
        self.restart_sets(BTreeMap::new(), rules);
    }

    pub(super) fn restart_sets(&mut self, members: BTreeMap<Address, RunId>, rules: ApplyRules) {
        let version = self.sync_set().version + 1;
        // The leader adjusts the quorum with its next sync set; it knows which replicas are alive.
        let quorum =
            if rules.keeps_sync_quorum_on_restart() { self.sync_set().quorum } else { self.wanted_quorum() };
        let durability = self.required_durability();
        self.sets = vec![SyncSet { version, quorum, members, durability, ..SyncSet::default() }];
        self.former_sets = None;
    }

    /// Whether the address is a member of a sync set that still counts for promotions.
    pub(crate) fn in_open_set(&self, address: &Address) -> bool {
        self.sets.iter().any(|set| set.members.contains_key(address))
    }

    /// Whether the process is a member of a sync set that still counts for promotions, under any address.
    pub(crate) fn counts_process(&self, run_id: &RunId) -> bool {
        let former = self.former_sets.iter().flat_map(|former| &former.sets);
        self.sets.iter().chain(former).any(|set| set.members.values().any(|member| member == run_id))
    }

    pub fn knows(&self, instance: &Address) -> bool {
        self.master == *instance || self.replicas.contains(instance)
    }

    /// All instances of the group, master first.
    pub fn instances(&self) -> impl Iterator<Item = &Address> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    pub fn sync_set(&self) -> &SyncSet {
        // `sets` starts with one element, and only older ones are removed.
        &self.sets[self.sets.len() - 1]
    }

    /// The configured sync quorum, or else the default for the number of registered replicas, alive or not.
    /// Entries of the oldest logs restart the sync set by this rule. The leader counts only live replicas when
    /// it proposes one.
    pub(crate) fn wanted_quorum(&self) -> usize {
        self.settings.policy.sync_quorum.unwrap_or(quorum_for(self.replicas.len()))
    }

    /// Whether a leader keeps the automatic sync quorum at 1, because clients call `WAIT` on the stock master.
    pub(crate) fn has_quorum_for_wait(&self) -> bool {
        let set = self.sync_set();
        !self.bundled
            && self.settings.policy.sync_quorum.is_none()
            && set.quorum == 1
            && quorum_for(set.members.len()) > 1
    }

    /// Whether a failover is running and its new master is not yet published. From `Switched` on the new
    /// master is writable, and the flags show no failover.
    pub(crate) fn failing_over(&self) -> bool {
        self.failover.as_ref().is_some_and(|f| f.phase != Phase::Switched)
    }

    /// Whether the frozen replicas intersect every set of acknowledgements that may have satisfied a WAIT.
    /// This needs R - n + 1 members of each sync set that the master may have used. Replicas are matched by
    /// run ID, because a restarted one may have lost writes that it acknowledged.
    pub fn promotion_rule(&self, frozen: &BTreeMap<Address, RunId>) -> Rule {
        // One process may be known by both a host name and an IP address, and is frozen under only one of
        // them.
        let is_frozen = |address: &Address, run_id: &RunId| {
            let same = |other: &Address| other == address || !(other.is_ip() && address.is_ip());
            frozen.iter().any(|(other, frozen)| frozen == run_id && same(other))
        };
        self.count_members(is_frozen, |address| frozen.contains_key(address))
    }

    /// The promotion rule, given the members whose writes were read and the addresses that answer.
    pub(crate) fn count_members(
        &self,
        was_read: impl Fn(&Address, &RunId) -> bool,
        answers: impl Fn(&Address) -> bool,
    ) -> Rule {
        if self.master_may_hold_only_copy() {
            return Rule::NoReplicaInSync;
        }
        let is_frozen = |(address, run_id): &(&Address, &RunId)| was_read(address, run_id);
        let mut worst = Rule::Met;
        let mut worst_gap = 0;
        for set in self.sets.iter().filter(|set| !set.members.is_empty()) {
            let needed = (set.members.len() + 1).saturating_sub(set.quorum).max(1);
            let have = set.members.iter().filter(is_frozen).count();
            if have < needed && needed - have > worst_gap {
                worst_gap = needed - have;
                let others = set.members.iter().filter(|member| !is_frozen(member));
                let (restarted, missing) = others.map(|(a, _)| a.clone()).partition(&answers);
                worst = Rule::Short { frozen: have, needed, missing, restarted };
            }
        }
        worst
    }
}
