//! Selects the successor among the frozen replicas. The attempt may instead abort, or keep a restarted
//! master.
//!
//! Replicas that could still answer are awaited for a limited time. Invariant: no successor is chosen while
//! the old master may still hold a write lease.

use super::attempt::{Dependencies, FailoverAttempt};
use super::differing_replica;
use super::limits::can_only_keep_master;
use super::loss::{self, OffsetHistory};
use super::lossless;
use super::refusal;
use super::restarted_master::incomparable_copy;
use super::successor::{self, Choice};
use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, Offset, RunId, lease};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Ancestor, Failover, IDENTITY_LEVEL, LAST_COPY_LEVEL, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::copies::{self, UnreadReplicas};
use crate::sentinel::monitor::servers::{acknowledgers, misplaced};
use crate::sentinel::replicas::foreign_data::is_foreign_replica;
use crate::sentinel::replicas::lease::{LeaseTracker, with_margin};
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// How long to wait for the remaining reachable replicas once the promotion rule is met.
const LATE_REPLICA_WAIT: Duration = Duration::from_millis(500);
/// How long to wait for enough frozen replicas before aborting the attempt.
const FREEZE_LIMIT: Duration = Duration::from_secs(3);

/// Long enough for a reconnect, an INFO and the freeze command.
fn freeze_limit(attempt: &FailoverAttempt) -> Duration {
    attempt.timeout(FREEZE_LIMIT, 10)
}

