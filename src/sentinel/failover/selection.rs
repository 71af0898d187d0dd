//! Selects the successor among the frozen replicas. The attempt may instead abort, or keep a restarted
//! master.
//!
//! Replicas that could still answer are awaited for a limited time. Invariant: no successor is chosen while
//! the old master may still hold a write lease.

use super::Conduct;
use crate::model::incident::bytes_of;
use crate::model::{Address, Offset, RunId, vouching};
use crate::sentinel::decision::{AbortKind, Cause, Decision};
use crate::sentinel::facts::Facts;
use crate::sentinel::lead::Work;
use crate::sentinel::lease::with_margin;
use crate::sentinel::ledger::{Failover, Rule};
use crate::sentinel::registry::Instance;
use crate::sentinel::request::Request;
use crate::sentinel::servers::copies::{self, Unread};
use crate::sentinel::successor::{self, Choice, Frozen};
use crate::sentinel::{loss, subjective};
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// How long to wait for the remaining reachable replicas once the promotion rule is met.
const LATECOMERS: Duration = Duration::from_millis(500);
/// How long to wait for enough frozen replicas before aborting the attempt.
const FREEZE_LIMIT: Duration = Duration::from_secs(3);

/// Long enough for a reconnect, an INFO and the freeze command.
fn freeze_limit(conduct: &Conduct) -> Duration {
    conduct.timeout(FREEZE_LIMIT, 10)
}

