//! Chooses the surviving copy. Every reason to wait, keep the master, promote a replica, catch up or refuse is here.
//!
//! [`decide`] is pure. An attempt calls it with frozen copies and carries out the answer. The trigger, the forecast,
//! `EXPLAIN` and the remedies call it with the last INFO, through `preview`.
//!
//! It asks three questions in order: whether the master's own state settles the matter, whether enough servers were
//! read to choose between the master and its replicas, and which replica takes over.

use super::copies::{GroupCopies, Master};
use super::next_step::{AttemptTimes, Awaited, Kept, NextStep, Promotion, Refusal, Request, Waited};
use super::successor::{self, Choice};
use super::{differing_replica, loss, modified_master, restarted_master, risk, unknown_master};
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::disks;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::coverage::Copies;
use NextStep::{CatchUp, Keep, Promote, Refuse, Wait};

/// A master whose replicas lag by less is replaced at once. `appendfsync everysec` gives up as much.
const LAG_MAX: Duration = Duration::from_secs(1);
/// A server that works has answered by then.
const REPLY_WAIT: Limit = Limit { floor: Duration::from_millis(500), round_trips: 3 };
/// Long enough for a reconnect, an INFO and the freeze command.
const RECONNECT_WAIT: Limit = Limit { floor: Duration::from_secs(3), round_trips: 10 };
/// For a catch-up from a replica that can also be promoted itself.
const OPTIONAL_CATCH_UP_WAIT: Limit = Limit { floor: Duration::from_secs(5), round_trips: 20 };
/// For the catch-up of a forced failover to begin. By default, Redis delays a full sync by 5 s.
const FORCED_CATCH_UP_WAIT: Limit = Limit { floor: Duration::from_secs(10), round_trips: 20 };

#[derive(Clone, Copy)]
struct Limit {
    floor: Duration,
    round_trips: u32,
}

impl Limit {
    fn at(self, times: AttemptTimes) -> Duration {
        self.floor.max(times.round_trip * self.round_trips)
    }
}

pub(super) fn decide(group: &Group, copies: &GroupCopies, request: Request, waited: Waited) -> NextStep {
    let input = Input { group, copies, request, waited };
    let step = input.by_master_state().unwrap_or_else(|| input.by_copies());
    debug_assert!(input.keeps_best_copy(&step), "{step:?} gives up a better copy");
    step
}

/// The answer of [`decide`], if it needs no frozen replica.
pub(super) fn decide_before_freeze(
    group: &Group,
    copies: &GroupCopies,
    request: Request,
    waited: Waited,
) -> Option<NextStep> {
    Input { group, copies, request, waited }.by_master_state()
}

/// Whether the master's data is compared with that of the replicas: it is alive and lost only its role. A bundled
/// master with an unexpected role was reconfigured by another fleet, so it does not count.
pub(super) fn is_master_compared(group: &Group, master: &Master, cause: Cause) -> bool {
    !master.is_foreign()
        && match cause {
            Cause::Restarted => true,
            Cause::Silent | Cause::Crashed | Cause::Forced => {
                master.info().is_some_and(|info| info.run_id != group.run_id)
            }
            Cause::WrongRole => !group.bundled,
            Cause::Manual => false,
        }
}

/// How the master's own data compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterRank {
    NotCompared,
    Unread,
    /// A replica has more.
    Behind,
    /// It has as much as those read, but an unread server may have more.
    BestOfThoseRead,
    Best,
}

struct Input<'a> {
    group: &'a Group,
    copies: &'a GroupCopies<'a>,
    request: Request<'a>,
    waited: Waited,
}

