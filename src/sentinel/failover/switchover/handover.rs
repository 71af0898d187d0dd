//! The steps of a switchover: pause writes, wait for the standby to catch up, promote it, and commit the
//! switch together with the replicas that are equally up to date. The caller enforces the timeouts.

use super::paused_master::unblock_master_link;
use super::promotion_limit;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Offset, ReplId, RunId};
use crate::base::stdx::time::Duration;
use crate::sentinel::failover::attempt::FailoverAttempt;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, LAST_COPY_LEVEL, StandBy};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Margin by which the pause outlasts the switchover. The pause is finite, so the master resumes by itself if
/// no sentinel unpauses it.
const PAUSE_SPARE: Duration = Duration::from_secs(1);
const PAUSE_RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The promoted standby's identity, to be committed.
pub(super) struct PromotedStandby {
    run_id: RunId,
    history: ReplId,
    /// The offset at which its new replication ID begins.
    from: Offset,
    bundled: bool,
}

/// A stock master that could not be paused is frozen instead.
fn is_master_or_frozen(info: &InstanceInfo) -> bool {
    info.is_master() || info.follows(&Request::frozen_master())
}

/// A paused stock master still sends PINGs, and one that the standby misses by its promotion forces a full sync of
/// every other server. If `resume_pings` does not reach a managed master, `MinReplicasManager` restores the period.
/// On a former master `persist_role` does, which needs the feature level that records them.
/// A slow master keeps its PINGs, which show that it is alive.
fn may_suspend_pings(view: &GroupView) -> bool {
    view.feature_level >= LAST_COPY_LEVEL
        && view.group.managed.contains_key(&view.group.master)
        && view.group.slow_switchover().is_none()
}

impl FailoverAttempt {
    /// Restores the old master's ping period if this leader or the previous one may have changed it.
    pub(in crate::sentinel::failover) fn resume_pings(
        &self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
    ) {
        let is_stock = view.info(&failover.old_master).is_some_and(|info| info.bundled.is_none());
        let is_unknown =
            self.inherited && failover.cause.planned() && is_stock && view.group.settings.manage_min_replicas;
        if self.switchover.pings_suspended || is_unknown {
            out.send(view, &failover.old_master, Request::SetPingPeriod);
        }
    }

    /// Pauses writes on the master, then reads its final offset.
    pub(super) fn stop_writes(&mut self, view: &GroupView, out: &mut Output, failover: &Failover) {
        let address = &view.group.master;
        let length = failover.pause_limit(self) + promotion_limit(self) + PAUSE_SPARE;
        let switchover = &mut self.switchover;
        let Some(master) = view.registry.get(address) else { return };
        // A pause blocks PUBLISH like a write, and every command behind it on that connection.
        let hello = master.awaits(|request| matches!(request, Request::Hello { .. }));
        let due = switchover.pause_sent_at.is_none_or(|at| view.now.since(at) >= PAUSE_RESEND_INTERVAL);
        if hello {
            unblock_master_link(view, out);
        } else if due
            && !switchover.fenced
            && switchover.refusal.is_none()
            && out.send(view, address, Request::PauseWrites { ms: length.as_millis() as u64 })
        {
            switchover.pause_sent_at = Some(view.now);
            if !switchover.pings_suspended && may_suspend_pings(view) {
                switchover.pings_suspended = out.send(view, address, Request::SuspendPings);
            }
        }
        let Some(paused_at) = switchover.paused_at else { return };
        if switchover.goal.is_some() {
            return;
        }
        let info = view.registry.get(address).and_then(|master| master.since(paused_at));
        // A master that restarted meanwhile is no longer paused.
        match info.filter(|info| info.run_id == view.group.run_id && is_master_or_frozen(info)) {
            Some(info) => switchover.goal = Some((info.offset, view.now)),
            None => out.ensure_info_requested_since(view, address, paused_at),
        }
    }

