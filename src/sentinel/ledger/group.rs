//! One group as agreed, and the arithmetic of its sync sets.

use super::{IDENTITY_LEVEL, Policy, ServerRecord};
use crate::model::status::PUBLISHED;
use crate::model::{Address, Epoch, GroupId, NodeId, Offset, ReplId, RunId};
use crate::sentinel::decision::{Cause, Stage};
use crate::sentinel::min_replicas::MinReplicas;
use crate::sentinel::settings::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub settings: Settings,
    /// Who clients are told is the master.
    pub master: Address,
    /// The epoch of that master.
    pub epoch: Epoch,
    /// The newest epoch handed out for this group, to a failover or a confirmation.
    pub last_epoch: Epoch,
    /// The master's process, once it was seen.
    pub run_id: Option<RunId>,
    /// Its replication history, once it was seen.
    pub history: Option<ReplId>,
    /// The histories before it, newest first, each shared up to an offset: a server that slept through
    /// several failovers still holds what they had in common.
    #[serde(default)]
    pub ancestors: VecDeque<Ancestor>,
    /// Histories that successors began whose promotion was given up, and how much of the agreed one each holds. A server
    /// names only its last two histories, and a second attempt in vain would make a stranger of it.
    #[serde(default)]
    pub branches: VecDeque<Ancestor>,
    /// The master is a bundled server: leased and fenced.
    pub bundled: bool,
    /// The master has still to be told its new epoch (after an abort or a confirmation).
    pub confirm: bool,
    pub replicas: BTreeSet<Address>,
    /// Never empty; the last is current. Older ones count for promotions until settled.
    pub sets: Vec<SyncSet>,
    pub failover: Option<Failover>,
    /// Held to be down, as agreed.
    pub down: BTreeSet<Address>,
    /// Of those that are down: since when they are so and no master lists them, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gone_since: BTreeMap<Address, u64>,
    pub odown: bool,
    /// Held to report another role than they should have, as told.
    #[serde(default)]
    pub odd_roles: BTreeSet<Address>,
    /// Held to have data of somebody else, as told.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub foreign: BTreeSet<Address>,
    /// Commands that its servers refuse, as told: server and what was said of it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refusing: BTreeSet<(Address, String)>,
    /// Sentinels of somebody else watch the master, as told.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub other_sentinels: bool,
    /// Sentinels held to be down, as told.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<NodeId>,
    /// Since a promotion at somebody's risk they were not seen in their place: they may live on as they were, and
    /// acknowledge to each other what the new master never gets.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unheard: BTreeSet<Address>,
    pub unreachable: bool,
    pub lease_lost: bool,
    /// Why the last attempt at a promotion was refused; empty once the master is well.
    pub refused: Option<String>,
    /// Completed failovers.
    pub failovers: u64,
    pub last_switch_ms: Option<u64>,
    #[serde(default)]
    pub scheduled: Option<Scheduled>,
    /// Maintenance, holds, and the failovers that count.
    #[serde(default)]
    pub policy: Policy,
    /// Stock servers whose `min-replicas-to-write` was set by the fleet and not given back yet.
    #[serde(default)]
    pub managed: BTreeMap<Address, Managed>,
    /// Stored by the group's bundled servers. `None` until the feature level allows it and the master was seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<GroupId>,
    /// What is known about the server behind each address. Default records are left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub servers: BTreeMap<Address, ServerRecord>,
    /// Set by `vedette recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovered: Option<super::recovered::GroupRecovery>,
}

/// What one process of a stock server had from its operator, and has from the fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managed {
    pub run_id: RunId,
    pub own: MinReplicas,
    pub value: MinReplicas,
    /// The highest count that this process was ever given: what it still shows of that is not its operator's.
    #[serde(default)]
    pub lent: usize,
}

/// A switchover that is to begin at a time, in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduled {
    pub at_ms: u64,
    pub target: Option<Address>,
    pub timeout_ms: u64,
}

/// Histories remembered: more failovers than a server sleeps through while it is still worth asking.
pub(super) const ANCESTORS_MAX: usize = 32;

/// An earlier replication id of the group and how far it is shared with the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub history: ReplId,
    pub up_to: Offset,
    /// The group went on with a history that says nothing of this one, as a stock server begins it that loads an
    /// append-only file: offsets of the two do not compare.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apart: bool,
}

impl Ancestor {
    pub fn new(history: ReplId, up_to: Offset) -> Self {
        Ancestor { history, up_to, apart: false }
    }
}