/// Does the master's own state settle the matter?
impl Input<'_> {
    fn by_master_state(&self) -> Option<NextStep> {
        let (master, cause) = (&self.copies.master, self.request.cause);
        let observed = self.copies.observed;
        if master.is_back && matches!(cause, Cause::Silent | Cause::Crashed | Cause::WrongRole) {
            return Some(Keep(Kept::Unchanged));
        }
        // It returns together with its replicas after a partition, and their replies must not overtake its own.
        if master.has_just_answered && cause == Cause::Silent && self.has_just_begun() {
            return Some(Wait(Awaited::MasterReply));
        }
        if let Some(run_id) = master.aof.has_whole_file.as_ref().filter(|_| !cause.planned()) {
            return Some(Keep(Kept::WholeAof(run_id.clone())));
        }
        if self.may_return_with_more() {
            return Some(Wait(Awaited::MasterReturn));
        }
        if unknown_master::refusal(self.group, observed.registry).is_some() {
            return Some(Refuse(Refusal::UnknownMaster));
        }
        self.by_modified_files().or_else(|| {
            let has_no_disk = self.may_master_recover()
                && disks::no_successor_can_write(self.group, observed.registry, observed.now);
            has_no_disk.then_some(Refuse(Refusal::FullDisks))
        })
    }

    /// An asynchronous master may have acknowledged writes that its replicas lack, if it has served alone, they lag, or
    /// they have been shut down. It gets down-after to start, counted from their return if they have restarted, and then
    /// the time to load.
    fn may_return_with_more(&self) -> bool {
        let Waited::ForMaster(silence) = self.waited else { return false };
        let (group, master) = (self.group, &self.copies.master);
        let has_returned = self.request.cause == Cause::Restarted && !master.is_loading();
        if has_returned
            || !self.is_rule_met()
            || !group.settings.safe()
            || !group.certain_durability().is_async()
        {
            return false;
        }
        let keeps_writes = if group.bundled {
            self.copies.observed.offsets.master_has_aof()
        } else {
            master.aof.could_keep_role
        };
        let has_more =
            group.needed_former_sets().is_some() || (keeps_writes && self.copies.all_replicas_lag(LAG_MAX));
        let mut waits = self.copies.restarted_members().chain(has_more.then_some(silence));
        waits.any(|wait| master.is_loading() || wait < group.settings.down_after())
    }

    /// Files that changed while the master was stopped may be an operator's rescue or damage, and the sentinels cannot
    /// tell which. While a replica has unchanged data, both copies are left alone until an operator forces a failover.
    fn by_modified_files(&self) -> Option<NextStep> {
        let (group, master, registry) = (self.group, &self.copies.master, self.copies.observed.registry);
        let has_other_history =
            master.copy.as_ref().is_some_and(|copy| copy.synced && copy.holds(group).is_none());
        if has_other_history && master.info().is_some_and(|info| info.loading) {
            // Its last INFO is from before it had checked its files.
            return Some(Wait(Awaited::MasterLoad));
        }
        if self.request.target == Some(&group.master) {
            return Some(match master.copy {
                _ if !master.has_modified_files() => Refuse(Refusal::MasterNotModified),
                None => Wait(Awaited::MasterCopy),
                Some(_) => Keep(Kept::ChosenFiles),
            });
        }
        if modified_master::has_unmodified_replica(group, registry) {
            let needs_operator = group.settings.safe() && modified_master::has_modified_keys(group, registry);
            return (needs_operator && !self.is_forced()).then_some(Refuse(Refusal::ModifiedMaster));
        }
        let is_only_copy = self.request.cause == Cause::Restarted
            && master.has_modified_files()
            && master.copy.as_ref().is_some_and(|copy| copy.keys > 0)
            && !self.copies.coverage.awaits_replicas();
        is_only_copy.then_some(Keep(Kept::OnlyFiles))
    }

    /// A master that still answers is not replaced by a server that could not write either.
    fn may_master_recover(&self) -> bool {
        self.request.cause == Cause::Silent && self.copies.master.is_refusing_service()
    }
}

