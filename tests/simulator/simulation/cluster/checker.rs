//! Checks the invariants of cluster mode against the newest slot map that any sentinel has applied.
//!
//! | id | invariant | where |
//! |---|---|---|
//! | I20 | maps are valid, versions only grow, and only a listed attempt changes an owner | `map_applied` |
//! | I21 | only the owner of a slot executes commands for it | `wrote`, `read` |
//! | I22 | the owner has every confirmed write exactly once | `read`, `final_keys` |
//! | I23 | no key remains on another shard | `final_keys` |
//! | I24 | every move is committed unless an operator cancels it | `World::cluster_blocker`, `event` |
//! | I25 | shards without a fault see no error | `client_error` |
//!
//! I21 is stricter than "no two shards at a time": the source stops before the commit and the target starts
//! after it, so a command on either side of the commit identifies the one shard that may execute it.
//!
//! Only an injected fault or an operator's command opens an [`Exemption`] from I22. `+data-loss-risk` can narrow one, but
//! excuses no loss by itself.

use super::{ClusterPlan, Counts, Key, Keys, group_name, group_named};
use crate::simulation::check::Verdict;
use crate::simulation::schedule::Plan;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Address;
use vedette::base::model::cluster::{ClusterMap, Shard, SlotSet};
use vedette::base::model::event::{Event, EventKind};

/// The slots of each shard that has any.
type Layout = BTreeMap<String, SlotSet>;

/// The exceptions of P2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exemption {
    ForcedFailover,
    /// The failover followed the removal of a replica, whose copy no longer counts.
    RemovedReplica,
    /// `available` mode continued after a fault.
    Available,
    /// Faults destroyed the data of more servers of the group than the sync quorum.
    TooManyLosses,
}

pub const EXEMPTIONS: [Exemption; 4] =
    [Exemption::ForcedFailover, Exemption::RemovedReplica, Exemption::Available, Exemption::TooManyLosses];

#[derive(Default)]
struct KeyState {
    owner: usize,
    confirmed: BTreeSet<u64>,
    /// An exception of P2 covers the values up to this one.
    unprotected_up_to: u64,
    was_in_attempt: bool,
}

impl KeyState {
    fn protected(&self) -> impl Iterator<Item = &u64> {
        self.confirmed.range(self.unprotected_up_to + 1..)
    }
}

pub struct ClusterChecker {
    plan: ClusterPlan,
    map: Option<ClusterMap>,
    layouts: Vec<Layout>,
    /// Those that a lost fleet committed. A recovered sentinel that missed them adopts one from the servers.
    lost_layouts: Vec<Layout>,
    /// The log index of `map`.
    applied: u64,
    keys: Vec<KeyState>,
    /// Groups that have accepted data loss and may still have a second master, with the keys they have owned
    /// since.
    at_risk: BTreeMap<usize, (Exemption, BTreeSet<Key>)>,
    /// The servers whose data a fault has destroyed or damaged.
    lost_copies: BTreeSet<usize>,
    faulty_groups: BTreeSet<usize>,
    has_any_fault: bool,
    /// Shards that an operator has given up. Their slots change owner without a move.
    pub abandoned: BTreeSet<String>,
    pub counts: Counts,
}

impl ClusterChecker {
    pub fn new(plan: &ClusterPlan) -> Self {
        ClusterChecker {
            plan: plan.clone(),
            map: None,
            layouts: Vec::new(),
            lost_layouts: Vec::new(),
            applied: 0,
            keys: (0..plan.keys).map(|_| KeyState::default()).collect(),
            at_risk: BTreeMap::new(),
            lost_copies: BTreeSet::new(),
            faulty_groups: BTreeSet::new(),
            has_any_fault: false,
            abandoned: BTreeSet::new(),
            counts: Counts::default(),
        }
    }

    /// Log indexes and map versions start again.
    pub fn replace_fleet(&mut self) {
        let new = ClusterChecker::new(&self.plan);
        let old = std::mem::replace(self, new);
        (self.counts, self.lost_layouts) = (old.counts, [old.lost_layouts, old.layouts].concat());
    }

    pub fn map(&self) -> Option<&ClusterMap> {
        self.map.as_ref()
    }