impl FailoverAttempt {
    pub(super) fn choose(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) {
        let holding: BTreeMap<Address, RunId> = self
            .frozen
            .iter()
            .filter(|(_, frozen)| frozen.holds(view.group).is_some())
            .map(|(address, frozen)| (address.clone(), frozen.run_id.clone()))
            .collect();
        let rule = if view.bugs.rule_ignored && !holding.is_empty() {
            Rule::Met
        } else if view.bugs.restarted_members_count {
            let named = |(a, run): (&Address, &RunId)| {
                let known = view.group.sets.iter().find_map(|set| set.members.get(a));
                (a.clone(), known.unwrap_or(run).clone())
            };
            view.group.promotion_rule(&holding.iter().map(named).collect())
        } else {
            acknowledgers::promotion_rule(view.group, view.registry, &holding, &self.frozen)
        };
        if view.bugs.restarted_master_kept && self.reconfirm(view, out, deps.offsets, failover) {
            return;
        }
        if view.bugs.old_master_competes {
            let best = self.frozen.values().map(|frozen| frozen.offset).max();
            if self.stopped_master.as_ref().is_some_and(|master| Some(master.offset) >= best) {
                return self.keep_master(view, out, deps.offsets, failover, None);
            }
        }
        if failover.cause == Cause::Restarted && can_only_keep_master(view) {
            return self.keep_master_or_abort(view, out, deps.offsets, failover);
        }
        // By forcing the failover, an operator accepts the loss: a server with some data is better than none.
        let forced = failover.cause == Cause::Forced;
        let is_foreign = |master: &Instance| master.ownership.foreign().is_some();
        let no_better_copy = match view.group.bundled {
            true => forced || self.all_copies_read(view, failover),
            // A stock replica without the group's replication ID may have resynced from an unrelated server
            // that took over the master's address.
            false => forced || (!view.group.settings.safe() && !view.master().is_some_and(is_foreign)),
        };
        let no_better_copy =
            no_better_copy || (self.all_copies_read(view, failover) && self.uncommitted_copy_has_more(view));
        let last_resort = (no_better_copy && holding.is_empty())
            .then(|| {
                let mut own = self.candidates(failover);
                let is_ours = |address: &Address| {
                    !is_foreign_replica(view, address) || (forced && may_be_last_copy(view, address))
                };
                own.retain(|address, copy| is_ours(address) && !took_foreign_data(view, copy));
                successor::last_resort(view.group, &own)
            })
            .flatten();
        let waited = view.now.since(*self.freeze_began.get_or_insert(view.now));
        let (late_wait, freeze_limit) = (self.timeout(LATE_REPLICA_WAIT, 3), freeze_limit(self));
        let replicas_pending = view.group.replicas.iter().any(|address| {
            let reachable = view
                .registry
                .get(address)
                .is_some_and(|i| i.may_answer() && !sdown::down(i, view.group, view.now));
            reachable && !self.frozen.contains_key(address)
        });
        let forced_choice = forced.then(|| self.forced_choice(view.group, failover));
        // Only a slow replica can still make this attempt succeed.
        if matches!(forced_choice, Some(Choice::Nobody(_))) && replicas_pending && waited < freeze_limit {
            return;
        }
        let take_risk = !view.group.settings.safe() || failover.cause == Cause::Forced;
        let is_lossless = self.is_lossless(view);
        let risk = match &rule {
            Rule::Met => {
                let met_at = *self.rule_met_at.get_or_insert(view.now);
                // A restarted master may hold more than its replicas. WAIT never acknowledged that data, but
                // it is still kept.
                let restarted = failover.cause == Cause::Restarted;
                let answers = view.master_info().is_some_and(|info| !info.loading);
                let silent_master = restarted && answers && self.stopped_master.is_none();
                if (replicas_pending || silent_master) && view.now.since(met_at) < late_wait {
                    return;
                }
                // The same applies to a master that was made a replica by mistake.
                let ahead = master_may_stay(view, failover.cause) && self.master_is_newest(view);
                // A master that cannot provide the group's durability is not kept for unacknowledged writes.
                let is_unfit =
                    self.stopped_master.as_ref().is_some_and(|m| m.lacks_durability(view.group).is_some());
                if (restarted || ahead)
                    && !(is_unfit && is_lossless)
                    && self.reconfirm(view, out, deps.offsets, failover)
                {
                    return;
                }
                None
            }
            unmet_rule => {
                // The restarted master's data counts as much as the replicas' data.
                let may_stay = master_may_stay(view, failover.cause);
                let silent_master = may_stay && self.stopped_master.is_none();
                let silent = silent_master || (may_stay && replicas_pending);
                if silent && waited < late_wait {
                    return;
                }
                if !forced
                    && let Some(finding) = incomparable_copy(view, self.stopped_master.as_ref(), &self.frozen)
                {
                    let reason = finding.to_string();
                    deps.retry.note_no_eligible_replica(&self.frozen, self.stopped_master.is_some());
                    return self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
                }
                if may_stay && self.reconfirm(view, out, deps.offsets, failover) {
                    return;
                }
                // The replicas may be arbitrarily stale if the master wrote without them. Only an operator accepts that.
                let may_be_stale = view.group.may_have_acknowledged_alone() && !is_lossless;
                let take_risk = take_risk || (self.all_copies_read(view, failover) && !may_be_stale);
                // If no promotion is possible anyway, a connected replica is awaited even after a long
                // silence: it may be busy, or its reply may be queued behind many others here.
                let may_answer = replicas_pending || self.has_unfrozen_connected_replicas(view);
                let wait_limit = if take_risk || !may_answer { late_wait } else { freeze_limit };
                if (replicas_pending || !take_risk) && waited < wait_limit {
                    return;
                }
                let forced = failover.cause == Cause::Forced && may_stay;
                if forced && self.master_holds_most(view) {
                    // The master holds at least as much as the replicas that answered, but one that just went
                    // silent may hold more.
                    if waited < freeze_limit && !self.unread_replicas(view).awaited.is_empty() {
                        return;
                    }
                    return self.keep_master(view, out, deps.offsets, failover, Some(unmet_rule.explain()));
                }
                if !take_risk || (holding.is_empty() && last_resort.is_none()) {
                    let reason =
                        refusal::unmet_rule(view, deps.refusals, unmet_rule, &self.frozen, failover.cause)
                            .to_string();
                    deps.retry.note_no_eligible_replica(&self.frozen, self.stopped_master.is_some());
                    return self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
                }
                (!is_lossless).then(|| unmet_rule.explain())
            }
        };
        let choice = forced_choice
            .unwrap_or_else(|| successor::choose(view.group, &self.frozen, failover.wanted(), take_risk));
        let (address, offset) = match choice {
            Choice::Promote(address, offset) => (address, offset),
            Choice::Nobody(reason) => match last_resort {
                Some(choice) => choice,
                None if self.catch_up_from_ineligible(view, out, deps.corrections, failover) => return,
                None => {
                    deps.retry.note_no_eligible_replica(&self.frozen, self.stopped_master.is_some());
                    return self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
                }
            },
        };
        if self.catch_up_from_differing(view, out, deps.corrections, failover, &address) {
            return;
        }
        if failover.cause == Cause::Silent
            && view.master().is_some_and(sdown::is_refusing_service)
            && view.registry.get(&address).is_some_and(Instance::disk_refuses_writes)
        {
            let reason = format!(
                "{address} has the newest writes but cannot save to its disk; free or repair that disk"
            );
            return self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
        }
        let risk = risk.or_else(|| successor::loss_to_ineligible_replica(view.group, &self.frozen, offset));
        let risk = risk.or_else(|| self.loss_to_other_replica(view.group, offset));
        let least = self.frozen.iter().filter_map(|(a, f)| Some((f.holds(view.group)?, a.clone()))).min();
        let (address, offset) = match least.filter(|_| view.bugs.least_is_chosen) {
            Some((offset, address)) => (address, offset),
            None => (address, offset),
        };
        let loss = deps.offsets.loss(view.group, offset, view.now);
        if failover.cause != Cause::Forced
            && let Some(reason) = loss::exceeded_limit(view.group, loss)
        {
            return self.abort(view, out, failover, AbortKind::NoGoodReplica, format!("{address}: {reason}"));
        }
        if self.blocked_by_hook(view, out, deps.offsets, failover, true) {
            return;
        }
        let until = self.old_master_lease_end(view, deps.lease);
        if until > view.now {
            out.check_again_at(until);
            return;
        }
        if view.bugs.told_before_agreed && self.should_send(view, &address) {
            out.send(view, &address, view.promote_request(&address, failover.epoch));
        }
        let Some(chosen) = self.frozen.get(&address) else { return };
        if failover.standby.as_ref().is_some_and(|standby| standby.run_id != chosen.run_id) {
            let reason = format!("{address} restarted before its promotion completed");
            return self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
        }
        // If the promotion rule is met, a synchronous master has not acknowledged what only it holds.
        let has_every_write = is_lossless && rule == Rule::Met;
        let risk = risk.or_else(|| self.newer_copy(view, failover, chosen).filter(|_| !has_every_write));
        let risk = risk.or_else(|| risk_of_stale_sync_set(view));
        let risks = risk.into_iter().chain(differing_replica::risk(view.group, failover, &address));
        let risk = risks.reduce(|first, second| format!("{first}; {second}"));
        let holds = |frozen: &FrozenReplica| frozen.holds(view.group);
        let equals = self
            .frozen
            .iter()
            .filter(|(a, frozen)| **a != address && holds(frozen) == Some(offset))
            .filter(|(_, frozen)| frozen.beyond(view.group) >= chosen.beyond(view.group))
            .filter(|(_, frozen)| frozen.lacks_durability(view.group).is_none())
            .map(|(a, frozen)| (a.clone(), frozen.run_id.clone()))
            .collect();
        let offsets: Vec<(Address, Offset)> =
            self.frozen.iter().map(|(a, frozen)| (a.clone(), frozen.offset)).collect();
        out.propose(Decision::Promote {
            group: view.group.name.clone(),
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
                .filter(|history| view.group.history.as_ref() != Some(history) && holds(chosen).is_some()),
            apart: holds(chosen).is_none(),
        });
        self.remember_preferred(view, out, failover, &address, offset);
    }

