//! Maintains the sync set: the replicas that count for WAIT and for promotion. A replica is admitted once it
//! has caught up. It leaves after being unavailable for down-after, or sooner if it certainly will not count
//! again. An older version of the set stops counting only when enough members of the new one hold all writes
//! acknowledged under it (see `Group::promotion_rule`).
//!
//! The sync quorum follows the number of live replicas, because a stale address would otherwise make `WAIT 1`
//! meaningless.

use crate::model::{Address, Offset, RunId};
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::quorum_for;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Limit on unsettled sync set versions.
const OPEN_MAX: usize = 4;
/// After a member refuses a connection, the master is polled at this interval, for this long, to see whether
/// it lost the member too.
const CONFIRM_PACE: Duration = Duration::from_millis(50);
const CONFIRM_FOR: Duration = Duration::from_secs(1);

/// This leader's progress in settling the newest sync set version.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settling {
    version: u64,
    since: Option<Instant>,
    /// When the master adopted it.
    adopted_at: Option<Instant>,
    /// The master's offset after that.
    offset: Option<Offset>,
}

impl Work<'_> {
    pub(crate) fn update_sync_set(&mut self) {
        if self.group.confirm || !self.master_matches_ledger() {
            return;
        }
        if self.group.sets.len() > 1 {
            self.settle_sync_set();
        }
        if self.group.sets.len() >= OPEN_MAX && !self.is_stuck() {
            return;
        }
        let mut members = self.wanted_members();
        self.drop_absent_members(&mut members);
        let set = self.group.sync_set();
        let quorum = self.wanted_quorum(members.len());
        if members != set.members || quorum != set.quorum {
            self.decisions.push(Decision::SyncSet {
                group: self.group.name.clone(),
                epoch: self.group.epoch,
                version: set.version + 1,
                quorum,
                members,
            });
        }
    }

    /// Only members raise it. A live replica that is catching up keeps it from falling, so that it does not fall and rise
    /// again with every failover.
    fn wanted_quorum(&self, members: usize) -> usize {
        let alive = |replica: &&Address| {
            let answers = |i: &Instance| i.current().is_some() && !sdown::suspect(i, self.group, self.now);
            self.registry.get(replica).is_some_and(answers) && !self.is_foreign(replica)
        };
        let kept =
            quorum_for(self.group.replicas.iter().filter(alive).count()).min(self.group.sync_set().quorum);
        self.group.settings.policy.sync_quorum.unwrap_or(quorum_for(members).max(kept))
    }

    /// Removes unresponsive members early, since every promotion would have to wait for them. A member leaves
    /// before down-after if its process has ended, if another replica is admitted, or if it keeps the quorum
    /// high. The last members stay, because an empty set allows no promotion either.
    fn drop_absent_members(&mut self, members: &mut BTreeMap<Address, RunId>) {
        let suspect =
            |at: &&Address| self.registry.get(at).is_some_and(|i| sdown::suspect(i, self.group, self.now));
        let absent: Vec<Address> = members.keys().filter(suspect).cloned().collect();
        let present = members.len() - absent.len();
        if absent.is_empty() || present == 0 {
            return;
        }
        let admits = members.keys().any(|address| !self.group.sync_set().members.contains_key(address));
        let by_default = self.group.settings.policy.sync_quorum.is_none();
        let holds_quorum_up = by_default && quorum_for(present) < quorum_for(members.len());
        for address in absent {
            if admits || holds_quorum_up || self.has_ended(&address, &members[&address]) {
                members.remove(&address);
            }
        }
    }

    /// Its port refuses connections, and the master has lost it since.
    fn has_ended(&mut self, address: &Address, run_id: &RunId) -> bool {
        let Some(refused_at) = self.registry.get(address).and_then(|i| i.refused_since) else { return false };
        let Some(master) = self.master().and_then(Instance::current) else { return false };
        if master.asked_at >= refused_at && !master.lists(self.group.listed_address(address, run_id)) {
            return true;
        }
        if self.now.since(refused_at) < CONFIRM_FOR {
            let due = master.asked_at + CONFIRM_PACE;
            if due <= self.now {
                self.ensure_info_requested(&self.group.master);
            }
            self.next_check = self.next_check.min(self.now + CONFIRM_PACE);
        }
        false
    }

    /// Whether the newest version has been unsettled for down-after. Its members then left before it could
    /// settle, so a new version with the current replicas is needed.
    fn is_stuck(&mut self) -> bool {
        let Some(since) = self.runtime.settling.since else { return false };
        let until = since + self.group.settings.down_after();
        self.next_check = self.next_check.min(until.max(self.now + Duration::from_millis(100)));
        self.now >= until
    }

    fn wanted_members(&mut self) -> BTreeMap<Address, RunId> {
        let current = &self.group.sync_set().members;
        let down_after = self.group.settings.down_after();
        let fails = |replica: &Instance| replica.current().is_some_and(|facts| facts.apply_error().is_some());
        // When every member fails at the same command, they stay for down-after. They acknowledge nothing meanwhile, and
        // an empty set would refuse a failover right after their full sync.
        let all_fail = current.keys().all(|member| self.registry.get(member).is_some_and(fails));
        let mut wanted = BTreeMap::new();
        for address in &self.group.replicas {
            let Some(replica) = self.registry.get(address) else { continue };
            let cannot_apply = fails(replica);
            let leaves = cannot_apply && !(all_fail && current.contains_key(address));
            if replica.ownership.is_alias() || replica.ownership.foreign().is_some() || leaves {
                continue;
            }
            let member = current.get(address);
            let facts = replica.current();
            let run_id = facts.and_then(|facts| facts.run_id.clone());
            let following = facts.is_some_and(|facts| {
                facts.link_up
                    && !cannot_apply
                    && !facts.syncing
                    && !facts.loading
                    && facts.follows(&self.group.master)
                    && facts.history == self.group.history
                    && facts.bundled.as_ref().is_none_or(|b| b.synced && b.epoch >= self.group.epoch)
            });
            match member {
                Some(member) => {
                    if run_id.as_ref().is_some_and(|run_id| run_id != member) {
                        // Another process: it may have forgotten what it acknowledged.
                        continue;
                    }
                    if self.has_moved(address) {
                        continue;
                    }
                    let bad_since = &mut self.runtime.unhealthy_since;
                    if following && !sdown::suspect(replica, self.group, self.now) {
                        bad_since.remove(address);
                    } else {
                        let since = *bad_since.entry(address.clone()).or_insert(self.now);
                        if self.now.since(since) > down_after {
                            continue;
                        }
                        self.next_check = self.next_check.min(since + down_after + Duration::from_millis(1));
                    }
                    wanted.insert(address.clone(), member.clone());
                }
                None => {
                    self.runtime.unhealthy_since.remove(address);
                    let (Some(facts), Some(run_id)) = (facts, run_id) else { continue };
                    let well = following && !sdown::suspect(replica, self.group, self.now);
                    if well && self.caught_up(facts.asked_at, facts.offset) {
                        wanted.insert(address.clone(), run_id);
                    }
                }
            }
        }
        wanted
    }

    /// Whether a replica at `offset`, read at `asked_at`, has reached a recent earlier sample of the master's
    /// offset.
    pub(crate) fn caught_up(&self, asked_at: Instant, offset: Offset) -> bool {
        let master = self.registry.get(&self.group.master).and_then(|master| master.current());
        // A sample of the previous master does not apply.
        let sample =
            self.runtime.master_sample.as_ref().filter(|s| Some(&s.history) == self.group.history.as_ref());
        let earlier = [
            master.map(|facts| (facts.asked_at, facts.offset)),
            sample.map(|sample| (sample.at, sample.offset)),
        ];
        let recent = |at: Instant| at <= asked_at && asked_at.since(at) < Duration::from_secs(3);
        earlier.into_iter().flatten().any(|(at, had)| recent(at) && offset >= had)
    }

    fn settle_sync_set(&mut self) {
        let set = self.group.sync_set();
        if self.bugs.sets_settle_at_once {
            let (group, version) = (self.group.name.clone(), set.version);
            return self.decisions.push(Decision::SyncSetSettled { group, version });
        }
        if self.runtime.settling.version != set.version {
            let since = Some(self.now);
            self.runtime.settling = Settling { version: set.version, since, ..Settling::default() };
        }
        let adopted_at = if self.group.bundled {
            self.runtime.lease.adopted_set.filter(|(version, _)| *version >= set.version).map(|(_, at)| at)
        } else {
            // A stock master counts every connected replica, so the new set applies at once.
            Some(self.runtime.settling.adopted_at.unwrap_or(self.now))
        };
        let settling = &mut self.runtime.settling;
        settling.adopted_at = settling.adopted_at.or(adopted_at);
        let Some(adopted_at) = settling.adopted_at else { return };
        let sample = |address: &Address| {
            self.registry
                .get(address)
                .and_then(|i| i.since(adopted_at))
                .map(|facts| (facts.offset, facts.history.clone()))
        };
        if settling.offset.is_none() {
            settling.offset = sample(&self.group.master).map(|(offset, _)| offset);
        }
        let Some(needed_offset) = settling.offset else { return };
        let holding = set
            .members
            .keys()
            .filter(|a| sample(a).is_some_and(|(o, h)| o >= needed_offset && h == self.group.history))
            .count();
        if holding >= set.quorum.min(set.members.len()) {
            self.decisions
                .push(Decision::SyncSetSettled { group: self.group.name.clone(), version: set.version });
        }
    }
}