    pub fn shard(&self, group: usize) -> Option<&Shard> {
        self.map.as_ref()?.shard(&group_name(group))
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn owner(&self, key: Key) -> usize {
        self.keys[key].owner
    }

    pub fn is_moving(&self, key: Key) -> bool {
        let slot = self.plan.slot_of(key);
        self.map.iter().flat_map(|map| &map.moves).any(|attempt| attempt.slots.contains(slot))
    }

    /// I20. `applied` must exceed every earlier index. Sentinels that are behind are covered by I12.
    pub fn map_applied(&mut self, applied: u64, map: Option<&ClusterMap>) -> Verdict {
        self.applied = applied;
        if map == self.map.as_ref() {
            return Ok(());
        }
        let map = map.ok_or_else(|| violation!(I20, "the cluster has disappeared from the ledger"))?;
        let old = self.map.replace(map.clone());
        let mut is_adopted = false;
        if old.as_ref().is_none_or(|old| old.version.layout != map.version.layout) {
            let owners = map.shards.iter().filter(|shard| !shard.slots.is_empty());
            let layout = Layout::from_iter(owners.map(|shard| (shard.name.clone(), shard.slots.clone())));
            is_adopted = self.lost_layouts.contains(&layout);
            self.layouts.push(layout);
            for shard in &map.shards {
                for key in self.plan.keys_in(&shard.slots) {
                    self.keys[key].owner = group_named(&shard.name).expect("shards are simulated groups");
                }
            }
        }
        for attempt in &map.moves {
            for key in self.plan.keys_in(&attempt.slots) {
                self.keys[key].was_in_attempt = true;
            }
        }
        map.validate()
            .map_err(|reason| violation!(I20, "the map at index {applied} is invalid: {reason}"))?;
        old.map_or(Ok(()), |old| check_successor(&old, map, &self.abandoned, is_adopted))
    }

    pub fn event(&mut self, event: &Event) -> Verdict {
        match event.kind {
            EventKind::MoveCommitted => self.counts.moves_committed += 1,
            EventKind::MoveAborted => self.counts.attempts_aborted += 1,
            EventKind::ShardAdded => self.counts.shards_added += 1,
            EventKind::MoveFailed => return Err(violation!(I24, "a move was given up: {}", event.payload)),
            _ => {}
        }
        Ok(())
    }

    pub fn record_lost_copy(&mut self, node: usize) {
        self.lost_copies.insert(node);
    }

    /// Why the faults so far may cost this group a confirmed write, if they may.
    pub fn exemption_by_faults(&self, plan: &Plan, group: usize) -> Option<Exemption> {
        let lost_copies = self.lost_copies.range(self.plan.nodes_of(group)).count();
        if lost_copies > plan.sync_quorum() {
            Some(Exemption::TooManyLosses)
        } else {
            (!plan.safe && self.has_any_fault).then_some(Exemption::Available)
        }
    }

    /// An exception of P2 applies to this group until `end_risk`. `newest_value` is the last one issued.
    pub fn extend_risk(&mut self, group: usize, reason: Exemption, newest_value: u64) {
        let (reason, affected) = self.at_risk.entry(group).or_insert((reason, BTreeSet::new()));
        affected.extend((0..self.keys.len()).filter(|key| self.keys[*key].owner == group));
        for key in affected.iter() {
            self.counts.exempt_writes[*reason as usize] += self.keys[*key].protected().count() as u64;
            self.keys[*key].unprotected_up_to = newest_value;
        }
    }

    pub fn end_risk(&mut self, group: usize) {
        self.at_risk.remove(&group);
    }

    pub fn groups_at_risk(&self) -> Vec<(usize, Exemption)> {
        self.at_risk.iter().map(|(group, (reason, _))| (*group, *reason)).collect()
    }

    pub fn confirmed(&mut self, key: Key, value: u64) {
        self.counts.confirmed_writes += 1;
        self.keys[key].confirmed.insert(value);
    }

    fn is_master(&self, group: usize, server: &Address) -> bool {
        self.shard(group).is_some_and(|shard| shard.master.address == *server)
    }

    fn check_owner(&self, group: usize, server: &Address, key: Key, command: &str) -> Verdict {
        let owner = self.keys[key].owner;
        if owner == group {
            return Ok(());
        }
        let (group, owner) = (group_name(group), group_name(owner));
        Err(violation!(
            I21,
            "{server} of {group} executed a {command} of key {key}, which belongs to {owner}"
        ))
    }

    /// I21. After a forced failover, the old master can keep its lease.
    pub fn wrote(&self, group: usize, server: &Address, key: Key) -> Verdict {
        if self.at_risk.contains_key(&group) && !self.is_master(group, server) {
            return Ok(());
        }
        self.check_owner(group, server, key, "write")
    }

    /// I21 and I22. Reads need no lease, so P3 exempts a master that has been replaced.
    pub fn read(&self, group: usize, server: &Address, key: Key, values: &[u64]) -> Verdict {
        if !self.is_master(group, server) {
            return Ok(());
        }
        self.check_owner(group, server, key, "read")?;
        self.check_values(server, key, values)
    }

    fn check_values(&self, server: &Address, key: Key, values: &[u64]) -> Verdict {
        let mut seen = BTreeSet::new();
        if let Some(value) = values.iter().find(|value| !seen.insert(**value)) {
            return Err(violation!(I22, "{server} has write {value} of key {key} twice"));
        }
        match self.keys[key].protected().find(|value| !seen.contains(value)) {
            Some(value) => Err(violation!(I22, "{server} lacks the confirmed write {value} of key {key}")),
            None => Ok(()),
        }
    }

    /// I22 and I23, for a server of a cluster that has converged.
    pub fn final_keys(&mut self, group: usize, server: &Address, keys: &Keys) -> Verdict {
        if let Some(key) = keys.keys().find(|key| self.keys[**key].owner != group) {
            let owner = group_name(self.keys[*key].owner);
            return Err(violation!(I23, "{server} still has key {key}, which belongs to {owner}"));
        }
        // A replica may not have received the newest writes yet.
        if self.is_master(group, server) {
            for (key, state) in self.keys.iter().enumerate().filter(|(_, state)| state.owner == group) {
                self.check_values(server, key, keys.get(&key).map_or(&[], Vec::as_slice))?;
                self.counts.verified_writes += state.protected().count() as u64;
            }
        }
        Ok(())
    }

    /// Records a fault that affects these groups, or only sentinels if there are none.
    pub fn fault_injected(&mut self, groups: impl IntoIterator<Item = usize>) {
        self.has_any_fault = true;
        self.faulty_groups.extend(groups);
    }

    /// I25. A key that has been in a move also depends on the other shard and on the sentinels.
    pub fn client_error(&mut self, group: usize, server: &Address, key: Key, error: &str) -> Verdict {
        self.counts.client_errors += 1;
        let state = &self.keys[key];
        let has_fault = |group: usize| self.faulty_groups.contains(&group);
        if has_fault(group) || has_fault(state.owner) || (state.was_in_attempt && self.has_any_fault) {
            return Ok(());
        }
        Err(violation!(I25, "{server} has had no fault and failed a request for key {key}: {error}"))
    }
}

fn check_successor(
    old: &ClusterMap,
    new: &ClusterMap,
    abandoned: &BTreeSet<String>,
    is_adopted: bool,
) -> Verdict {
    let (before, after) = (old.version, new.version);
    if old.id != new.id || after.revision <= before.revision || after.layout < before.layout {
        return Err(violation!(I20, "the map changed, and its version went from {before:?} to {after:?}"));
    }
    for (index, shard) in new.shards.iter().enumerate() {
        // The index is only a shortcut, which matters with hundreds of shards.
        let earlier = old.shards.get(index).filter(|earlier| earlier.name == shard.name);
        let earlier = earlier.or_else(|| old.shard(&shard.name));
        if earlier.is_some_and(|earlier| shard.epoch < earlier.epoch) {
            return Err(violation!(I20, "the epoch of {} has decreased", shard.name));
        }
        let gained = match earlier {
            Some(earlier) if earlier.slots == shard.slots => continue,
            Some(earlier) => shard.slots.difference(&earlier.slots),
            None => shard.slots.clone(),
        };
        let given_up = abandoned.iter().filter_map(|name| old.shard(name));
        let gained = given_up.fold(gained, |slots, shard| slots.difference(&shard.slots));
        let is_listed =
            old.moves.iter().any(|attempt| attempt.target == shard.name && attempt.slots == gained);
        if !gained.is_empty() && !is_adopted && (!is_listed || after.layout == before.layout) {
            return Err(violation!(
                I20,
                "{} got slots {gained} without an attempt or a new layout",
                shard.name
            ));
        }
    }
    Ok(())
}