/// The replicas that count for WAIT and for promotions, each with the process that caught up: a
/// restarted one has to be admitted again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncSet {
    pub version: u64,
    /// n: members that must acknowledge before WAIT's promise holds.
    pub quorum: usize,
    pub members: BTreeMap<Address, RunId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Freezing and choosing.
    Begun,
    /// The successor is named; it is being told.
    Promoted,
    /// Clients are told; the rest is being re-pointed.
    Switched,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub epoch: Epoch,
    pub cause: Cause,
    pub target: Option<Address>,
    /// How long a planned one may hold writes back; 0: the default.
    #[serde(default)]
    pub timeout_ms: u64,
    /// In a planned one: who alone may be told to be master in this epoch.
    #[serde(default)]
    pub standby: Option<StandBy>,
    pub started_ms: u64,
    pub phase: Phase,
    pub old_master: Address,
    pub successor: Option<Address>,
    pub successor_run: Option<RunId>,
    /// The successor's offset when it was chosen.
    pub offset: Offset,
    /// The successor is of another history than the agreed one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apart: bool,
    /// It does not count towards the failover limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uncounted: bool,
    pub equals: BTreeMap<Address, RunId>,
    pub stages: BTreeMap<Address, Stage>,
}

/// The replica, and the process, that was found fit to take over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandBy {
    pub address: Address,
    pub run_id: RunId,
}

impl Failover {
    /// Clients use the new master already.
    pub fn switched(&self) -> bool {
        self.phase == Phase::Switched
    }

    /// As Redis Sentinel names its states.
    pub fn phase_name(&self) -> &'static str {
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
    /// Frozen members of the tightest set, and how many it needs.
    Short {
        frozen: usize,
        needed: usize,
        /// Its other members.
        missing: Vec<Address>,
        /// Those at whose address another process answers: it may have forgotten what it acknowledged.
        restarted: Vec<Address>,
    },
    /// No replica is known to hold all that was promised.
    NobodyInSync,
}

impl Rule {
    /// For events and people.
    pub fn explain(&self) -> String {
        match self {
            Rule::Met => "the promotion rule is met".to_owned(),
            Rule::Short { frozen, needed, missing, restarted } => {
                let mut text = format!(
                    "only {frozen} of the in-sync replicas can be frozen and {needed} are needed to be sure of every WAIT"
                );
                if !missing.is_empty() {
                    text.push_str(&format!("; missing: {}", list(missing, ", ")));
                }
                if !restarted.is_empty() {
                    text.push_str(&format!("; restarted, so not counted: {}", list(restarted, ", ")));
                }
                text
            }
            Rule::NobodyInSync => "no replica was in sync with the master".to_owned(),
        }
    }

    /// What an operator can do about it; `away`: the master, if it does not answer. A replica that died counts no more
    /// when it is started again, but with every copy in sight the best is known.
    pub fn remedy(&self, group: &str, away: Option<&Address>, force_helps: bool) -> Option<String> {
        let missing = if let Rule::Short { missing, .. } = self { missing.as_slice() } else { &[] };
        let away: Vec<Address> = missing.iter().chain(away).cloned().collect();
        let start = (!away.is_empty()).then(|| format!("start {}", list(&away, " and ")));
        let force = force_helps.then(|| format!("take the loss with `vedette failover {group} --force`"));
        let ways: Vec<String> = start.into_iter().chain(force).collect();
        (!ways.is_empty()).then(|| ways.join(", or "))
    }
}

/// The default sync quorum for a master with so many replicas: half of the data servers, rounded down, at least 1.
pub(crate) fn quorum_for(replicas: usize) -> usize {
    replicas.div_ceil(2).max(1)
}

/// What a refusal says before it names servers: those change with each one that returns.
pub fn gist(refusal: &str) -> &str {
    refusal.split(';').next().unwrap_or(refusal)
}

/// A few of them: whoever lacks many looks at the status.
fn list(addresses: &[Address], between: &str) -> String {
    addresses.iter().take(4).map(Address::to_string).collect::<Vec<_>>().join(between)
}

impl Group {
    /// The history that follows says nothing of the agreed one.
    pub(super) fn part_with_histories(&mut self) {
        let left = self.history.take().map(|history| Ancestor::new(history, 0));
        left.into_iter().for_each(|left| self.ancestors.push_front(left));
        self.ancestors.truncate(ANCESTORS_MAX);
        self.ancestors.iter_mut().chain(&mut self.branches).for_each(|old| old.apart = true);
    }

    /// The agreed history, an earlier one, or one that a promotion began which was given up.
    pub fn has_had(&self, history: &ReplId) -> bool {
        let mut old = self.ancestors.iter().chain(&self.branches);
        self.history.as_ref() == Some(history) || old.any(|old| old.history == *history)
    }

    /// How far an earlier history is part of the agreed one: up to the earliest branch since.
    pub fn shared_with(&self, earlier: &ReplId) -> Option<Offset> {
        let mut up_to = Offset::MAX;
        self.ancestors.iter().find_map(|ancestor| {
            up_to = up_to.min(ancestor.up_to);
            (!ancestor.apart && ancestor.history == *earlier).then_some(up_to)
        })
    }

