//! Selects the successor among the frozen replicas. The attempt may instead abort, or keep a restarted master.
//! `next_step` decides which, from the facts that are gathered here.

use super::attempt::{Dependencies, FailoverAttempt};
use super::loss::OffsetHistory;
use super::next_step::{MasterCopy, NextStep, Readings, Waited, next_step};
use super::promotion::Successor;
use super::restarted_master::{discount_stale_replicas, incomparable_copy};
use super::successor::{self, Choice};
use super::{forced, refusal};
use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, Offset, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Ancestor, Failover, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::{self, Coverage, Evidence};
use crate::sentinel::monitor::servers::misplaced;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// How long to wait for the remaining reachable replicas once the promotion rule is met.
const LATE_REPLICA_WAIT: Duration = Duration::from_millis(500);
/// How long to wait for enough frozen replicas before aborting the attempt.
const FREEZE_LIMIT: Duration = Duration::from_secs(3);

impl FailoverAttempt {
    pub(super) fn choose(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) {
        if let Some(master) = self.stopped_master.as_ref().filter(|_| !self.has_pending_replica(view)) {
            discount_stale_replicas(view, deps.offsets, master, &mut self.frozen);
        }
        let coverage = self.coverage(view);
        let rule = &coverage.rule;
        if self.is_kept_by_injected_bug(view) {
            return self.keep_master(view, out, deps.offsets, failover, None);
        }
        let began_at = *self.freeze_began.get_or_insert(view.now);
        let forced_choice =
            (failover.cause == Cause::Forced).then(|| self.forced_choice(view.group, failover));
        // Only a slow replica can still make this attempt succeed.
        if matches!(forced_choice, Some(Choice::NoCandidate(_)))
            && self.has_pending_replica(view)
            && self.waited(view, began_at) < Waited::Fully
        {
            return;
        }
        let since = if *rule == Rule::Met { *self.rule_met_at.get_or_insert(view.now) } else { began_at };
        let last_resort = self.last_resort(view, failover, &coverage);
        let incomparable = incomparable_copy(view, self.stopped_master.as_ref(), &self.frozen);
        let readings = Readings {
            has_candidate: last_resort.is_some() || !self.holders(view).is_empty(),
            has_incomparable_copy: incomparable.is_some(),
            ..self.readings(view, failover, &coverage, since)
        };
        let risk = match next_step(&readings) {
            NextStep::Wait => return,
            NextStep::KeepMaster => return self.reconfirm(view, out, deps.offsets, failover),
            NextStep::KeepMasterByForce => {
                return self.keep_master(view, out, deps.offsets, failover, Some(rule.explain()));
            }
            NextStep::RefuseIncomparable => {
                return self.refuse(view, out, deps, failover, incomparable.unwrap_or_default().to_string());
            }
            NextStep::RefuseUnmetRule => {
                let finding = refusal::unmet_rule(view, deps.refusals, rule, &self.frozen, failover.cause);
                return self.refuse(view, out, deps, failover, finding.to_string());
            }
            NextStep::Promote { is_at_risk } => is_at_risk.then(|| rule.explain()),
        };
        let choose =
            || successor::choose(view.group, &self.frozen, failover.wanted(), readings.prefers_availability);
        let (address, offset) = match (forced_choice.unwrap_or_else(choose), last_resort) {
            (Choice::Promote(address, offset), _) | (Choice::NoCandidate(_), Some((address, offset))) => {
                (address, offset)
            }
            (Choice::NoCandidate(reason), None) => {
                if !self.catch_up_from_ineligible(view, out, deps.roles, failover) {
                    self.refuse(view, out, deps, failover, reason);
                }
                return;
            }
        };
        // If the promotion rule is met, a synchronous master has not acknowledged what only it holds.
        let has_every_write = readings.is_lossless && readings.is_rule_met;
        self.propose_promotion(
            view,
            out,
            deps,
            failover,
            Successor { address, offset, risk, has_every_write },
        );
    }

    fn readings(
        &self,
        view: &GroupView,
        failover: &Failover,
        coverage: &Coverage,
        since: Instant,
    ) -> Readings {
        let (is_rule_met, is_lossless) = (coverage.rule == Rule::Met, coverage.is_lossless);
        let has_restarted = failover.cause == Cause::Restarted;
        let master = master_may_stay(view, failover.cause).then(|| match &self.stopped_master {
            None => MasterCopy::Unread,
            Some(master) if self.may_keep(view, failover, coverage, master) => MasterCopy::Best,
            Some(_) if self.master_holds_most(view) => MasterCopy::BestOfThoseRead,
            Some(_) => MasterCopy::Behind,
        });
        // With the rule met, only a restarted master that is about to answer is worth a wait.
        let will_answer = has_restarted && view.master_info().is_some_and(|info| !info.loading);
        // A master that cannot provide the group's durability is not kept for unacknowledged writes.
        let is_unfit = self.stopped_master.as_ref().is_some_and(|m| m.lacks_durability(view.group).is_some());
        // The replicas may be arbitrarily stale if the master wrote without them. Only an operator accepts that.
        let may_be_stale = view.group.may_have_acknowledged_alone() && !is_lossless;
        Readings {
            is_rule_met,
            is_lossless,
            is_all_read: self.can_fall_back
                || (self.all_copies_read(view, failover, coverage) && !may_be_stale),
            has_awaited: coverage.awaits_replicas(),
            is_forced: failover.cause == Cause::Forced,
            prefers_availability: !view.group.settings.safe(),
            master: master.filter(|copy| *copy != MasterCopy::Unread || !is_rule_met || will_answer),
            prefers_master: (has_restarted || self.master_is_newest(view)) && !(is_unfit && is_lossless),
            has_pending_replica: self
                .pending_replicas(view)
                .any(|at| !is_rule_met || !view.group.is_standby(at) || failover.wanted() == Some(at)),
            has_silent_replica: self.has_unfrozen_connected_replicas(view),
            waited: self.waited(view, since),
            ..Readings::default()
        }
    }

