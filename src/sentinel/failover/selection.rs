//! Selects the successor among the frozen replicas. The attempt may instead abort, or keep a restarted
//! master.
//!
//! Replicas that could still answer are awaited for a limited time. Invariant: no successor is chosen while
//! the old master may still hold a write lease.

use super::FailoverAttempt;
use super::loss;
use super::successor::{self, Choice, FrozenReplica};
use crate::model::incident::format_byte_count;
use crate::model::{Address, Offset, RunId, lease};
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, Rule};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::copies::{self, UnreadReplicas};
use crate::sentinel::replicas::lease::with_margin;
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// How long to wait for the remaining reachable replicas once the promotion rule is met.
const LATE_REPLICA_WAIT: Duration = Duration::from_millis(500);
/// How long to wait for enough frozen replicas before aborting the attempt.
const FREEZE_LIMIT: Duration = Duration::from_secs(3);

/// Long enough for a reconnect, an INFO and the freeze command.
fn freeze_limit(attempt: &FailoverAttempt) -> Duration {
    attempt.timeout(FREEZE_LIMIT, 10)
}

impl Work<'_> {
    pub(super) fn choose(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) {
        let holding: BTreeMap<Address, RunId> = attempt
            .frozen
            .iter()
            .filter(|(_, frozen)| frozen.holds(self.group).is_some())
            .map(|(address, frozen)| (address.clone(), frozen.run_id.clone()))
            .collect();
        let rule = if self.bugs.rule_ignored && !holding.is_empty() {
            Rule::Met
        } else if self.bugs.restarted_members_count {
            let named = |(a, run): (&Address, &RunId)| {
                let known = self.group.sets.iter().find_map(|set| set.members.get(a));
                (a.clone(), known.unwrap_or(run).clone())
            };
            self.group.promotion_rule(&holding.iter().map(named).collect())
        } else {
            self.group.promotion_rule(&holding)
        };
        if self.bugs.restarted_master_kept && self.reconfirm(failover, attempt) {
            return;
        }
        if self.bugs.old_master_competes {
            let best = attempt.frozen.values().map(|frozen| frozen.offset).max();
            if attempt.stopped_master.as_ref().is_some_and(|master| Some(master.offset) >= best) {
                return self.keep_master(failover, attempt, None);
            }
        }
        if failover.cause == Cause::Restarted && self.can_only_keep_master() {
            return self.keep_master_or_abort(failover, attempt);
        }
        // An operator may also accept the loss: a server with some data is better than none.
        let forced = failover.cause == Cause::Forced;
        let is_foreign = |master: &Instance| master.ownership.foreign().is_some();
        let no_better_copy = match self.group.bundled {
            true => forced || self.all_copies_read(failover, attempt),
            // Stock replicas without the group's history may have resynced from the server that took the master's address.
            false => forced || (!self.group.settings.safe() && !self.master().is_some_and(is_foreign)),
        };
        let no_better_copy = no_better_copy
            || (self.all_copies_read(failover, attempt) && self.only_replicas_have_keys(attempt));
        let last_resort = (no_better_copy && holding.is_empty())
            .then(|| {
                let mut own = attempt.frozen.clone();
                let is_ours = |address: &Address| {
                    !self.is_foreign(address) || (forced && self.may_be_last_copy(address))
                };
                own.retain(|address, copy| is_ours(address) && !self.took_foreign_data(copy));
                successor::last_resort(self.group, &own)
            })
            .flatten();
        let waited = self.now.since(attempt.since);
        let (late_wait, freeze_limit) = (attempt.timeout(LATE_REPLICA_WAIT, 3), freeze_limit(attempt));
        let replicas_pending = self.group.replicas.iter().any(|address| {
            let reachable = self
                .registry
                .get(address)
                .is_some_and(|i| i.may_answer() && !sdown::down(i, self.group, self.now));
            reachable && !attempt.frozen.contains_key(address)
        });
        let take_risk = !self.group.settings.safe() || failover.cause == Cause::Forced;
        let risk = match &rule {
            Rule::Met => {
                let met_at = *attempt.rule_met_at.get_or_insert(self.now);
                // A restarted master may hold more than its replicas. WAIT never acknowledged that data, but
                // it is still kept.
                let restarted = failover.cause == Cause::Restarted;
                let answers = self.master().and_then(Instance::current).is_some_and(|facts| !facts.loading);
                let silent_master = restarted && answers && attempt.stopped_master.is_none();
                if (replicas_pending || silent_master) && self.now.since(met_at) < late_wait {
                    return;
                }
                // The same applies to a master that was made a replica by mistake.
                let ahead = self.master_may_stay(failover.cause) && self.master_is_newest(attempt);
                if (restarted || ahead) && self.reconfirm(failover, attempt) {
                    return;
                }
                None
            }
            short => {
                // The restarted master's data counts as much as the replicas' data.
                let may_stay = self.master_may_stay(failover.cause);
                let silent_master = may_stay && attempt.stopped_master.is_none();
                let silent = silent_master || (may_stay && replicas_pending);
                if silent && waited < late_wait {
                    return;
                }
                if may_stay && self.reconfirm(failover, attempt) {
                    return;
                }
                let take_risk = take_risk || self.all_copies_read(failover, attempt);
                // If no promotion is possible anyway, a connected replica is awaited even after a long
                // silence: it may be busy, or its reply may be queued behind many others here.
                let may_come = replicas_pending || self.has_unfrozen_connected_replicas(attempt);
                let wait_limit = if take_risk || !may_come { late_wait } else { freeze_limit };
                if (replicas_pending || !take_risk) && waited < wait_limit {
                    return;
                }
                let forced = failover.cause == Cause::Forced && may_stay;
                if forced && self.master_holds_most(attempt) {
                    // The master holds at least as much as the replicas that answered, but one that just went
                    // silent may hold more.
                    if waited < freeze_limit && !self.unread(attempt).awaited.is_empty() {
                        return;
                    }
                    return self.keep_master(failover, attempt, Some(short.explain()));
                }
                if !take_risk || (holding.is_empty() && last_resort.is_none()) {
                    let reason = self.refusal_reason(short, &attempt.frozen, failover.cause);
                    self.runtime.no_eligible_replica = self.all_reachable_answered(attempt);
                    return self.abort(failover, attempt, AbortKind::NoGoodReplica, reason);
                }
                Some(short.explain())
            }
        };
        let (address, offset) =
            match successor::choose(self.group, &attempt.frozen, failover.wanted(), take_risk) {
                Choice::Promote(address, offset) => (address, offset),
                Choice::Nobody(reason) => match last_resort {
                    Some(choice) => choice,
                    None if self.fetch_tail(failover, attempt) => return,
                    None => {
                        self.runtime.no_eligible_replica = self.all_reachable_answered(attempt);
                        return self.abort(failover, attempt, AbortKind::NoGoodReplica, reason);
                    }
                },
            };
        let risk =
            risk.or_else(|| successor::loss_to_ineligible_replica(self.group, &attempt.frozen, offset));
        let least = attempt.frozen.iter().filter_map(|(a, f)| Some((f.holds(self.group)?, a.clone()))).min();
        let (address, offset) = match least.filter(|_| self.bugs.least_is_chosen) {
            Some((offset, address)) => (address, offset),
            None => (address, offset),
        };
        let loss = self.runtime.offset_history.loss(self.group, offset, self.now);
        if failover.cause != Cause::Forced
            && let Some(reason) = loss::exceeded_limit(self.group, loss)
        {
            return self.abort(failover, attempt, AbortKind::NoGoodReplica, format!("{address}: {reason}"));
        }
        if self.blocked_by_hook(failover, attempt, true) {
            return;
        }
        let until = self.old_master_lease_end(attempt);
        if until > self.now {
            self.next_check = self.next_check.min(until);
            return;
        }
        if self.bugs.told_before_agreed && self.should_send(attempt, &address) {
            let (group, epoch) = (self.group.name.clone(), failover.epoch);
            self.send(&address, Request::Promote { group, epoch });
        }
        let Some(chosen) = attempt.frozen.get(&address) else { return };
        if failover.standby.as_ref().is_some_and(|standby| standby.run_id != chosen.run_id) {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, attempt, AbortKind::ReplicaTimeout, reason);
        }
        let risk = risk.or_else(|| self.newer_copy(failover, attempt, chosen));
        let risk = risk.or_else(|| self.risk_of_stale_sync_set());
        let holds = |frozen: &FrozenReplica| frozen.holds(self.group);
        let equals = attempt
            .frozen
            .iter()
            .filter(|(a, frozen)| **a != address && holds(frozen) == Some(offset))
            .filter(|(_, frozen)| frozen.beyond(self.group) >= chosen.beyond(self.group))
            .map(|(a, frozen)| (a.clone(), frozen.run_id.clone()))
            .collect();
        let offsets: Vec<(Address, Offset)> =
            attempt.frozen.iter().map(|(a, frozen)| (a.clone(), frozen.offset)).collect();
        self.decisions.push(Decision::Promote {
            group: self.group.name.clone(),
            epoch: failover.epoch,
            successor: address.clone(),
            run_id: chosen.run_id.clone(),
            offset,
            equals,
            offsets,
            risk,
            branch: chosen
                .history
                .clone()
                .filter(|history| self.group.history.as_ref() != Some(history) && holds(chosen).is_some()),
            apart: holds(chosen).is_none(),
        });
        self.remember_preferred(failover, attempt, &address, offset);
    }

    /// A stock replica resynced by itself from the server that took its master's address.
    fn took_foreign_data(&self, copy: &FrozenReplica) -> bool {
        let known = self.group.instances().filter_map(|address| self.registry.get(address));
        let foreign = known.filter(|instance| instance.ownership.foreign().is_some());
        foreign
            .filter_map(|instance| instance.facts.as_ref()?.history.as_ref())
            .any(|theirs| copy.history.iter().chain(&copy.history2).any(|own| own == theirs))
    }

    /// A stock master came back empty, and its replicas have keys under a replication ID that was never committed: the
    /// master before it lived for only a moment.
    fn only_replicas_have_keys(&self, attempt: &FailoverAttempt) -> bool {
        let Some(master) = attempt.stopped_master.as_ref().filter(|_| !self.group.bundled) else {
            return false;
        };
        let has_keys = |(address, copy): (&Address, &FrozenReplica)| {
            let is_ours = !self.is_foreign(address) && !self.took_foreign_data(copy);
            is_ours && copy.synced && copy.keys > 0 && copy.history != master.history
        };
        master.keys == 0 && master.holds(self.group).is_none() && attempt.frozen.iter().any(has_keys)
    }

    fn unread(&self, attempt: &FailoverAttempt) -> UnreadReplicas {
        UnreadReplicas::of(self.group, attempt.stopped_master.as_ref(), &attempt.frozen)
    }

    /// Whether the old master was read and holds more than every frozen replica.
    fn master_is_newest(&self, attempt: &FailoverAttempt) -> bool {
        let newest = attempt.frozen.values().filter_map(|frozen| frozen.recency(self.group)).max();
        attempt.stopped_master.as_ref().is_some_and(|master| master.recency(self.group) > newest)
    }

    /// Describes a copy that will be overwritten although it holds writes that the successor lacks.
    fn newer_copy(
        &self,
        failover: &Failover,
        attempt: &FailoverAttempt,
        chosen: &FrozenReplica,
    ) -> Option<String> {
        let master = attempt.stopped_master.as_ref().filter(|_| self.master_may_stay(failover.cause));
        let (had, has) = (master.and_then(|master| master.holds(self.group)), chosen.holds(self.group));
        if let Some((had, has)) = had.zip(has).filter(|(had, has)| had > has) {
            return Some(format!("{} holds {} more", self.group.master, format_byte_count(had - has)));
        }
        // What clients wrote to a restarted master is reported as divergent writes when it is resynced.
        let restarted = master.filter(|master| Some(&master.run_id) != self.group.run_id.as_ref());
        let all = attempt.frozen.iter().chain(master.map(|master| (&self.group.master, master)));
        let others =
            all.filter(|(_, copy)| restarted.is_none_or(|restarted| restarted.history != copy.history));
        successor::loss_on_other_branch(self.group, others, chosen)
    }

    /// Whether no frozen replica holds more than the restarted master.
    fn master_holds_most(&self, attempt: &FailoverAttempt) -> bool {
        let held = |frozen: &FrozenReplica| frozen.holds(self.group);
        let most = attempt.frozen.values().filter_map(held).max();
        attempt.stopped_master.as_ref().is_some_and(|master| held(master) >= most)
    }

    /// Whether any connected replica has not yet confirmed its freeze.
    fn has_unfrozen_connected_replicas(&self, attempt: &FailoverAttempt) -> bool {
        let linked = |address: &Address| self.registry.get(address).is_some_and(Instance::may_answer);
        self.group.replicas.iter().any(|address| linked(address) && !attempt.frozen.contains_key(address))
    }

    fn all_reachable_answered(&self, attempt: &FailoverAttempt) -> bool {
        self.runtime
            .last_attempt_inputs
            .as_ref()
            .is_some_and(|tried| tried.all_answered(&attempt.frozen, attempt.stopped_master.is_some()))
    }

    /// Whether the master's data counts in the selection: it is alive and lost only its role. A bundled
    /// master with an unexpected role was reconfigured by another fleet, so it does not count.
    pub(crate) fn master_may_stay(&self, cause: Cause) -> bool {
        let other = |facts: &InstanceInfo| facts.run_id != self.group.run_id;
        let forced = cause == Cause::Forced && self.master().and_then(Instance::current).is_some_and(other);
        let restarted = cause == Cause::Restarted || forced;
        !self.master_is_foreign() && (restarted || (cause == Cause::WrongRole && !self.group.bundled))
    }

    /// When the old master's write lease has certainly expired, whether granted by a sentinel or renewed by
    /// acknowledgements of the now frozen replicas. A fenced master acknowledges nothing, so it needs no
    /// wait.
    fn old_master_lease_end(&self, attempt: &FailoverAttempt) -> Instant {
        if !self.group.bundled || attempt.stopped_master.is_some() || self.bugs.lease_not_awaited {
            return self.now;
        }
        let Some(authority) = self.authority else { return self.now };
        let by_replicas = attempt.frozen.values().filter_map(|f| f.heard_at).max();
        // In available mode a replica may have renewed the lease just before its own restart, which erased the time.
        let restarted = attempt.frozen.values().map(|f| f.at).min().filter(|_| !self.group.settings.safe());
        let by_replicas = by_replicas.or(restarted);
        // The master uses the last lease length it received, possibly from another leader.
        let granted = authority.lease + self.runtime.lease_extension.earlier_excess();
        let lease_length =
            if self.runtime.lease.has_acknowledged(&self.group.master) { granted } else { authority.longest };
        let vouched = by_replicas.map(|at| at + with_margin(lease::ack_validity(lease_length)));
        self.runtime.lease.end.max(vouched.unwrap_or(self.now))
    }

    /// Whether every server that may hold acknowledged writes, including the restarted master, was read after
    /// its restart or freeze. Data that none of them has is gone, so waiting is pointless: the best copy is
    /// taken and the risk is reported.
    fn all_copies_read(&self, failover: &Failover, attempt: &FailoverAttempt) -> bool {
        let in_place = self.master_may_stay(failover.cause) && attempt.stopped_master.is_some();
        (in_place || copies::master_moved(self.group, &attempt.frozen))
            && self.unread(attempt).awaited.is_empty()
    }

    /// Keeps the restarted master in its role if it holds at least as much as every relevant replica. Returns
    /// whether it did.
    fn reconfirm(&mut self, failover: &Failover, attempt: &FailoverAttempt) -> bool {
        let Some(master) = &attempt.stopped_master else { return false };
        // A master that was made a replica may be behind another replica of the same new master.
        let behind = |replica: &FrozenReplica| replica.recency(self.group) > master.recency(self.group);
        let overtaken = failover.cause == Cause::WrongRole && attempt.frozen.values().any(behind);
        let stays = self.bugs.restarted_master_kept
            || (!overtaken
                && !self.only_replicas_have_keys(attempt)
                && successor::may_stay(self.group, master, &attempt.frozen));
        if stays {
            // Replicas that are out of reach may have more than the master's disk had.
            let risk = self.unread(attempt).risk().or_else(|| self.newer_copy(failover, attempt, master));
            self.keep_master(failover, attempt, risk);
        }
        stays
    }

    /// With the automatic failover limit reached, either the restarted master keeps its role or the attempt
    /// aborts.
    fn keep_master_or_abort(&mut self, failover: &Failover, attempt: &FailoverAttempt) {
        let all_in = attempt.stopped_master.is_some() && self.unread(attempt).awaited.is_empty();
        if (!all_in && self.now.since(attempt.since) < freeze_limit(attempt))
            || self.reconfirm(failover, attempt)
        {
            return;
        }
        let reason = "the restarted master has less than its replicas, and the limit of automatic failovers is reached";
        self.abort(failover, attempt, AbortKind::NoGoodReplica, reason);
    }

    fn keep_master(&mut self, failover: &Failover, attempt: &FailoverAttempt, risk: Option<String>) {
        let Some(master) = &attempt.stopped_master else { return };
        let held = master.holds(self.group).or_else(|| (master.offset == 0).then_some(0));
        let lost = held.and_then(|held| self.runtime.offset_history.writes_beyond(self.group, held));
        let risk = risk.or_else(|| {
            let bytes = format_byte_count(lost.filter(|bytes| *bytes > 0)?);
            Some(format!(
                "it restarted with {bytes} of writes less than it was seen with, and nobody has more"
            ))
        });
        // The last acknowledged writes were in the memory of these replicas.
        let members = &self.group.sync_set().members;
        let lives = |(at, run): (&Address, &RunId)| attempt.frozen.get(at).is_some_and(|f| f.run_id == *run);
        let anew = match members.is_empty() || members.iter().any(lives) {
            true => "",
            false => "; all of them restarted too, so writes that none had saved are gone",
        };
        self.decisions.push(Decision::Reconfirm {
            group: self.group.name.clone(),
            epoch: failover.epoch,
            run_id: master.run_id.clone(),
            reason: format!(
                "restarted with offset {}; none of {} replicas has more{anew}",
                master.offset,
                attempt.frozen.len()
            ),
            lost,
            risk,
        });
    }
}