    /// How much of the agreed history a server has that has `offset` bytes of this one; `None`: nothing is known of it.
    pub fn share(&self, history: &ReplId, offset: Offset) -> Option<Offset> {
        if self.history.as_ref() == Some(history) {
            return Some(offset);
        }
        let branch = || self.branches.iter().find(|branch| !branch.apart && branch.history == *history);
        let up_to = self.shared_with(history).or_else(|| Some(branch()?.up_to));
        up_to.map(|up_to| offset.min(up_to))
    }

    pub(super) fn new(name: &str, master: &Address, settings: &Settings, epoch: Epoch) -> Self {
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
            sets: vec![SyncSet { version: 1, quorum: 1, members: BTreeMap::new() }],
            failover: None,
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
            id: None,
            servers: BTreeMap::new(),
            recovered: None,
        }
    }

    /// The open failover, if it is this one and in this phase.
    pub(super) fn open(&mut self, epoch: Epoch, phase: Phase) -> Option<&mut Failover> {
        self.failover.as_mut().filter(|f| f.epoch == epoch && f.phase == phase)
    }

    /// The same master at a new epoch, which it has still to be told.
    pub(super) fn new_reign(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.last_epoch = epoch;
        self.confirm = true;
        self.refused = None;
    }

    /// Who is master is to be found out anew, as for a group that is new. The history stays: who went on from it is kin.
    pub(super) fn forget_master(&mut self, level: u16) {
        self.run_id = None;
        self.confirm = false;
        self.restart_sets(BTreeMap::new(), level);
    }

    pub(super) fn restart_sets(&mut self, members: BTreeMap<Address, RunId>, level: u16) {
        let version = self.sync_set().version + 1;
        // The leader adjusts the quorum with its next sync set; it knows which replicas are alive.
        let quorum = if level >= IDENTITY_LEVEL { self.sync_set().quorum } else { self.wanted_quorum() };
        self.sets = vec![SyncSet { version, quorum, members }];
    }

    /// Whether the address is a member of a sync set that still counts for promotions.
    pub(crate) fn in_open_set(&self, address: &Address) -> bool {
        self.sets.iter().any(|set| set.members.contains_key(address))
    }

    /// Whether the process is a member of a sync set that still counts for promotions, under whichever address.
    pub(crate) fn counts_process(&self, run_id: &RunId) -> bool {
        self.sets.iter().any(|set| set.members.values().any(|member| member == run_id))
    }

    pub fn knows(&self, instance: &Address) -> bool {
        self.master == *instance || self.replicas.contains(instance)
    }

    /// The master first.
    pub fn instances(&self) -> impl Iterator<Item = &Address> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    pub fn sync_set(&self) -> &SyncSet {
        // `sets` is made with one and only ever loses older ones.
        &self.sets[self.sets.len() - 1]
    }

    /// The sync quorum as the operator set it, else by the number of registered replicas, alive or not. This is the
    /// rule of log version 5 for a set that starts anew; the leader counts live replicas only (`sync_set`).
    pub fn wanted_quorum(&self) -> usize {
        self.settings.policy.sync_quorum.unwrap_or(quorum_for(self.replicas.len()))
    }

    /// A failover that clients do not see the end of yet. From `Switched` on the new master is
    /// published and writable, and flags say so.
    pub fn failing_over(&self) -> bool {
        self.failover.as_ref().is_some_and(|f| f.phase != Phase::Switched)
    }

    /// Whether these frozen replicas meet every set of acknowledgements that may have satisfied a
    /// WAIT: of each set that the master may have counted, R - n + 1. Each is given with the
    /// process that answered, for one that restarted may have forgotten what it acknowledged.
    pub fn promotion_rule(&self, frozen: &BTreeMap<Address, RunId>) -> Rule {
        if self.sync_set().members.is_empty() {
            return Rule::NobodyInSync;
        }
        // One process may go by a host name and an IP address, and is frozen under only one of them.
        let is_frozen = |(address, run_id): &(&Address, &RunId)| {
            let same = |other: &Address| other == *address || !(other.is_ip() && address.is_ip());
            frozen.iter().any(|(other, frozen)| frozen == *run_id && same(other))
        };
        let mut worst = Rule::Met;
        let mut worst_gap = 0;
        for set in self.sets.iter().filter(|set| !set.members.is_empty()) {
            let needed = (set.members.len() + 1).saturating_sub(set.quorum).max(1);
            let have = set.members.iter().filter(is_frozen).count();
            if have < needed && needed - have > worst_gap {
                worst_gap = needed - have;
                let others = set.members.iter().filter(|member| !is_frozen(member));
                let (restarted, missing) =
                    others.map(|(a, _)| a.clone()).partition(|a| frozen.contains_key(a));
                worst = Rule::Short { frozen: have, needed, missing, restarted };
            }
        }
        worst
    }
}