    /// Whether a stock master restarted with less than a replica has under an uncommitted replication ID. This
    /// happens when the previous master process exited before its replication ID was committed, or when
    /// the replica restarted from an append-only file.
    fn uncommitted_copy_has_more(&self, view: &GroupView) -> bool {
        let Some(master) = self.stopped_master.as_ref().filter(|_| !view.group.bundled) else {
            return false;
        };
        let has_keys = |(address, copy): (&Address, &FrozenReplica)| {
            let is_ours = !is_foreign_replica(view, address) && !took_foreign_data(view, copy);
            // Clients may have written to an empty master before it was frozen.
            let has_more = copy.keys > master.keys && (master.keys == 0 || master.began_empty);
            is_ours && (has_more || copy.is_ahead_of_loaded(master)) && copy.history != master.history
        };
        master.holds(view.group).is_none() && self.frozen.iter().any(has_keys)
    }

    /// Whether the best server that was read has every write that a synchronous master acknowledged.
    fn is_lossless(&self, view: &GroupView) -> bool {
        lossless::hold_every_acknowledged_write(view.group, self.stopped_master.as_ref(), &self.frozen)
    }

    fn unread_replicas(&self, view: &GroupView) -> UnreadReplicas {
        UnreadReplicas::of(view.group, self.stopped_master.as_ref(), &self.frozen)
    }