    fn waited(&self, view: &GroupView, since: Instant) -> Waited {
        match view.now.since(since) {
            time if time < self.timeout(LATE_REPLICA_WAIT, 3) => Waited::Briefly,
            // Long enough for a reconnect, an INFO and the freeze command.
            time if time < self.timeout(FREEZE_LIMIT, 10) => Waited::ForLateReplicas,
            _ => Waited::Fully,
        }
    }

    /// The frozen replicas that hold part of the group's replication history.
    fn holders(&self, view: &GroupView) -> BTreeMap<Address, RunId> {
        let holders = self.frozen.iter().filter(|(_, frozen)| frozen.holds(view.group).is_some());
        holders.map(|(address, frozen)| (address.clone(), frozen.run_id.clone())).collect()
    }

    pub(super) fn coverage(&self, view: &GroupView) -> Coverage {
        let evidence = Evidence::new(view.group, view.registry, self.stopped_master.as_ref(), &self.frozen);
        let coverage = coverage::assess(view.group, &evidence);
        Coverage { rule: self.rule_of_injected_bug(view).unwrap_or(coverage.rule), ..coverage }
    }

    fn rule_of_injected_bug(&self, view: &GroupView) -> Option<Rule> {
        if view.bugs.rule_ignored && !self.holders(view).is_empty() {
            return Some(Rule::Met);
        }
        let named = |(address, run): (Address, RunId)| {
            let known = view.group.sets.iter().find_map(|set| set.members.get(&address));
            (address, known.cloned().unwrap_or(run))
        };
        let rule = || view.group.promotion_rule(&self.holders(view).into_iter().map(named).collect());
        view.bugs.restarted_members_count.then(rule)
    }

    fn is_kept_by_injected_bug(&self, view: &GroupView) -> bool {
        let best = || self.frozen.values().map(|frozen| frozen.offset).max();
        self.stopped_master.as_ref().is_some_and(|master| {
            view.bugs.restarted_master_kept
                || (view.bugs.old_master_competes && Some(master.offset) >= best())
        })
    }

    fn has_pending_replica(&self, view: &GroupView) -> bool {
        self.pending_replicas(view).next().is_some()
    }

    fn pending_replicas<'a>(&'a self, view: &'a GroupView) -> impl Iterator<Item = &'a Address> {
        let is_reachable =
            |server: &Instance| server.may_answer() && !sdown::down(server, view.group, view.now);
        view.group.replicas.iter().filter(move |address| {
            view.registry.get(address).is_some_and(is_reachable) && !self.frozen.contains_key(address)
        })
    }

    /// The successor if no replica holds the committed replication history, and no better copy will be found.
    fn last_resort(
        &self,
        view: &GroupView,
        failover: &Failover,
        coverage: &Coverage,
    ) -> Option<(Address, Offset)> {
        let group = view.group;
        // By forcing the failover, an operator accepts the loss: a server with some data is better than none.
        let forced = failover.cause == Cause::Forced;
        // A stock replica without the group's replication ID may have resynced from an unrelated server that took over
        // the master's address.
        let is_available =
            !group.settings.safe() && view.master().is_none_or(|master| master.ownership.foreign().is_none());
        // An empty master is better than none once the absent servers are down. A master that answers with errors is
        // not absent, and still has the data.
        let gives_up = is_available
            && group.down.contains(&group.master)
            && !view.master().is_some_and(sdown::is_refusing_service)
            && !coverage.awaits_replicas();
        // Replicas that have not resynced since a stock master's restart still have the writes that they confirmed.
        let before_restart = successor::best_before_restart(group, &self.frozen)
            .filter(|(address, _)| failover.wanted().is_none_or(|wanted| wanted == address));
        if before_restart.is_some()
            && !forced
            && (coverage.rule == Rule::Met || self.can_fall_back)
            && self.holders(view).is_empty()
        {
            return before_restart;
        }
        let no_better_copy = forced
            || gives_up
            || (is_available && !group.bundled)
            || (self.all_copies_read(view, failover, coverage)
                && (group.bundled || self.uncommitted_copy_has_more(view)));
        if !no_better_copy || !self.holders(view).is_empty() {
            return None;
        }
        let candidates = self.candidates(failover);
        let own = forced::promotable(view, &candidates, false);
        let best =
            if forced { forced::last_resort(view, &candidates) } else { successor::last_resort(group, &own) };
        best.or_else(|| successor::empty_replica(group, &own).filter(|_| gives_up))
    }

