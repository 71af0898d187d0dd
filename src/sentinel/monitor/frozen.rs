//! A server's replication state at one point in time, and how much of the group's data it holds.

use super::durability::DurabilityLimit;
use super::info::{BundledRole, InstanceInfo, LoadedFiles};
use crate::base::model::{Offset, ReplId, RunId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use std::cmp::Reverse;

/// A replica's replication state after it was frozen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FrozenReplica {
    pub run_id: RunId,
    pub history: Option<ReplId>,
    pub offset: Offset,
    pub history2: Option<ReplId>,
    pub offset2: Offset,
    /// It completed a sync of the data it holds.
    pub synced: bool,
    pub priority: i64,
    pub keys: u64,
    /// Its last RDB or AOF write failed, so as master it would refuse writes.
    pub cannot_persist: bool,
    /// When it was observed to be frozen.
    pub at: Instant,
    /// The latest time at which it may have heard from its master.
    pub heard_at: Option<Instant>,
    /// The node uuid of a bundled server.
    pub node: Option<String>,
    /// It may have accepted writes as a master that no fleet promoted, or replicated writes from such a
    /// master.
    pub may_branch: bool,
    /// It stopped at a command that it could not apply, perhaps in the middle of it.
    pub apply_failed: bool,
    /// It loaded nothing at startup and never synced, so its keys were all written since.
    pub began_empty: bool,
    /// Its files store no replication ID.
    pub(crate) forgets_history: bool,
    /// It is empty because its files are damaged. What they hold is unknown.
    pub(crate) has_damaged_files: bool,
    pub(crate) files: LoadedFiles,
    /// Its state file says that it was a master or a replica before its restart.
    pub(crate) had_role: bool,
    /// Its replication ID continues data that it had before, so it did not come with a full sync.
    pub(crate) continues_own_data: bool,
    pub(crate) cluster_mode: bool,
    pub(crate) is_too_old: bool,
    pub(crate) durability_limit: Option<DurabilityLimit>,
}

impl FrozenReplica {
    /// Builds the state from the reply to FENCE: node, replid, offset, replid2, second-offset, silence-ms,
    /// synced.
    pub(crate) fn from_fence(reply: &Reply, facts: &InstanceInfo, answered_at: Instant) -> Option<Self> {
        let [_, history, offset, history2, second, silence, synced] = reply.as_array()? else { return None };
        let number = |reply: &Reply| reply.as_integer().and_then(|n| u64::try_from(n).ok());
        let silence = number(silence).map(Duration::from_millis);
        let (history, shown) = (replid(history), replid(history2));
        // INFO may have a more accurate fork point (`complete_lineage`).
        let (history2, offset2) = match history == facts.history && facts.history2.is_some() {
            true => (facts.history2.clone(), facts.offset2),
            false => (shown, number(second).unwrap_or(0).saturating_sub(1)),
        };
        Some(FrozenReplica {
            run_id: facts.run_id.clone()?,
            history,
            offset: number(offset)?,
            history2,
            offset2,
            node: facts.node().map(str::to_owned),
            may_branch: !facts.untouched,
            apply_failed: facts.apply_error().is_some(),
            began_empty: facts.began_empty.is_some(),
            forgets_history: facts.forgets_history,
            files: loaded_files(facts),
            had_role: had_role(facts),
            continues_own_data: facts.continues_own_data,
            has_damaged_files: false,
            cluster_mode: facts.cluster().is_some(),
            is_too_old: facts.is_too_old(),
            durability_limit: facts.durability_limit(),
            synced: synced.as_integer() == Some(1),
            priority: facts.priority,
            keys: facts.keys,
            cannot_persist: facts.cannot_persist,
            at: answered_at,
            heard_at: silence.map(|silence| answered_at.earlier_by(silence)),
        })
    }

    /// From the INFO of a frozen stock replica, or of any replica as a preview of its frozen state.
    pub(crate) fn from_facts(facts: &InstanceInfo) -> Option<Self> {
        Self::including_damaged(facts).filter(|copy| !copy.has_damaged_files)
    }