    /// Whether the old master was read and holds more than every frozen replica.
    fn master_is_newest(&self, view: &GroupView) -> bool {
        let newest = self.frozen.values().filter_map(|frozen| frozen.recency(view.group)).max();
        self.stopped_master.as_ref().is_some_and(|master| master.recency(view.group) > newest)
    }

    /// Describes a copy that will be overwritten although it holds writes that the successor lacks.
    fn newer_copy(&self, view: &GroupView, failover: &Failover, chosen: &FrozenReplica) -> Option<String> {
        let master = self.stopped_master.as_ref().filter(|_| master_may_stay(view, failover.cause));
        let (had, has) = (master.and_then(|master| master.holds(view.group)), chosen.holds(view.group));
        if let Some((had, has)) = had.zip(has).filter(|(had, has)| had > has) {
            return Some(format!("{} holds {} more", view.group.master, format_byte_count(had - has)));
        }
        // Skip copies with the restarted master's replication ID: their writes are reported as divergent
        // writes when the master is resynced.
        let restarted = master.filter(|master| Some(&master.run_id) != view.group.run_id.as_ref());
        let all = self.frozen.iter().chain(master.map(|master| (&view.group.master, master)));
        let others =
            all.filter(|(_, copy)| restarted.is_none_or(|restarted| restarted.history != copy.history));
        successor::loss_on_other_branch(view.group, others, chosen)
    }

    /// Whether no frozen replica holds more than the restarted master.
    fn master_holds_most(&self, view: &GroupView) -> bool {
        let held = |frozen: &FrozenReplica| frozen.holds(view.group);
        let most = self.frozen.values().filter_map(held).max();
        self.stopped_master.as_ref().is_some_and(|master| held(master) >= most)
    }

    /// Whether any connected replica has not yet confirmed its freeze.
    fn has_unfrozen_connected_replicas(&self, view: &GroupView) -> bool {
        let linked = |address: &Address| view.registry.get(address).is_some_and(Instance::may_answer);
        view.group.replicas.iter().any(|address| linked(address) && !self.frozen.contains_key(address))
    }