/// Were enough servers read, and does the master or a replica have the best copy?
impl Input<'_> {
    fn by_copies(&self) -> NextStep {
        // A stock master that is back with its append-only file takes writes at once, so replacing it would lose them.
        let aof = &self.copies.master.aof;
        if aof.may_be_back && self.request.cause == Cause::Crashed && self.has_just_begun() {
            return Wait(Awaited::MasterConnection);
        }
        if aof.is_loading && self.attempt().is_some() {
            return Wait(Awaited::MasterLoad);
        }
        // If it has started as a replica, it is kept only for writes that no replica may have, or if a guard keeps it
        // from being replaced.
        if let Some(run_id) = aof.frozen_with_whole_file.as_ref().filter(|_| !self.request.cause.planned()) {
            let has_served_alone = self.group.needed_former_sets().is_some();
            let is_held = self.group.policy.pause.is_some() || self.group.policy.held.is_some();
            if is_held
                || !self.is_rule_met()
                || has_served_alone
                || self.copies.all_replicas_lag(Duration::ZERO)
            {
                let may_answer =
                    self.has_pending_replica() && self.is_within(REPLY_WAIT, |it| it.since_freeze);
                return if may_answer { Wait(Awaited::Freeze) } else { Keep(Kept::WholeAof(run_id.clone())) };
            }
        }
        let needs_slow_replica =
            self.is_forced() && self.has_pending_replica() && matches!(self.choice(), Choice::NoCandidate(_));
        if needs_slow_replica && self.is_within(RECONNECT_WAIT, |times| times.since_freeze) {
            return Wait(Awaited::Freeze);
        }
        if self.is_rule_met() { self.with_rule_met() } else { self.with_rule_unmet() }
    }

    /// The replicas that were read have every confirmed write. Others may have unconfirmed ones, which are worth a
    /// short wait.
    fn with_rule_met(&self) -> NextStep {
        let (group, master, rank) = (self.group, &self.copies.master, self.master_rank());
        let has_restarted = self.request.cause == Cause::Restarted;
        let will_master_answer =
            rank == MasterRank::Unread && has_restarted && master.info().is_some_and(|info| !info.loading);
        let will_replica_answer = self
            .copies
            .pending_replicas()
            .any(|at| !group.is_standby(at) || self.request.wanted() == Some(at));
        if (will_master_answer || will_replica_answer) && self.is_within(REPLY_WAIT, |it| it.since_rule_met) {
            return Wait(Awaited::Freeze);
        }
        let Some(copy) = master.copy.as_ref().filter(|_| rank == MasterRank::Best) else {
            return self.promote(None);
        };
        let is_newest = self.replicas().values().all(|replica| copy.recency(group) > replica.recency(group))
            && copy.recency(group).is_some();
        // A master that cannot provide the group's durability is not kept for unacknowledged writes.
        let is_unfit = copy.lacks_durability(group).is_some() && self.copies.coverage.is_lossless;
        if (has_restarted || is_newest) && !is_unfit { self.keep_best(copy) } else { self.promote(None) }
    }

    /// A server that was not read may have the only copy of a confirmed write.
    fn with_rule_unmet(&self) -> NextStep {
        let (copies, coverage, rank) = (self.copies, &self.copies.coverage, self.master_rank());
        let is_within = |limit| self.is_within(limit, |times| times.since_freeze);
        let has_pending_replica = self.has_pending_replica();
        let is_comparison_incomplete =
            rank == MasterRank::Unread || (rank != MasterRank::NotCompared && has_pending_replica);
        if is_comparison_incomplete && is_within(REPLY_WAIT) {
            return Wait(Awaited::Freeze);
        }
        if let Some(address) = restarted_master::incomparable_copy(copies).filter(|_| !self.is_forced()) {
            return Refuse(Refusal::IncomparableCopy(address.clone()));
        }
        if let Some(copy) = copies.master.copy.as_ref().filter(|_| rank == MasterRank::Best) {
            return self.keep_best(copy);
        }
        if !self.accepts_unmet_rule() {
            // Nothing can be promoted anyway, so a server that may still answer gets the longer wait.
            let limit = if copies.has_unread_connected_replica() { RECONNECT_WAIT } else { REPLY_WAIT };
            return if is_within(limit) { Wait(Awaited::Freeze) } else { Refuse(Refusal::UnmetRule) };
        }
        if has_pending_replica && is_within(REPLY_WAIT) {
            return Wait(Awaited::Freeze);
        }
        if self.has_running_master_with_more() {
            return Refuse(Refusal::RunningMasterHasMore);
        }
        if self.is_forced() && rank == MasterRank::BestOfThoseRead {
            // A replica that has only just gone silent may hold more.
            return match coverage.awaits_replicas() && is_within(RECONNECT_WAIT) {
                true => Wait(Awaited::Freeze),
                false => Keep(Kept::BestCopy { risk: Some(coverage.rule.explain()) }),
            };
        }
        match copies.best_offset().is_some() || self.last_resort().is_some() {
            true => self.promote((!coverage.is_lossless).then(|| coverage.rule.explain())),
            false => Refuse(Refusal::NoData),
        }
    }

    /// A forced failover takes the best reachable copy too, unless the operator named the successor.
    fn has_running_master_with_more(&self) -> bool {
        let (group, master) = (self.group, &self.copies.master);
        let running = master.copy.as_ref().filter(|copy| Some(&copy.run_id) == group.run_id.as_ref());
        self.is_forced()
            && self.request.target.is_none()
            && !master.is_refusing_service()
            && running.is_some_and(|copy| copy.keys > 0 && copy.holds(group) > self.copies.best_offset())
    }

    fn accepts_unmet_rule(&self) -> bool {
        // The replicas may be arbitrarily stale if the master wrote without them. Only an operator accepts that.
        let may_be_stale = self.group.may_have_acknowledged_alone() && !self.copies.coverage.is_lossless;
        self.is_forced()
            || !self.group.settings.safe()
            || self.can_fall_back()
            || (self.is_every_copy_read() && !may_be_stale)
    }

    /// Whether every server that may hold confirmed writes, including the restarted master, was read. Data that none of
    /// them has is gone, so waiting cannot bring it back.
    fn is_every_copy_read(&self) -> bool {
        let coverage = &self.copies.coverage;
        (self.compared_master().is_some() || coverage.has_master_moved) && !coverage.awaits_replicas()
    }

    /// Whether a stock master that kept its role after a restart can be replaced by a member with the data from before
    /// that restart. No other member is needed, because no client uses `WAIT`.
    fn can_fall_back(&self) -> bool {
        let is_member = |(address, _): (Address, Offset)| {
            self.replicas().get(&address).is_some_and(|copy| self.group.counts_process(&copy.run_id))
        };
        self.copies.master.aof.was_kept
            && successor::best_before_restart(self.group, self.replicas()).is_some_and(is_member)
    }

    fn master_rank(&self) -> MasterRank {
        let (group, replicas) = (self.group, self.replicas());
        if !is_master_compared(group, &self.copies.master, self.request.cause) {
            return MasterRank::NotCompared;
        }
        let Some(master) = &self.copies.master.copy else { return MasterRank::Unread };
        // A master that was made a replica may be behind another replica of the same new master.
        let is_overtaken = self.request.cause == Cause::WrongRole
            && replicas.values().any(|replica| replica.recency(group) > master.recency(group));
        let accepts_loss = !group.settings.safe() && master.holds(group) > Some(0);
        let is_best = !is_overtaken
            && (accepts_loss || !self.copies.coverage.awaits_replicas())
            && !self.uncommitted_copy_has_more()
            && successor::may_stay(group, master, replicas);
        match () {
            () if is_best => MasterRank::Best,
            () if master.holds(group) >= self.copies.best_offset() => MasterRank::BestOfThoseRead,
            () => MasterRank::Behind,
        }
    }

    /// Whether a stock master restarted with less than a replica has under an uncommitted replication ID. This
    /// happens when the previous master process exited before its replication ID was committed or before the replica
    /// had resynced, or when the replica restarted from an append-only file.
    fn uncommitted_copy_has_more(&self) -> bool {
        let Some(master) = self.copies.master.copy.as_ref().filter(|_| !self.group.bundled) else {
            return false;
        };
        let has_more = |copy: &FrozenReplica| {
            // Clients may have written to an empty master before it was frozen.
            let has_more_keys = copy.keys > master.keys && (master.keys == 0 || master.began_empty);
            (has_more_keys || copy.is_ahead_of_loaded(master)) && copy.history != master.history
        };
        master.holds(self.group).is_none()
            && (self.can_fall_back() || self.copies.promotable(self.replicas(), false).values().any(has_more))
    }

    fn keep_best(&self, master: &FrozenReplica) -> NextStep {
        let risk = self.copies.coverage.unread.risk();
        Keep(Kept::BestCopy { risk: risk.or_else(|| risk::newer_copy(self.copies, Some(master), master)) })
    }
}