    fn refuse(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
        reason: String,
    ) {
        deps.retry.note_no_eligible_replica(&self.frozen, self.stopped_master.is_some());
        self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
    }

    /// Whether a stock master restarted with less than a replica has under an uncommitted replication ID. This
    /// happens when the previous master process exited before its replication ID was committed or before the replica
    /// had resynced, or when the replica restarted from an append-only file.
    fn uncommitted_copy_has_more(&self, view: &GroupView) -> bool {
        let Some(master) = self.stopped_master.as_ref().filter(|_| !view.group.bundled) else {
            return false;
        };
        let has_keys = |(address, copy): (&Address, &FrozenReplica)| {
            let is_ours = view.standing(address).may_be_promoted(copy, false);
            // Clients may have written to an empty master before it was frozen.
            let has_more = copy.keys > master.keys && (master.keys == 0 || master.began_empty);
            is_ours && (has_more || copy.is_ahead_of_loaded(master)) && copy.history != master.history
        };
        master.holds(view.group).is_none() && (self.can_fall_back || self.frozen.iter().any(has_keys))
    }

    /// Whether the old master was read and holds more than every frozen replica.
    fn master_is_newest(&self, view: &GroupView) -> bool {
        let newest = self.frozen.values().filter_map(|frozen| frozen.recency(view.group)).max();
        self.stopped_master.as_ref().is_some_and(|master| master.recency(view.group) > newest)
    }

    /// Describes a copy that will be overwritten although it holds writes that the successor lacks.
    pub(super) fn newer_copy(
        &self,
        view: &GroupView,
        failover: &Failover,
        chosen: &FrozenReplica,
    ) -> Option<String> {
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

    /// Whether every server that may hold acknowledged writes, including the restarted master, was read after
    /// its restart or freeze. Data that none of them has is gone, so waiting is pointless: the best copy is
    /// taken and the risk is reported.
    fn all_copies_read(&self, view: &GroupView, failover: &Failover, coverage: &Coverage) -> bool {
        let master_was_read = master_may_stay(view, failover.cause) && self.stopped_master.is_some();
        (master_was_read || coverage.has_master_moved) && !coverage.awaits_replicas()
    }

    /// Whether the master holds at least as much as every relevant replica.
    fn may_keep(
        &self,
        view: &GroupView,
        failover: &Failover,
        coverage: &Coverage,
        master: &FrozenReplica,
    ) -> bool {
        // A master that was made a replica may be behind another replica of the same new master.
        let behind = |replica: &FrozenReplica| replica.recency(view.group) > master.recency(view.group);
        let overtaken = failover.cause == Cause::WrongRole && self.frozen.values().any(behind);
        let accepts_loss = !view.group.settings.safe() && master.holds(view.group) > Some(0);
        !overtaken
            && (accepts_loss || !coverage.awaits_replicas())
            && !self.uncommitted_copy_has_more(view)
            && successor::may_stay(view.group, master, &self.frozen)
    }

    fn reconfirm(&self, view: &GroupView, out: &mut Output, offsets: &OffsetHistory, failover: &Failover) {
        let Some(master) = &self.stopped_master else { return };
        // Unreachable replicas may hold more than the master loaded from disk.
        let risk = self.coverage(view).unread.risk().or_else(|| self.newer_copy(view, failover, master));
        self.keep_master(view, out, offsets, failover, risk);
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
        let is_lossless = self.coverage(view).is_lossless;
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
        let shared = match (view.group.bundled, master.holds(view.group)) {
            (false, Some(_)) if view.master_info().is_some_and(InstanceInfo::is_frozen) => {
                Some(master.offset)
            }
            // Hello messages raise the offset of a server without a state file, although it has none of our stream.
            (true, None | Some(0)) if master.offset > 0 && master.keys == 0 => Some(0),
            _ => None,
        };
        if let Some((history, up_to)) = uncommitted.zip(shared) {
            let branch = Ancestor::new(history, up_to);
            out.propose(Decision::Branch { group: view.group.name.clone(), branch });
        }
        let swap_advice = misplaced::swap_advice(view.group, view.registry).unwrap_or_default();
        if !swap_advice.is_empty() {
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

/// Whether the master's data counts in the selection: it is alive and lost only its role. A bundled
/// master with an unexpected role was reconfigured by another fleet, so it does not count.
pub(super) fn master_may_stay(view: &GroupView, cause: Cause) -> bool {
    let other = |info: &InstanceInfo| info.run_id != view.group.run_id;
    let forced = cause == Cause::Forced && view.master_info().is_some_and(other);
    let restarted = cause == Cause::Restarted || forced;
    !view.master_is_foreign() && (restarted || (cause == Cause::WrongRole && !view.group.bundled))
}
