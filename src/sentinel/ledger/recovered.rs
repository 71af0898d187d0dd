//! The changes that `vedette recover` makes to the ledger, and the recovery state that the ledger keeps.
//!
//! The lost majority may have committed entries that the survivor never received. Every counter that servers
//! or webhook receivers have seen therefore jumps ahead: epochs, sync set versions and event ids. A group
//! keeps its old epoch until the leader has compared it with its servers (`catch_up_after_recovery`), because
//! a missed failover is detected by a server's higher epoch.

use super::decision::{AbortKind, Decision, Entry};
use super::events::{EventWriter, detail};
use super::{EVENTS_MAX, Group, Ledger, Member, MemberDecision, Voter};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch, NodeId, ReplId, recovery};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// More log entries or events than a fleet produces while one of its sentinels is down.
const JUMP: u64 = 10_000_000;
/// An address that stays unused for this long is no longer dialled.
const INVITE_FOR_MS: u64 = 30 * 86_400_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FleetRecovery {
    /// The number of times that the fleet was recovered.
    generation: u32,
    nonce: u32,
    /// Voters that were dropped and have no replacement yet.
    lost: BTreeSet<NodeId>,
    /// Where the replacements of lost voters are expected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    invitations: BTreeMap<NodeId, Invitation>,
    /// The number of sentinels before the recovery, until the fleet has as many again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_size: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Invitation {
    address: Address,
    /// Unix time in milliseconds.
    until_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecovery {
    /// Epochs below this one are from before the recovery.
    pub(crate) epoch_floor: Epoch,
    /// The master's replication ID as the survivor knew it.
    pub(crate) history: Option<ReplId>,
    /// The version of the sync set as the survivor knew it, after the jump.
    sync_set_version: u64,
    /// The operator's quorum, while a lower one is in force because the fleet is too small for it.
    quorum: Option<usize>,
}

/// The sentinel from whose log the fleet is recovered.
pub(crate) struct Survivor {
    pub id: NodeId,
    pub address: Address,
    pub voter: Voter,
}

impl Ledger {
    /// The cluster name in peer handshakes. It changes with every recovery, so sentinels with diverged logs
    /// cannot connect to each other.
    pub(crate) fn cluster_name(&self) -> String {
        match &self.recovery {
            Some(done) => recovery::cluster_name(&self.cluster_id, done.generation, done.nonce),
            None => self.cluster_id.clone(),
        }
    }

    /// Voters that a recovery dropped. A replacement with such an id becomes a voter automatically.
    pub(crate) fn lost_voters(&self) -> impl Iterator<Item = NodeId> {
        self.recovery.iter().flat_map(|recovery| &recovery.lost).copied()
    }

    fn size(&self) -> usize {
        self.membership.voters().count() + self.admissions.standby.len()
    }

    /// As many lost voters as the fleet still lacks. A replacement may have another id.
    pub(crate) fn unreplaced_sentinels(&self) -> Vec<NodeId> {
        let former_size = self.recovery.as_ref().and_then(|recovery| recovery.former_size).unwrap_or(0);
        self.lost_voters().take(former_size.saturating_sub(self.size())).collect()
    }

    pub(super) fn give_up_lost_voter(&mut self, id: NodeId) {
        if let Some(recovery) = self.recovery.as_mut().filter(|recovery| recovery.lost.contains(&id)) {
            recovery.former_size = recovery.former_size.map(|size| size.saturating_sub(1));
            self.membership.used.insert(id);
            self.zones.remove(&id);
        }
    }

    /// Whether this epoch is so far ahead that it comes from a recovery that this ledger lacks.
    pub(crate) fn is_from_later_recovery(&self, epoch: Epoch) -> bool {
        epoch.saturating_sub(self.epoch_base).saturating_sub(self.applied) > JUMP / 2
    }

    /// The addresses of lost voters at which a replacement may still start.
    pub(crate) fn invited_addresses(&self, now_ms: u64) -> impl Iterator<Item = &Address> {
        let members = &self.membership.members;
        let invitations = self.recovery.iter().flat_map(|recovery| recovery.invitations.values());
        invitations
            .filter(move |invitation| now_ms < invitation.until_ms)
            .map(|invitation| &invitation.address)
            .filter(move |address| members.values().all(|member| member.address != **address))
    }

    /// Makes the survivor the only member. The result is the state at `index`, the first index of the new fleet.
    pub(crate) fn recover(&mut self, survivor: Survivor, index: u64, at_ms: u64, nonce: u32) {
        let Survivor { id, address, voter } = survivor;
        self.raise_level_for_recovery();
        self.epoch_base = self.epoch_base.saturating_add(JUMP);
        self.last_event_id = self.last_event_id.saturating_add(JUMP);
        let first_new_id = self.last_event_id.saturating_add(1);
        self.leader = None;

        let size = self.size() + self.admissions.rejoining.len() + self.unreplaced_sentinels().len();
        // A sentinel that rejoins must not get a vote before it has reported its zone.
        let zones = self.zones.clone();
        let earlier = self.recovery.take();
        let generation = earlier.as_ref().map_or(1, |earlier| earlier.generation.saturating_add(1));
        let (mut lost, mut invitations) =
            earlier.map(|earlier| (earlier.lost, earlier.invitations)).unwrap_or_default();
        lost.extend(self.membership.voters());
        lost.extend(&self.admissions.rejoining);
        lost.extend(&self.admissions.standby);
        lost.remove(&id);
        let until_ms = at_ms.saturating_add(INVITE_FOR_MS);
        invitations.extend(lost.iter().filter_map(|voter| {
            let address = self.membership.address(*voter)?.clone();
            Some((*voter, Invitation { address, until_ms }))
        }));
        let dropped: Vec<NodeId> = self.membership.members.keys().copied().filter(|m| *m != id).collect();

        let removals = dropped.iter().map(|id| Decision::Member(MemberDecision::Gone { id: *id }));
        let decisions = self.groups.values().filter_map(close_failover).chain(removals).collect();
        self.apply(index, &Entry { at_ms, by: id, decisions });

        // The new cluster name keeps the old directories out, so replacements may use the ids again.
        self.membership.used.retain(|used| !dropped.contains(used));
        self.membership.used.insert(id);
        self.membership.job = None;
        self.admissions.remove(id);
        self.membership.members.insert(id, Member { address, learner: false });
        self.voters.clear();
        self.voters.insert(id, voter);
        self.zones = zones;
        self.recovery = Some(FleetRecovery { generation, nonce, lost, invitations, former_size: Some(size) });

        let epoch_floor = self.epoch_at(index);
        let (mut last_id, rules) = (self.last_event_id, self.apply_rules());
        let mut writer =
            EventWriter { at_ms, rules, leader: String::new(), last_id: &mut last_id, out: Vec::new() };
        for group in self.groups.values_mut() {
            group.recover(epoch_floor, &mut writer);
        }
        for cluster in self.clusters.values_mut() {
            cluster.recover(&mut writer);
        }
        // Emitted last, so that the events of many groups cannot evict it from the event history.
        let text = format!("{id} is the only sentinel now; decisions that it had not received are lost");
        detail(writer.fleet(EventKind::FleetRecovered, text), "sentinel", id);
        self.events.extend(writer.out);
        self.last_event_id = last_id;
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        // A webhook counts the ids between its cursor and the oldest event as dropped. The skipped ids were
        // never used, so the cursors skip them too.
        if self.events.front().is_some_and(|oldest| oldest.id >= first_new_id) {
            self.webhooks.values_mut().for_each(|cursor| *cursor = cursor.saturating_add(JUMP));
        }
    }

    /// Called after every change of membership: lowered quorums rise again as the fleet grows.
    pub(super) fn track_regrowth(&mut self, writer: &mut EventWriter<'_>) {
        let size = self.size();
        let Some(recovery) = &mut self.recovery else { return };
        recovery.former_size.take_if(|former| size >= *former);
        let voters: BTreeSet<NodeId> = self.membership.voters().collect();
        recovery.lost.retain(|id| !self.membership.used.contains(id));
        recovery.invitations.retain(|id, _| recovery.lost.contains(id));
        for group in self.groups.values_mut() {
            group.fit_quorum(voters.len(), writer);
        }
    }
}

/// An open failover is not continued: the lost majority may have promoted another server in its epoch.
fn close_failover(group: &Group) -> Option<Decision> {
    let failover = group.failover.as_ref()?;
    let (group, epoch) = (group.name.clone(), failover.epoch);
    Some(match failover.switched() {
        true => Decision::End { group, epoch, timeout: true },
        false => Decision::Abort {
            group,
            epoch,
            kind: AbortKind::ReplicaTimeout,
            reason: "interrupted by the loss of the sentinel majority".to_owned(),
            untouched: true,
        },
    })
}

impl Group {
    fn recover(&mut self, epoch_floor: Epoch, writer: &mut EventWriter<'_>) {
        // Servers that took part in an interrupted failover then show an epoch above the group's.
        self.last_epoch = self.epoch;
        self.refused = None;
        // The lost majority may have finished that failover.
        self.forced_retry = None;
        self.former_sets = None;
        // A bundled master ignores a sync set that is older than the one it has.
        for set in &mut self.sets {
            set.version = set.version.saturating_add(JUMP);
        }
        // The recovery has its own record of the sentinels that are missing.
        self.policy.tolerant_size = None;
        let lowered = self.recovered.take().and_then(|earlier| earlier.quorum);
        let quorum = Some(lowered.unwrap_or(self.settings.quorum));
        let (history, sync_set_version) = (self.history.clone(), self.sync_set().version);
        self.recovered = Some(GroupRecovery { epoch_floor, history, sync_set_version, quorum });
        self.fit_quorum(1, writer);
    }

    fn fit_quorum(&mut self, voters: usize, writer: &mut EventWriter<'_>) {
        let Some(recovered) = &mut self.recovered else { return };
        let Some(wanted) = recovered.quorum else { return };
        let quorum = wanted.min(voters.max(1));
        recovered.quorum = (quorum < wanted).then_some(wanted);
        if std::mem::replace(&mut self.settings.quorum, quorum) != quorum {
            writer.master(EventKind::Set, self, &self.master, &format!("quorum {quorum}"));
        }
    }

    /// The operator's quorum. A lower one may be in force after a recovery.
    pub(crate) fn configured_quorum(&self) -> usize {
        self.recovered.as_ref().and_then(|recovered| recovered.quorum).unwrap_or(self.settings.quorum)
    }

    /// A quorum that the operator sets after a recovery stays as it is.
    pub(super) fn keep_quorum(&mut self) {
        if let Some(recovered) = &mut self.recovered {
            recovered.quorum = None;
        }
    }

    /// Whether no master has been confirmed or promoted since the last recovery. Unlike the epoch check, this
    /// stays true after an aborted failover.
    pub(crate) fn has_recovered_sync_set(&self) -> bool {
        self.recovered.as_ref().is_some_and(|recovered| recovered.sync_set_version == self.sync_set().version)
    }

    /// The group has no epoch from after the last recovery yet, so the ledger may be behind its servers.
    pub(crate) fn predates_recovery(&self) -> bool {
        self.recovered.as_ref().is_some_and(|recovered| self.epoch < recovered.epoch_floor)
    }
}