impl Work<'_> {
    pub(super) fn choose(&mut self, failover: &Failover, conduct: &mut Conduct) {
        let holding: BTreeMap<Address, RunId> = conduct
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
        if self.bugs.restarted_master_kept && self.reconfirm(failover, conduct) {
            return;
        }
        if self.bugs.old_master_competes {
            let best = conduct.frozen.values().map(|frozen| frozen.offset).max();
            if conduct.handed_over.as_ref().is_some_and(|master| Some(master.offset) >= best) {
                return self.keep_master(failover, conduct, None);
            }
        }
        if failover.cause == Cause::Restarted && self.may_only_stay() {
            return self.stay_or_give_up(failover, conduct);
        }
        // An operator may also accept the loss: a server with some data is better than none.
        let forced = failover.cause == Cause::Forced;
        let is_foreign = |master: &Instance| master.ownership.foreign().is_some();
        let all_there_is = match self.group.bundled {
            true => forced || self.all_is_seen(failover, conduct),
            // Stock replicas without the group's history may have resynced from the server that took the master's address.
            false => forced || (!self.group.settings.safe() && !self.master().is_some_and(is_foreign)),
        };
        let all_there_is =
            all_there_is || (self.all_is_seen(failover, conduct) && self.only_replicas_have_keys(conduct));
        let last_resort = (all_there_is && holding.is_empty())
            .then(|| {
                let mut own = conduct.frozen.clone();
                let is_ours = |address: &Address| {
                    !self.is_foreign(address) || (forced && self.may_be_last_copy(address))
                };
                own.retain(|address, copy| is_ours(address) && !self.took_foreign_data(copy));
                successor::last_resort(self.group, &own)
            })
            .flatten();
        let waited = self.now.since(conduct.since);
        let (latecomers, freeze_limit) = (conduct.timeout(LATECOMERS, 3), freeze_limit(conduct));
        let silent_ones = self.group.replicas.iter().any(|address| {
            let reachable = self
                .registry
                .get(address)
                .is_some_and(|i| i.may_answer() && !subjective::down(i, self.group, self.now));
            reachable && !conduct.frozen.contains_key(address)
        });
        let take_risk = !self.group.settings.safe() || failover.cause == Cause::Forced;
        let risk = match &rule {
            Rule::Met => {
                let met_at = *conduct.met_at.get_or_insert(self.now);
                // A restarted master may hold more than its replicas. WAIT never acknowledged that data, but
                // it is still kept.
                let restarted = failover.cause == Cause::Restarted;
                let speaks = self.master().and_then(Instance::current).is_some_and(|facts| !facts.loading);
                let silent_master = restarted && speaks && conduct.handed_over.is_none();
                if (silent_ones || silent_master) && self.now.since(met_at) < latecomers {
                    return;
                }
                // The same applies to a master that was made a replica by mistake.
                let ahead = self.master_may_stay(failover.cause) && self.master_is_newest(conduct);
                if (restarted || ahead) && self.reconfirm(failover, conduct) {
                    return;
                }
                None
            }
            short => {
                // The restarted master's data counts as much as the replicas' data.
                let may_stay = self.master_may_stay(failover.cause);
                let silent_master = may_stay && conduct.handed_over.is_none();
                let silent = silent_master || (may_stay && silent_ones);
                if silent && waited < latecomers {
                    return;
                }
                if may_stay && self.reconfirm(failover, conduct) {
                    return;
                }
                let take_risk = take_risk || self.all_is_seen(failover, conduct);
                // If no promotion is possible anyway, a connected replica is awaited even after a long
                // silence: it may be busy, or its reply may be queued behind many others here.
                let may_come = silent_ones || self.linked_ones(conduct);
                let patience = if take_risk || !may_come { latecomers } else { freeze_limit };
                if (silent_ones || !take_risk) && waited < patience {
                    return;
                }
                let forced = failover.cause == Cause::Forced && may_stay;
                if forced && self.has_the_most(conduct) {
                    // The master holds at least as much as the replicas that answered, but one that just went
                    // silent may hold more.
                    if waited < freeze_limit && !self.unread(conduct).awaited.is_empty() {
                        return;
                    }
                    return self.keep_master(failover, conduct, Some(short.explain()));
                }
                if !take_risk || (holding.is_empty() && last_resort.is_none()) {
                    let reason = self.refusal(short, &conduct.frozen, failover.cause);
                    self.own.fruitless = self.found_nobody_in_all(conduct);
                    return self.abort(failover, conduct, AbortKind::NoGoodReplica, reason);
                }
                Some(short.explain())
            }
        };
        let (address, offset) =
            match successor::choose(self.group, &conduct.frozen, failover.wanted(), take_risk) {
                Choice::Promote(address, offset) => (address, offset),
                Choice::Nobody(reason) => match last_resort {
                    Some(choice) => choice,
                    None if self.fetch_tail(failover, conduct) => return,
                    None => {
                        self.own.fruitless = self.found_nobody_in_all(conduct);
                        return self.abort(failover, conduct, AbortKind::NoGoodReplica, reason);
                    }
                },
            };
        let risk = risk.or_else(|| successor::passed_over(self.group, &conduct.frozen, offset));
        let least = conduct.frozen.iter().filter_map(|(a, f)| Some((f.holds(self.group)?, a.clone()))).min();
        let (address, offset) = match least.filter(|_| self.bugs.least_is_chosen) {
            Some((offset, address)) => (address, offset),
            None => (address, offset),
        };
        let loss = self.own.trail.loss(self.group, offset, self.now);
        if failover.cause != Cause::Forced
            && let Some(reason) = loss::too_much(self.group, loss)
        {
            return self.abort(failover, conduct, AbortKind::NoGoodReplica, format!("{address}: {reason}"));
        }
        if self.hook_holds(failover, conduct, true) {
            return;
        }
        let until = self.silence_until(conduct);
        if until > self.now {
            self.next = self.next.min(until);
            return;
        }
        if self.bugs.told_before_agreed && self.due(conduct, &address) {
            let (group, epoch) = (self.group.name.clone(), failover.epoch);
            self.send(&address, Request::Promote { group, epoch });
        }
        let Some(chosen) = conduct.frozen.get(&address) else { return };
        if failover.standby.as_ref().is_some_and(|standby| standby.run_id != chosen.run_id) {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, conduct, AbortKind::ReplicaTimeout, reason);
        }
        let risk = risk.or_else(|| self.newer_copy(failover, conduct, chosen));
        let risk = risk.or_else(|| self.risk_of_stale_sync_set());
        let holds = |frozen: &Frozen| frozen.holds(self.group);
        let equals = conduct
            .frozen
            .iter()
            .filter(|(a, frozen)| **a != address && holds(frozen) == Some(offset))
            .filter(|(_, frozen)| frozen.beyond(self.group) >= chosen.beyond(self.group))
            .map(|(a, frozen)| (a.clone(), frozen.run_id.clone()))
            .collect();
        let offsets: Vec<(Address, Offset)> =
            conduct.frozen.iter().map(|(a, frozen)| (a.clone(), frozen.offset)).collect();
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
        self.remember_preferred(failover, conduct, &address, offset);
    }

    /// A stock replica resynced by itself from the server that took its master's address.
    fn took_foreign_data(&self, copy: &Frozen) -> bool {
        let known = self.group.instances().filter_map(|address| self.registry.get(address));
        let foreign = known.filter(|instance| instance.ownership.foreign().is_some());
        foreign
            .filter_map(|instance| instance.facts.as_ref()?.history.as_ref())
            .any(|theirs| copy.history.iter().chain(&copy.history2).any(|own| own == theirs))
    }

    /// A stock master came back empty, and its replicas have keys under a replication ID that was never committed: the
    /// master before it lived for only a moment.
    fn only_replicas_have_keys(&self, conduct: &Conduct) -> bool {
        let Some(master) = conduct.handed_over.as_ref().filter(|_| !self.group.bundled) else { return false };
        let has_keys = |(address, copy): (&Address, &Frozen)| {
            let is_ours = !self.is_foreign(address) && !self.took_foreign_data(copy);
            is_ours && copy.synced && copy.keys > 0 && copy.history != master.history
        };
        master.keys == 0 && master.holds(self.group).is_none() && conduct.frozen.iter().any(has_keys)
    }

    fn unread(&self, conduct: &Conduct) -> Unread {
        Unread::of(self.group, conduct.handed_over.as_ref(), &conduct.frozen)
    }

    /// Whether the old master was read and holds more than every frozen replica.
    fn master_is_newest(&self, conduct: &Conduct) -> bool {
        let newest = conduct.frozen.values().filter_map(|frozen| frozen.recency(self.group)).max();
        conduct.handed_over.as_ref().is_some_and(|master| master.recency(self.group) > newest)
    }

    /// Describes a copy that will be overwritten although it holds writes that the successor lacks.
    fn newer_copy(&self, failover: &Failover, conduct: &Conduct, chosen: &Frozen) -> Option<String> {
        let master = conduct.handed_over.as_ref().filter(|_| self.master_may_stay(failover.cause));
        let (had, has) = (master.and_then(|master| master.holds(self.group)), chosen.holds(self.group));
        if let Some((had, has)) = had.zip(has).filter(|(had, has)| had > has) {
            return Some(format!("{} holds {} more", self.group.master, bytes_of(had - has)));
        }
        // What clients wrote to a restarted master is reported as divergent writes when it is resynced.
        let restarted = master.filter(|master| Some(&master.run_id) != self.group.run_id.as_ref());
        let all = conduct.frozen.iter().chain(master.map(|master| (&self.group.master, master)));
        let others =
            all.filter(|(_, copy)| restarted.is_none_or(|restarted| restarted.history != copy.history));
        successor::other_branch(self.group, others, chosen)
    }

    /// Whether no frozen replica holds more than the restarted master.
    fn has_the_most(&self, conduct: &Conduct) -> bool {
        let held = |frozen: &Frozen| frozen.holds(self.group);
        let most = conduct.frozen.values().filter_map(held).max();
        conduct.handed_over.as_ref().is_some_and(|master| held(master) >= most)
    }

    /// Whether any connected replica has not yet confirmed its freeze.
    fn linked_ones(&self, conduct: &Conduct) -> bool {
        let linked = |address: &Address| self.registry.get(address).is_some_and(Instance::may_answer);
        self.group.replicas.iter().any(|address| linked(address) && !conduct.frozen.contains_key(address))
    }

    fn found_nobody_in_all(&self, conduct: &Conduct) -> bool {
        self.own
            .tried
            .as_ref()
            .is_some_and(|tried| tried.all_in(&conduct.frozen, conduct.handed_over.is_some()))
    }

    /// Whether the master's data counts in the selection: it is alive and lost only its role. A bundled
    /// master with an unexpected role was reconfigured by another fleet, so it does not count.
    pub(in crate::sentinel) fn master_may_stay(&self, cause: Cause) -> bool {
        let other = |facts: &Facts| facts.run_id != self.group.run_id;
        let forced = cause == Cause::Forced && self.master().and_then(Instance::current).is_some_and(other);
        let restarted = cause == Cause::Restarted || forced;
        !self.master_is_foreign() && (restarted || (cause == Cause::WrongRole && !self.group.bundled))
    }

    /// When the old master's write lease has certainly expired, whether granted by a sentinel or renewed by
    /// acknowledgements of the now frozen replicas. A fenced master acknowledges nothing, so it needs no
    /// wait.
    fn silence_until(&self, conduct: &Conduct) -> Instant {
        if !self.group.bundled || conduct.handed_over.is_some() || self.bugs.lease_not_awaited {
            return self.now;
        }
        let Some(office) = self.office else { return self.now };
        let by_replicas = conduct.frozen.values().filter_map(|f| f.heard_at).max();
        // In available mode a replica may have renewed the lease just before its own restart, which erased the time.
        let restarted = conduct.frozen.values().map(|f| f.at).min().filter(|_| !self.group.settings.safe());
        let by_replicas = by_replicas.or(restarted);
        // The master uses the last lease length it received, possibly from another leader.
        let granted = office.lease + self.own.lease_extension.earlier_excess();
        let told = if self.own.lease.was_told(&self.group.master) { granted } else { office.longest };
        let vouched = by_replicas.map(|at| at + with_margin(vouching::of_replicas(told)));
        self.own.lease.end.max(vouched.unwrap_or(self.now))
    }

    /// Whether every server that may hold acknowledged writes, including the restarted master, was read after
    /// its restart or freeze. Data that none of them has is gone, so waiting is pointless: the best copy is
    /// taken and the risk is reported.
    fn all_is_seen(&self, failover: &Failover, conduct: &Conduct) -> bool {
        let in_place = self.master_may_stay(failover.cause) && conduct.handed_over.is_some();
        (in_place || copies::master_moved(self.group, &conduct.frozen))
            && self.unread(conduct).awaited.is_empty()
    }

    /// Keeps the restarted master in its role if it holds at least as much as every relevant replica. Returns
    /// whether it did.
    fn reconfirm(&mut self, failover: &Failover, conduct: &Conduct) -> bool {
        let Some(master) = &conduct.handed_over else { return false };
        // A master that was made a replica may be behind another replica of the same new master.
        let behind = |replica: &Frozen| replica.recency(self.group) > master.recency(self.group);
        let overtaken = failover.cause == Cause::WrongRole && conduct.frozen.values().any(behind);
        let stays = self.bugs.restarted_master_kept
            || (!overtaken
                && !self.only_replicas_have_keys(conduct)
                && successor::may_stay(self.group, master, &conduct.frozen));
        if stays {
            // Replicas that are out of reach may have more than the master's disk had.
            let risk = self.unread(conduct).risk().or_else(|| self.newer_copy(failover, conduct, master));
            self.keep_master(failover, conduct, risk);
        }
        stays
    }

    /// With the automatic failover limit reached, either the restarted master keeps its role or the attempt
    /// aborts.
    fn stay_or_give_up(&mut self, failover: &Failover, conduct: &Conduct) {
        let all_in = conduct.handed_over.is_some() && self.unread(conduct).awaited.is_empty();
        if (!all_in && self.now.since(conduct.since) < freeze_limit(conduct))
            || self.reconfirm(failover, conduct)
        {
            return;
        }
        let reason = "the restarted master has less than its replicas, and the limit of automatic failovers is reached";
        self.abort(failover, conduct, AbortKind::NoGoodReplica, reason);
    }

    fn keep_master(&mut self, failover: &Failover, conduct: &Conduct, risk: Option<String>) {
        let Some(master) = &conduct.handed_over else { return };
        let held = master.holds(self.group).or_else(|| (master.offset == 0).then_some(0));
        let lost = held.and_then(|held| self.own.trail.writes_beyond(self.group, held));
        let risk = risk.or_else(|| {
            let bytes = bytes_of(lost.filter(|bytes| *bytes > 0)?);
            Some(format!(
                "it restarted with {bytes} of writes less than it was seen with, and nobody has more"
            ))
        });
        // The last acknowledged writes were in the memory of these replicas.
        let members = &self.group.sync_set().members;
        let lives = |(at, run): (&Address, &RunId)| conduct.frozen.get(at).is_some_and(|f| f.run_id == *run);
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
                conduct.frozen.len()
            ),
            lost,
            risk,
        });
    }
}