    /// When the old master's write lease has certainly expired, whether granted by a sentinel or renewed by
    /// acknowledgements of the now frozen replicas. A fenced master acknowledges nothing, so it needs no
    /// wait.
    fn old_master_lease_end(&self, view: &GroupView, lease: &LeaseTracker) -> Instant {
        if !view.group.bundled || self.stopped_master.is_some() || view.bugs.lease_not_awaited {
            return view.now;
        }
        let Some(authority) = view.authority else { return view.now };
        let by_replicas = self.frozen.values().filter_map(|f| f.heard_at).max();
        // In `available` mode, a replica may have renewed the lease and then restarted, losing the time of
        // that renewal. The freeze time is used instead.
        let fenced = self.frozen.values().filter(|f| !f.has_damaged_files);
        let restarted = fenced.map(|f| f.at).min().filter(|_| !view.group.settings.safe());
        let by_replicas = by_replicas.or(restarted);
        // The master uses the last lease length it received, possibly from another leader.
        let granted = authority.lease + lease.earlier_excess();
        let lease_length =
            if lease.has_acknowledged(&view.group.master) { granted } else { authority.longest };
        let validity = lease::ack_validity_in(view.group.certain_durability(), lease_length);
        let renewed_until = by_replicas.map(|at| at + with_margin(validity));
        lease.end().max(renewed_until.unwrap_or(view.now))
    }

    /// Whether every server that may hold acknowledged writes, including the restarted master, was read after
    /// its restart or freeze. Data that none of them has is gone, so waiting is pointless: the best copy is
    /// taken and the risk is reported.
    fn all_copies_read(&self, view: &GroupView, failover: &Failover) -> bool {
        let master_was_read = master_may_stay(view, failover.cause) && self.stopped_master.is_some();
        (master_was_read || copies::master_moved(view.group, &self.frozen))
            && self.unread_replicas(view).awaited.is_empty()
    }

    /// Keeps the restarted master in its role if it holds at least as much as every relevant replica. Returns
    /// whether it did.
    fn reconfirm(
        &self,
        view: &GroupView,
        out: &mut Output,
        offsets: &OffsetHistory,
        failover: &Failover,
    ) -> bool {
        let Some(master) = &self.stopped_master else { return false };
        // A master that was made a replica may be behind another replica of the same new master.
        let behind = |replica: &FrozenReplica| replica.recency(view.group) > master.recency(view.group);
        let overtaken = failover.cause == Cause::WrongRole && self.frozen.values().any(behind);
        let stays = view.bugs.restarted_master_kept
            || (!overtaken
                && !self.uncommitted_copy_has_more(view)
                && successor::may_stay(view.group, master, &self.frozen));
        if stays {
            // Unreachable replicas may hold more than the master loaded from disk.
            let risk = self.unread_replicas(view).risk().or_else(|| self.newer_copy(view, failover, master));
            self.keep_master(view, out, offsets, failover, risk);
        }
        stays
    }

    /// With the automatic failover limit reached, either the restarted master keeps its role or the attempt
    /// aborts.
    fn keep_master_or_abort(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        offsets: &OffsetHistory,
        failover: &Failover,
    ) {
        let all_read = self.stopped_master.is_some() && self.unread_replicas(view).awaited.is_empty();
        if (!all_read && view.now.since(self.since) < freeze_limit(self))
            || self.reconfirm(view, out, offsets, failover)
        {
            return;
        }
        let reason = "the restarted master has less data than its replicas, and the automatic failover limit is reached";
        self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
    }