    /// Like `from_facts`, but a replica with damaged files appears as an empty one.
    pub(crate) fn including_damaged(facts: &InstanceInfo) -> Option<Self> {
        Some(FrozenReplica {
            run_id: facts.run_id.clone()?,
            history: facts.history.clone(),
            offset: facts.offset,
            history2: facts.history2.clone(),
            offset2: facts.offset2,
            synced: facts.completed_sync() && !facts.syncing && !facts.loading,
            priority: facts.priority,
            keys: facts.keys,
            cannot_persist: facts.cannot_persist,
            at: facts.asked_at,
            cluster_mode: facts.cluster().is_some(),
            is_too_old: facts.is_too_old(),
            durability_limit: facts.durability_limit(),
            heard_at: None,
            node: facts.node().map(str::to_owned),
            may_branch: !facts.untouched,
            apply_failed: facts.apply_error().is_some(),
            began_empty: facts.began_empty.is_some(),
            forgets_history: facts.forgets_history,
            files: loaded_files(facts),
            had_role: had_role(facts),
            continues_own_data: facts.continues_own_data,
            has_damaged_files: facts.has_damaged_files(),
        })
    }

    /// The offset up to which it holds the group's committed replication history. `None` if it has an
    /// unrelated replication ID or never completed a sync.
    pub(crate) fn holds(&self, group: &Group) -> Option<Offset> {
        if !self.synced {
            return None;
        }
        let own = group.share(self.history.as_ref()?, self.offset);
        own.or_else(|| group.share(self.history2.as_ref()?, self.offset.min(self.offset2)))
    }

    /// Orders the copies of replicas that still await their full sync from a stock master that restarted with an unrelated
    /// replication ID. A greater key is newer. `None` for any other copy, and once the former sync sets have ended.
    pub(crate) fn recency_before_restart(&self, group: &Group) -> Option<(Reverse<usize>, Offset)> {
        if group.bundled || group.former_sets.is_none() || self.keys == 0 || self.holds(group).is_some() {
            return None;
        }
        let age = |history: &Option<ReplId>| {
            group.ancestors.iter().position(|old| old.apart && history.as_ref() == Some(&old.history))
        };
        let own = age(&self.history).map(|age| (Reverse(age), self.offset));
        own.or_else(|| Some((Reverse(age(&self.history2)?), self.offset.min(self.offset2))))
    }

    /// Bytes that it holds under a replication ID that continues the committed one and was started
    /// externally, with FAILOVER or REPLICAOF NO ONE. A supervised bundled server accepts neither command.
    pub(crate) fn beyond(&self, group: &Group) -> Offset {
        let unknown = self.history.as_ref().is_some_and(|history| !group.has_had(history));
        let continues = unknown && self.history2.is_some() && self.history2 == group.history;
        match continues && self.may_branch && self.synced && !group.bundled {
            true => self.offset.saturating_sub(self.offset2),
            false => 0,
        }
    }

    /// What prevents it from providing the group's durability.
    pub(crate) fn lacks_durability(&self, group: &Group) -> Option<DurabilityLimit> {
        self.durability_limit.filter(|limit| limit.prevents(group.required_durability()))
    }

    /// It has keys that came from the group's master, whatever replication ID it shows now.
    pub(crate) fn has_our_keys(&self, group: &Group) -> bool {
        self.keys > 0 && (self.apply_failed || group.counts_process(&self.run_id))
    }

    /// Whether it has more of the stream from which `restarted` loaded its data. The ledger need not know that stream.
    pub(crate) fn is_ahead_of_loaded(&self, restarted: &FrozenReplica) -> bool {
        self.synced
            && self.history.is_some()
            && self.history == restarted.history2
            && self.offset > restarted.offset2
    }

    /// A sort key that orders servers by how recent their data is. A greater key is newer.
    pub(crate) fn recency(&self, group: &Group) -> Option<(Offset, Offset)> {
        Some((self.holds(group)?, self.beyond(group)))
    }
}

fn had_role(facts: &InstanceInfo) -> bool {
    facts
        .bundled
        .as_ref()
        .is_some_and(|bundled| matches!(bundled.last_role, Some(BundledRole::Master | BundledRole::Replica)))
}

fn loaded_files(facts: &InstanceInfo) -> LoadedFiles {
    facts.bundled.as_ref().and_then(|bundled| bundled.files.as_deref()).cloned().unwrap_or_default()
}

fn replid(reply: &Reply) -> Option<ReplId> {
    reply.as_str().filter(|id| id.bytes().any(|b| b != b'0')).and_then(ReplId::parse)
}

#[cfg(test)]
impl FrozenReplica {
    /// A synced replica with one key.
    pub(crate) fn for_test(run_id: &str, history: &str, offset: Offset) -> Self {
        let text = format!("run_id:{run_id}\r\nrole:slave\r\nmaster_replid:{history}\r\n");
        let copy = Self::from_facts(&InstanceInfo::read(&text, Instant::ZERO, 1).unwrap()).unwrap();
        FrozenReplica {
            offset,
            synced: true,
            keys: 1,
            may_branch: false,
            is_too_old: false,
            durability_limit: None,
            ..copy
        }
    }
}