/// Which replica takes over?
impl Input<'_> {
    fn promote(&self, unmet_rule: Option<String>) -> NextStep {
        let (address, offset) = match self.choice() {
            Choice::Promote(address, offset) => (address, offset),
            Choice::NoCandidate(reason) => match self.last_resort() {
                Some(replica) => replica,
                None => {
                    return self.catch_up_from_ineligible().unwrap_or(Refuse(Refusal::NoCandidate(reason)));
                }
            },
        };
        if let Some(step) = self.catch_up_despite_force(offset).or_else(|| self.avoid_differing(&address)) {
            return step;
        }
        if self.may_master_recover() && self.copies.disk_refuses_writes(&address) {
            return Refuse(Refusal::FullDisk(address));
        }
        let risk = unmet_rule.or_else(|| risk::better_replica(self.copies, offset));
        // If the promotion rule is met, a synchronous master has not acknowledged what only it holds.
        let has_every_write = self.copies.coverage.is_lossless && self.is_rule_met();
        if !self.is_forced()
            && (!has_every_write || risk.is_some())
            && let Some(reason) = loss::exceeded_limit(self.group, self.copies.loss(&address, offset))
        {
            return Refuse(Refusal::LossLimit { address, reason });
        }
        let chosen = &self.replicas()[&address];
        if self.request.standby.is_some_and(|standby| standby.run_id != chosen.run_id) {
            return Refuse(Refusal::StandbyRestarted(address));
        }
        let newer_copy = || risk::newer_copy(self.copies, self.compared_master(), chosen);
        let risk = risk.or_else(|| newer_copy().filter(|_| !has_every_write));
        let risk = risk::of_successor(self.group, self.request, &address, chosen, risk);
        Promote(Promotion { address, offset, risk })
    }

    /// The best replica that holds the committed replication history. One that the operator named is chosen even if
    /// another has more data. The leader's own standby is not.
    fn choice(&self) -> Choice {
        let (group, request) = (self.group, self.request);
        match request.wanted() {
            wanted if !self.is_forced() => {
                successor::choose(group, self.replicas(), wanted, !group.settings.safe())
            }
            Some(wanted) if !self.replicas().contains_key(wanted) => {
                Choice::NoCandidate(format!("{wanted} did not confirm that it stopped replicating"))
            }
            Some(standby) if request.target.is_none() => {
                successor::choose(group, self.replicas(), Some(standby), true)
            }
            target => successor::choose(group, &self.candidates(), target, true),
        }
    }

    /// The replicas that this request may promote.
    fn candidates(&self) -> Copies {
        let mut candidates = self.replicas().clone();
        candidates.retain(|address, _| {
            let has_failed = self.request.failed.is_some_and(|failed| failed.contains(address));
            !has_failed && self.request.wanted().is_none_or(|wanted| wanted == address)
        });
        // Priority 0 keeps a replica from being chosen for the operator, not by the operator.
        if let Some(named) = self.forced_target().and_then(|target| candidates.get_mut(target)) {
            named.priority = named.priority.max(1);
        }
        candidates
    }

    /// The successor if no replica holds the committed replication history, and no better copy will be found.
    fn last_resort(&self) -> Option<(Address, Offset)> {
        let (group, copies) = (self.group, self.copies);
        if copies.best_offset().is_some() {
            return None;
        }
        // Replicas that have not resynced since a stock master's restart still have the writes that they confirmed.
        let before_restart = successor::best_before_restart(group, self.replicas())
            .filter(|(address, _)| self.request.wanted().is_none_or(|wanted| wanted == address));
        if before_restart.is_some() && !self.is_forced() && (self.is_rule_met() || self.can_fall_back()) {
            return before_restart;
        }
        // A stock replica without the group's replication ID may have resynced from an unrelated server that took over
        // the master's address.
        let is_available = !group.settings.safe() && !copies.master.was_foreign();
        // An empty master is better than none once the absent servers are down. A master that answers with errors, or
        // has returned during the attempt, is not absent and may still have the data.
        let gives_up = is_available
            && group.down.contains(&group.master)
            && !copies.master.is_refusing_service()
            && !(copies.master.copy.is_none() && copies.has_master_restarted())
            && !copies.coverage.awaits_replicas();
        let has_no_better_copy = self.is_forced()
            || gives_up
            || (is_available && !group.bundled)
            || (self.is_every_copy_read() && (group.bundled || self.uncommitted_copy_has_more()));
        if !has_no_better_copy {
            return None;
        }
        let candidates = self.candidates();
        let own = copies.promotable(&candidates, false);
        let most_data = |replicas: &Copies| successor::last_resort(group, replicas, self.forced_target());
        // An operator overrides the guess that data is foreign, but it must not replace a copy of the group's.
        let guessed_foreign =
            || most_data(&copies.promotable(&candidates, true)).filter(|_| self.is_forced());
        // A master that has restarted empty at its own address is kept instead.
        let is_all_lost = copies.coverage.has_master_moved
            && self.is_every_copy_read()
            && self.replicas().values().chain(&copies.master.copy).all(|copy| copy.keys == 0);
        most_data(&own)
            .or_else(guessed_foreign)
            .or_else(|| successor::empty_replica(group, &own).filter(|_| gives_up || is_all_lost))
    }

    /// Only a replica that may not be promoted, as with priority 0 or in maintenance, has the newest writes.
    fn catch_up_from_ineligible(&self) -> Option<NextStep> {
        let (source, target) = successor::tail_transfer(self.group, self.replicas(), self.request.wanted())?;
        self.catch_up(source, target)
    }

    /// A forced failover takes the best reachable copy too, unless the operator named the successor. It gives that copy up
    /// only if the catch-up fails, which may be why the operator is forcing it.
    fn catch_up_despite_force(&self, offset: Offset) -> Option<NextStep> {
        if !self.is_forced() || self.request.target.is_some() || self.copies.best_offset() <= Some(offset) {
            return None;
        }
        let (source, target) = successor::tail_transfer(self.group, self.replicas(), self.request.wanted())?;
        let is_late = self.attempt().is_some_and(|it| it.since_freeze > FORCED_CATCH_UP_WAIT.at(it));
        let may_succeed = !is_late || self.copies.is_in_full_sync(&source, &target);
        (may_succeed && self.candidates().contains_key(&target)).then_some(CatchUp { source, target })
    }

    /// `chosen` has the newest writes, but differs from the master or cannot write to its disk. A catch-up ends the
    /// attempt, and an operator's request is not retried.
    fn avoid_differing(&self, chosen: &Address) -> Option<NextStep> {
        let is_late =
            self.attempt().is_some_and(|times| times.since_start > OPTIONAL_CATCH_UP_WAIT.at(times));
        if self.request.cause.planned() || is_late || !differing_replica::is_avoided(self.copies, chosen) {
            return None;
        }
        if self.copies.has_outdated_info(chosen) {
            return Some(Wait(Awaited::ReplicaInfo(chosen.clone())));
        }
        self.catch_up(chosen.clone(), differing_replica::replacement(self.copies, chosen)?)
    }

    /// A full sync in progress may exceed the timeout, because a new attempt would restart it.
    fn catch_up(&self, source: Address, target: Address) -> Option<NextStep> {
        let is_late =
            self.attempt().is_some_and(|it| it.since_start > self.group.settings.failover_timeout());
        (!is_late || self.copies.is_in_full_sync(&source, &target)).then_some(CatchUp { source, target })
    }
}