    /// Whether the standby has reached the stopped master's offset.
    pub(super) fn standby_caught_up(&self, view: &GroupView, out: &mut Output, standby: &StandBy) -> bool {
        let Some((goal, since)) = self.switchover.goal else { return false };
        if view.bugs.handover_not_awaited {
            return true;
        }
        let goal = self.stopped_master.as_ref().map_or(goal, |old_master| old_master.offset.max(goal));
        let holds = view.info(&standby.address).is_some_and(|info| {
            info.offset >= goal
                && info.history == view.group.history
                && info.run_id.as_ref() == Some(&standby.run_id)
        });
        // Read the other replicas too: those that are equally up to date count for WAIT immediately.
        for address in &view.group.replicas {
            let Some(replica) = view.registry.get(address) else { continue };
            let wanted = replica.since(since).is_none() || (*address == standby.address && !holds);
            if wanted {
                out.ensure_info_requested(view, address);
            }
        }
        holds
    }

    /// Whether the fence must wait, because it would discard replies to executed requests (guarantee P18).
    pub(super) fn awaits_replies(&self, view: &GroupView, failover: &Failover) -> bool {
        let Some((_, since)) = self.switchover.goal else { return false };
        let Some(master) = view.master_info().and_then(|info| info.bundled.as_ref()) else { return false };
        // These cannot be rolled back, and an unplanned failover would lose the same replies and take longer.
        let must_proceed = (master.stopping || failover.cause == Cause::Forced)
            && view.now.since(since) > failover.pause_limit(self) / 2;
        master.has_pending_replies
            && !must_proceed
            && !self.switchover.fenced
            && Safeguard::SwitchoverReplies.is_enabled()
    }

