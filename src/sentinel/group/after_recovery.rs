//! After a recovery the ledger may lack failovers of the lost majority. The leader sends no commands in a
//! group before it has read every server that answers.
//!
//! Bundled servers show a missed failover by their epoch. Stock servers have none: there a promoted replica
//! is recognized by its replication IDs, and is adopted or left alone, never overwritten.

use super::Work;
use crate::model::Address;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::Duration;
use std::collections::BTreeMap;

/// A server that is waited for wakes the group only if its answer is new.
const RECHECK: Duration = Duration::from_millis(50);

impl Work<'_> {
    /// Whether the group has to wait, or something was proposed.
    pub(crate) fn catch_up_after_recovery(&mut self) -> bool {
        if !self.group.predates_recovery() {
            return false;
        }
        if self.group.instances().any(|address| self.is_unread(address)) {
            self.next_check = self.next_check.min(self.now + RECHECK);
            return true;
        }
        let group = self.group.name.clone();
        let decisions = match (&self.group.failover, self.missed_master()) {
            (Some(failover), Some(master)) if failover.phase == Phase::Begun => self.adopt(failover, &master),
            (Some(_), _) => Vec::new(),
            (None, Some(_)) => {
                let (after, cause) = (self.group.last_epoch, Cause::WrongRole);
                let begin =
                    Decision::Begin { group: group.clone(), after, cause, target: None, timeout_ms: 0 };
                vec![begin, Decision::Uncounted { group }]
            }
            (None, None) => match self.unknown_upstream() {
                Some(address) => vec![Decision::AddReplica { group, address }],
                None => self.renew_epoch().into_iter().collect(),
            },
        };
        let proposed = !decisions.is_empty();
        self.decisions.extend(decisions);
        proposed
    }

    /// The lost majority may have changed the sync set, so meeting the promotion rule proves nothing about WAIT.
    pub(crate) fn risk_of_stale_sync_set(&self) -> Option<String> {
        self.group
            .has_recovered_sync_set()
            .then(|| "the sync set is from before the recovery and may be out of date".to_owned())
    }

    /// A stock replica that restarted from an append-only file has no replication ID of the group, and a sentinel that
    /// restarted with it does not remember its keys. On the one surviving machine it is still the only copy, so a forced
    /// failover may promote it unless something ties it to another group.
    pub(crate) fn may_be_last_copy(&self, address: &Address) -> bool {
        self.group.has_recovered_sync_set()
            && self.registry.get(address).is_some_and(|server| server.ownership.is_ours())
    }

    fn info_of(&self, address: &Address) -> Option<&InstanceInfo> {
        self.registry.get(address).and_then(Instance::current)
    }

    /// Whether the server has not answered INFO yet and is not known to be down.
    fn is_unread(&self, address: &Address) -> bool {
        self.registry.get(address).is_some_and(|server| {
            server.facts.is_none()
                && !sdown::suspect(server, self.group, self.now)
                && self.now.since(server.role_since) < self.group.settings.down_after()
        })
    }

    /// Starts a new epoch if the master matches the ledger. That also starts a new sync set, without the lost
    /// servers.
    fn renew_epoch(&self) -> Option<Decision> {
        let epochs = self.group.instances().filter_map(|address| self.info_of(address)?.bundled.as_ref());
        let above = self.group.last_epoch;
        let current = epochs.map(|bundled| bundled.epoch).all(|epoch| epoch <= above);
        let renewal = Decision::EpochFloor { group: self.group.name.clone(), above, displaced: false };
        (current && self.master_matches_ledger()).then_some(renewal)
    }

    /// A stock replica that became master and is to be the group's master. While the ledger's master still serves, the
    /// other replicas decide between the two.
    fn missed_master(&self) -> Option<Address> {
        let followers = |master: &Address| {
            let all = self.group.instances().filter_map(|address| self.info_of(address));
            all.filter(|facts| facts.link_up && facts.follows(master)).count()
        };
        let promoted = self.group.replicas.iter().filter_map(|address| {
            let facts = self.info_of(address).filter(|facts| self.was_promoted(facts))?;
            let ours = self.registry.get(address)?.ownership.is_ours();
            ours.then(|| (followers(address), facts.offset, address))
        });
        let (followed_by, _, address) = promoted.max()?;
        (!self.master_matches_ledger() || followed_by > followers(&self.group.master))
            .then(|| address.clone())
    }

    /// A stock master under a replication ID that the ledger never saw, which continues the group's data.
    fn was_promoted(&self, facts: &InstanceInfo) -> bool {
        let (Some(run_id), Some(history), Some(previous)) = (&facts.run_id, &facts.history, &facts.history2)
        else {
            return false;
        };
        // A restart from a snapshot also begins a new replication ID, but without any writes under it.
        let continues = self.group.history.as_ref() == Some(previous) && !facts.untouched;
        facts.bundled.is_none()
            && facts.is_master()
            && !facts.loading
            && Some(run_id) != self.group.run_id.as_ref()
            && !self.group.has_had(history)
            && (continues || self.group.counts_process(run_id))
    }

    /// A stock master that the lost majority may have promoted, and that has taken writes. `rogue` leaves it alone,
    /// also when it only answers again after another master was chosen.
    pub(crate) fn holds_missed_writes(&self, facts: &InstanceInfo) -> bool {
        let known = self.group.recovered.as_ref().and_then(|recovered| recovered.history.as_ref());
        known.is_some()
            && facts.bundled.is_none()
            && facts.history2.as_ref() == known
            && facts.history.as_ref().is_some_and(|history| !self.group.has_had(history))
            && facts.offset > facts.offset2
            && !facts.untouched
    }

    /// A stock replica of ours streams newer data from a server that joined the group after the survivor's log ends.
    fn unknown_upstream(&self) -> Option<Address> {
        let all = self.group.instances().filter_map(|address| self.info_of(address));
        all.filter(|facts| facts.bundled.is_none() && facts.link_up)
            .filter(|facts| facts.history2.is_some() && facts.history2 == self.group.history)
            .filter_map(|facts| facts.master.clone())
            .find(|master| self.registry.get(master).is_none() && *master != Request::frozen_master())
    }

    /// Commits the promotion without freezing any server, because the new master is already serving clients.
    fn adopt(&self, failover: &Failover, address: &Address) -> Vec<Decision> {
        let Some(facts) = self.info_of(address) else { return Vec::new() };
        let (Some(run_id), Some(history)) = (facts.run_id.clone(), facts.history.clone()) else {
            return Vec::new();
        };
        let fork = facts.history2.as_ref().and_then(|previous| self.group.share(previous, facts.offset2));
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        let promote = Decision::Promote {
            group: group.clone(),
            epoch,
            successor: address.clone(),
            run_id: run_id.clone(),
            offset: fork.unwrap_or(0),
            equals: BTreeMap::new(),
            offsets: vec![(address.clone(), facts.offset)],
            risk: Some(format!(
                "{address} was promoted before the recovery; what that failover lost is not known"
            )),
            branch: None,
            apart: fork.is_none(),
        };
        vec![promote, Decision::Switch { group, epoch, run_id, history, bundled: false }]
    }
}
