//! Removes replicas that are permanently gone, as SENTINEL RESET would: those that were down and listed by no
//! master for the group's `forget-replicas-after`.
//!
//! A replica is never removed during a failover, while it counts for WAIT, while a master lists it, while it
//! is in maintenance, or before this process has observed its absence itself. The start of the absence is
//! committed (`ledger::Group::gone_since`), so it survives a leader change.

use crate::model::Address;
use crate::model::event::EventKind;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::Duration;
use std::collections::BTreeMap;

/// Redis lists a silent replica for another minute, a bundled master for less. A replica that is still listed
/// this soon after going down is not worth a log entry.
const STILL_LISTED_GRACE_MS: u64 = 30_000;
/// An older replica list proves nothing.
const LIST_AGE_MAX: Duration = Duration::from_secs(30);
/// How long the leader itself must have seen the replica silent. The committed time is wall-clock time, and a
/// leader whose clock is ahead must not act on it at once.
const SILENCE_MIN: Duration = Duration::from_secs(30);
/// A replaced address is watched for this long, in case its server was only slow to return.
const REPLACED_KEPT_FOR: Duration = Duration::from_secs(600);

impl Work<'_> {
    /// Whether this replica's node id now answers at another address of the group, so its directory has
    /// moved.
    pub(crate) fn has_moved(&self, replica: &Address) -> bool {
        let Some(left) = self.registry.get(replica).filter(|left| left.current().is_none()) else {
            return false;
        };
        let committed = self.group.servers.get(replica).and_then(|record| record.node.as_deref());
        let seen = left.facts.as_ref().filter(|_| left.ownership.is_ours()).and_then(InstanceInfo::node);
        let Some(node) = committed.or(seen).filter(|_| !left.up() || !left.ownership.is_ours()) else {
            return false;
        };
        // A server that was up before this replica went silent runs on a copy of the directory, so it is not
        // the same node.
        let here = |other: &Address| {
            let other = self.registry.get(other).filter(|other| other.link_since >= left.valid_at);
            other.and_then(Instance::current).and_then(InstanceInfo::node) == Some(node)
        };
        self.group.instances().any(|other| other != replica && here(other))
    }

    /// A host name from the file may lead to the group's servers when no address does any more.
    fn is_kept_permanently(&self, replica: &Address) -> bool {
        !replica.is_ip() && self.runtime.configured.contains(replica)
    }

    /// Why this address no longer belongs to the group, if so.
    fn obsolete(&self, replica: &Address) -> Option<&'static str> {
        let instance = self.registry.get(replica)?;
        if self.group.in_open_set(replica) || self.is_kept_permanently(replica) {
            return None;
        }
        if instance.ownership.is_alias() {
            let recorded =
                self.group.servers.values().any(|record| record.listed_as.as_ref() == Some(replica));
            return (replica.is_ip() && (recorded || self.is_unlisted(replica)))
                .then_some("it is known by another name");
        }
        if self.has_moved(replica) {
            return Some("it has another address now");
        }
        let covered = self.group.absence(replica).is_some_and(|absence| absence.covered);
        if !covered || !self.group.down.contains(replica) || self.in_maintenance(replica) {
            return None;
        }
        let reason = match instance.ownership.foreign() {
            Some(_) if self.group.foreign.contains(replica) => {
                "a server of another installation has the address now"
            }
            None if self.group.is_replaced(replica)
                && self.group.settings.policy.forget_replicas_after_ms > 0
                && instance.silence(self.now) >= REPLACED_KEPT_FOR =>
            {
                "it was replaced"
            }
            _ => return None,
        };
        self.is_unlisted(replica).then_some(reason)
    }

    /// The master's list would not bring it back. Another group of this fleet may list it, and is waiting for the address.
    fn is_unlisted(&self, replica: &Address) -> bool {
        self.list_is_fresh()
            && !self.master().and_then(Instance::current).is_some_and(|facts| facts.lists(replica))
    }

    fn remove_obsolete_replicas(&mut self) {
        let mut by_reason: BTreeMap<&str, Vec<Address>> = BTreeMap::new();
        // An address at which an old master may still serve is kept until that server has been told of the
        // new master.
        for replica in self.group.replicas.iter().filter(|replica| !self.group.unheard.contains(*replica)) {
            if let Some(reason) = self.obsolete(replica) {
                by_reason.entry(reason).or_default().push(replica.clone());
            }
        }
        for (reason, replicas) in by_reason {
            for replica in replicas.iter().filter(|replica| self.group.foreign.contains(*replica)) {
                self.propose_event(replica, EventKind::ForeignDataEnd, "");
            }
            let (group, reason) = (self.group.name.clone(), reason.to_owned());
            self.decisions.push(Decision::Dismiss { group, replicas, reason });
        }
    }

    pub(crate) fn forget_absent_replicas(&mut self) {
        if self.group.failover.is_none() {
            self.remove_obsolete_replicas();
        }
        if self.group.failover.is_some() || self.group.down.is_empty() || !self.list_is_fresh() {
            return;
        }
        let after_ms = self.group.settings.policy.forget_replicas_after_ms;
        let mut decisions = Vec::new();
        for replica in self
            .group
            .down
            .iter()
            .filter(|at| self.group.replicas.contains(*at) && !self.is_kept_permanently(at))
        {
            let group = self.group.name.clone();
            let listed = self.master().and_then(Instance::current).is_some_and(|facts| lists(facts, replica));
            match (self.group.gone_since.get(replica), listed || self.in_maintenance(replica)) {
                (Some(since_ms), true) if self.wall_ms.saturating_sub(*since_ms) > STILL_LISTED_GRACE_MS => {
                    decisions.push(Decision::Gone { group, replica: replica.clone(), gone: false });
                }
                (None, false) if !self.is_listed(replica) => {
                    decisions.push(Decision::Gone { group, replica: replica.clone(), gone: true });
                }
                (Some(since_ms), false)
                    if self.group.may_forget(replica, *since_ms, self.wall_ms)
                        && self.silent_for(replica, after_ms)
                        && !self.is_listed(replica) =>
                {
                    let (replica, since_ms) = (replica.clone(), *since_ms);
                    decisions.push(Decision::Forget { group, replica, since_ms });
                }
                _ => {}
            }
        }
        self.decisions.extend(decisions);
    }

    /// Whether the committed master is healthy and listed its replicas recently.
    fn list_is_fresh(&self) -> bool {
        let well = self.master().is_some_and(|master| {
            let asked_at = master.current().map(|facts| facts.asked_at);
            !sdown::suspect(master, self.group, self.now)
                && asked_at.is_some_and(|at| self.now.since(at) < LIST_AGE_MAX)
        });
        well && self.master_matches_ledger()
    }

    /// Whether any monitored master lists the replica. Scans all instances, so callers test it last.
    fn is_listed(&self, replica: &Address) -> bool {
        let lists = |facts| lists(facts, replica);
        self.registry.iter().any(|(_, instance)| instance.current().is_some_and(lists))
    }

    fn silent_for(&self, replica: &Address, after_ms: u64) -> bool {
        let needed = Duration::from_millis(after_ms).min(SILENCE_MIN);
        self.registry.get(replica).map(|i: &Instance| i.silence(self.now)).is_some_and(|s| s >= needed)
    }
}

fn lists(facts: &InstanceInfo, replica: &Address) -> bool {
    facts.is_master() && facts.lists(replica)
}