    /// Fences a paused bundled master, so that it can acknowledge nothing more in its old epoch. Returns true
    /// once the master is stopped.
    pub(super) fn fence_old_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
    ) -> bool {
        if !view.group.bundled {
            // A pause ends by itself, whereas a freeze lasts until a leader undoes it.
            return self.switchover.refusal.is_none() || self.freeze_master(view, out);
        }
        if view.bugs.handover_not_fenced {
            return true;
        }
        let Some(old_master) = &self.stopped_master else {
            let master = &view.group.master;
            if self.should_send(view, master) {
                self.switchover.fenced = true;
                let epoch = view.acting_epoch(failover.epoch);
                out.send(view, master, Request::Fence { group: view.group.name.clone(), epoch });
            }
            return false;
        };
        // A reply from a restarted process does not complete the handover.
        Some(&old_master.run_id) == view.group.run_id.as_ref()
    }

    /// Stops a stock master that cannot be paused by freezing it. Redis 7 and later still send buffered
    /// writes to the replicas. If the switchover is rolled back, `unfreeze_master` restores its role. Returns
    /// true once its final offset is recorded as the standby's target.
    fn freeze_master(&mut self, view: &GroupView, out: &mut Output) -> bool {
        if self.stopped_master.is_some() {
            return true;
        }
        let master = &view.group.master;
        let info = view.info(master);
        let is_frozen = |info: &&InstanceInfo| {
            info.run_id == view.group.run_id && info.follows(&Request::frozen_master())
        };
        if let Some(info) = info.filter(is_frozen) {
            self.switchover.fenced = true;
            self.switchover.goal = Some((info.offset, view.now));
            self.stopped_master = FrozenReplica::from_facts(info);
            // Its next command must not wait for the resend interval.
            self.sent.remove(master);
            out.check_again_at(view.now);
        } else if self.should_send(view, master) {
            self.switchover.fenced |= out.send(view, master, Request::Freeze);
            out.request_info(view, master);
        }
        false
    }

    pub(super) fn promote_standby(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        lease: &mut LeaseTracker,
        failover: &Failover,
        standby: &StandBy,
    ) {
        let address = &standby.address;
        let Some(info) = view.info(address) else { return };
        if info.run_id.as_ref() != Some(&standby.run_id) {
            let reason = format!("{address} restarted before its promotion completed");
            return self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
        }
        let bundled = info.bundled.is_some();
        if !self.should_send(view, address) {
            return;
        }
        let epoch = view.acting_epoch(failover.epoch);
        let request = if bundled { view.promote_request(address, epoch) } else { Request::ReplicaOfNoOne };
        if out.send(view, address, request) {
            self.switchover.promote_sent_at.get_or_insert(view.now);
            if bundled {
                lease.request_timestamp(view, out, address, epoch);
            }
            out.request_info(view, address);
        }
    }

    /// The standby's identity if it has become master, promoted by this leader or the previous one.
    pub(super) fn promoted_standby(
        &self,
        view: &GroupView,
        failover: &Failover,
        standby: &StandBy,
    ) -> Option<PromotedStandby> {
        let info = view.registry.get(&standby.address)?.current()?;
        let run_id = info.run_id.clone().filter(|run_id| *run_id == standby.run_id)?;
        let history = info.history.clone()?;
        let branched = info.history2 == view.group.history;
        let from = if branched { info.offset2 } else { info.offset };
        let done = match &info.bundled {
            Some(b) => b.role == BundledRole::Master && b.epoch == view.acting_epoch(failover.epoch),
            // A stock server does not show who promoted it, so it must hold everything that the old master
            // had.
            None => {
                let stopped = self.is_stock_master_stopped(view, failover);
                let goal = self.switchover.goal.is_some_and(|(goal, _)| stopped && branched && from >= goal);
                let old = view.master_info();
                let yielded = old.is_some_and(|old: &InstanceInfo| old.follows(&standby.address));
                info.is_master() && (goal || yielded)
            }
        };
        let from = self
            .stopped_master
            .as_ref()
            .map_or(from, |old_master| if branched { from } else { old_master.offset });
        done.then_some(PromotedStandby { run_id, history, from, bundled: info.bundled.is_some() })
    }

    /// Whether a stock master has taken no write since its final offset was read. Its pause can expire while this
    /// leader is stalled or lacks quorum contact.
    fn is_stock_master_stopped(&self, view: &GroupView, failover: &Failover) -> bool {
        if self.switchover.refusal.is_some() {
            return self.stopped_master.is_some();
        }
        let limit = failover.pause_limit(self) + promotion_limit(self);
        self.switchover.demotion_sent
            || self.switchover.stopped_since.is_some_and(|since| view.now.since(since) <= limit)
    }

    pub(super) fn commit_switch(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
        standby: &StandBy,
        promoted: PromotedStandby,
    ) {
        let old = &view.group.master;
        let still_master = view.info(old).is_some_and(is_master_or_frozen);
        // A stock master is only paused, so it must follow the new master before the pause ends.
        if !view.group.bundled && still_master && self.should_send(view, old) {
            self.switchover.demotion_sent |=
                out.send(view, old, Request::ReplicaOf { master: standby.address.clone() });
            out.request_info(view, old);
        }
        let since = self.switchover.goal.map(|(_, at)| at);
        let equal = |address: &Address| {
            let info = view.registry.get(address)?.since(since?)?;
            let same = info.offset == promoted.from && info.history == view.group.history;
            let is_fit = info.lacks_durability(view.group.required_durability()).is_none();
            info.run_id.clone().filter(|_| same && is_fit && info.follows(old))
        };
        let others = view.group.replicas.iter().filter(|address| **address != standby.address);
        let equals: BTreeMap<Address, RunId> =
            others.filter_map(|address| Some((address.clone(), equal(address)?))).collect();
        let mut offsets = vec![(standby.address.clone(), promoted.from)];
        offsets.extend(equals.keys().map(|address| (address.clone(), promoted.from)));
        let (group, epoch) = (view.group.name.clone(), failover.epoch);
        out.propose(Decision::Promote {
            group: group.clone(),
            epoch,
            successor: standby.address.clone(),
            run_id: promoted.run_id.clone(),
            offset: promoted.from,
            equals,
            offsets,
            risk: None,
            branch: None,
            apart: false,
        });
        out.propose(Decision::Switch {
            group,
            epoch,
            run_id: promoted.run_id,
            history: promoted.history,
            bundled: promoted.bundled,
        });
    }
}