impl Input<'_> {
    fn replicas(&self) -> &Copies {
        &self.copies.replicas
    }

    fn compared_master(&self) -> Option<&FrozenReplica> {
        let master = &self.copies.master;
        master.copy.as_ref().filter(|_| is_master_compared(self.group, master, self.request.cause))
    }

    fn has_pending_replica(&self) -> bool {
        self.copies.pending_replicas().next().is_some()
    }

    fn is_rule_met(&self) -> bool {
        self.copies.coverage.rule == Rule::Met
    }

    fn is_forced(&self) -> bool {
        self.request.cause == Cause::Forced
    }

    fn forced_target(&self) -> Option<&Address> {
        self.request.target.filter(|_| self.is_forced())
    }

    fn attempt(&self) -> Option<AttemptTimes> {
        match self.waited {
            Waited::InAttempt(times) => Some(times),
            Waited::ForMaster(_) | Waited::Fully => None,
        }
    }

    /// Only an attempt waits for replies. A preview takes the servers that have answered.
    fn is_within(&self, limit: Limit, elapsed: impl Fn(AttemptTimes) -> Duration) -> bool {
        self.attempt().is_some_and(|times| elapsed(times) < limit.at(times))
    }

    fn has_just_begun(&self) -> bool {
        self.is_within(REPLY_WAIT, |times| times.since_start)
    }

    /// Invariant: no replica that was read has more than the chosen copy, unless `available` mode or an operator
    /// accepts that.
    fn keeps_best_copy(&self, step: &NextStep) -> bool {
        let best = self.copies.best_offset().unwrap_or(0);
        let has_best = |copy: &FrozenReplica| copy.holds(self.group).unwrap_or(0) >= best;
        match step {
            Keep(Kept::BestCopy { .. }) => self.copies.master.copy.as_ref().is_some_and(has_best),
            Promote(Promotion { address, .. }) => {
                self.request.wanted().is_none_or(|wanted| wanted == address)
                    && (self.is_forced()
                        || !self.group.settings.safe()
                        || has_best(&self.replicas()[address]))
            }
            _ => true,
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