    fn keep_master(
        &self,
        view: &GroupView,
        out: &mut Output,
        offsets: &OffsetHistory,
        failover: &Failover,
        risk: Option<String>,
    ) {
        let Some(master) = &self.stopped_master else { return };
        let held = master.holds(view.group).or_else(|| (master.offset == 0).then_some(0));
        let lost = held.and_then(|held| offsets.writes_beyond(view.group, held));
        // Writes that were observed but never acknowledged are no loss.
        let is_lossless = self.is_lossless(view);
        let lost = lost.filter(|_| !is_lossless);
        let risk = risk.filter(|_| !is_lossless).or_else(|| {
            let bytes = format_byte_count(lost.filter(|bytes| *bytes > 0)?);
            Some(format!(
                "it restarted with {bytes} of its previously observed writes missing, and no replica has more data"
            ))
        });
        // The last acknowledged writes were in the memory of these replicas.
        let members = &view.group.sync_set().members;
        let is_same_process =
            |(at, run): (&Address, &RunId)| self.frozen.get(at).is_some_and(|f| f.run_id == *run);
        let restart_note = match is_lossless || members.is_empty() || members.iter().any(is_same_process) {
            true => "",
            false => "; all of them restarted too, so writes not saved to disk are lost",
        };
        // A frozen stock master starts yet another replication ID, but replicas and their snapshots may keep this one.
        let uncommitted = master.history.clone().filter(|history| !view.group.has_had(history));
        if let Some(history) = uncommitted
            && master.holds(view.group).is_some()
            && !view.group.bundled
            && view.feature_level >= IDENTITY_LEVEL
            && view.master_info().is_some_and(InstanceInfo::is_frozen)
        {
            let branch = Ancestor::new(history, master.offset);
            out.propose(Decision::Branch { group: view.group.name.clone(), branch });
        }
        let swap_advice = misplaced::swap_advice(view.group, view.registry).unwrap_or_default();
        if !swap_advice.is_empty() && view.feature_level >= LAST_COPY_LEVEL {
            out.propose(Decision::UnidentifiedMaster {
                group: view.group.name.clone(),
                run_id: master.run_id.clone(),
            });
        }
        out.propose(Decision::Reconfirm {
            group: view.group.name.clone(),
            epoch: failover.epoch,
            run_id: master.run_id.clone(),
            reason: format!(
                "restarted with offset {}; none of {} replicas has more{restart_note}{swap_advice}",
                master.offset,
                self.frozen.len()
            ),
            lost,
            risk,
        });
    }
}

/// Whether this replica has resynced from an unrelated server that took over one of the group's addresses.
fn took_foreign_data(view: &GroupView, copy: &FrozenReplica) -> bool {
    let known = view.group.instances().filter_map(|address| view.registry.get(address));
    let foreign = known.filter(|instance| instance.ownership.foreign().is_some());
    foreign
        .filter_map(|instance| instance.facts.as_ref()?.history.as_ref())
        .any(|theirs| copy.history.iter().chain(&copy.history2).any(|own| own == theirs))
}

/// Whether the master's data counts in the selection: it is alive and lost only its role. A bundled
/// master with an unexpected role was reconfigured by another fleet, so it does not count.
pub(super) fn master_may_stay(view: &GroupView, cause: Cause) -> bool {
    let other = |info: &InstanceInfo| info.run_id != view.group.run_id;
    let forced = cause == Cause::Forced && view.master_info().is_some_and(other);
    let restarted = cause == Cause::Restarted || forced;
    !view.master_is_foreign() && (restarted || (cause == Cause::WrongRole && !view.group.bundled))
}

/// After a recovery, the sync set may lack changes that the lost majority committed. The promotion rule then
/// does not guarantee that writes confirmed by `WAIT` survive.
fn risk_of_stale_sync_set(view: &GroupView) -> Option<String> {
    view.group
        .has_recovered_sync_set()
        .then(|| "the sync set is from before the recovery and may be out of date".to_owned())
}

/// Whether a forced failover may promote this replica although its data looks foreign. A stock replica that
/// restarted from an AOF has none of the group's replication IDs, and a restarted sentinel has no record of
/// its keys. After a recovery it may still be the only copy, so it is accepted unless it is known to belong
/// to another group.
fn may_be_last_copy(view: &GroupView, address: &Address) -> bool {
    view.group.has_recovered_sync_set()
        && view.registry.get(address).is_some_and(|server| server.ownership.is_ours())
}
