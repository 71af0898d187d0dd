//! Gathers the [`Facts`] from which a switchover's next step is decided. Nothing here sends a request or changes state.

use super::state::{Facts, Fence, Master, Standby, State};
use super::{Context, SwitchoverAttempt};
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Offset};
use crate::sentinel::failover::attempt::Dependencies;
use crate::sentinel::ledger::StandBy;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::monitor::admission;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::GroupView;

impl SwitchoverAttempt {
    pub(super) fn facts(
        &self,
        cx: &Context,
        deps: &Dependencies,
        is_promoted: bool,
        is_paused_entirely: bool,
    ) -> Facts {
        let (view, group) = (cx.view, cx.view.group);
        let master = Master {
            is_stock: !group.bundled,
            can_hand_over: can_hand_over(view),
            answers: view.master_info().is_some(),
            is_down: group.odown,
            has_restarted: view.master_restarted(),
            is_paused_entirely,
            cannot_be_stopped: self.pause.refusal().is_some() && may_write_when_frozen(view),
            final_offset: self.final_offset(view),
            owes_replies: self.master_owes_replies(cx, deps.roles),
            fence: self.fence(cx),
        };
        let standby = cx.failover.standby.as_ref().map(|standby| Standby {
            is_down: group.down.contains(&standby.address),
            has_restarted: view
                .info(&standby.address)
                .is_some_and(|it| it.run_id.as_ref() != Some(&standby.run_id)),
            refuses_role_changes: deps.refusals.replicaof_refusal(&standby.address).is_some(),
            has_caught_up: self.has_caught_up(cx, standby),
            is_promoted,
        });
        Facts {
            now: view.now,
            began_at: cx.began_at,
            limits: cx.limits(),
            is_forced: cx.failover.cause == Cause::Forced,
            is_for_slow_master: group.slow_switchover().is_some(),
            is_inherited: cx.is_inherited,
            master,
            standby,
        }
    }

    fn final_offset(&self, view: &GroupView) -> Option<Offset> {
        let info = view.master()?.since(self.pause.shown_since()?)?;
        // A master that restarted meanwhile is no longer paused.
        (info.run_id == view.group.run_id && is_master_or_frozen(info)).then_some(info.offset)
    }

    fn master_owes_replies(&self, cx: &Context, roles: &RoleSender) -> bool {
        let State::CatchingUp(stop) = self.state else { return false };
        if roles.demotions.is_preparing(cx.view) {
            return cx.view.now.since(stop.since) <= cx.limits().pause / 2;
        }
        let Some(master) = cx.view.master_info().and_then(|info| info.bundled.as_ref()) else { return false };
        // These cannot be rolled back, and an unplanned failover would lose the same replies and take longer.
        let must_proceed = (master.stopping || cx.failover.cause == Cause::Forced)
            && cx.view.now.since(stop.read_at) > cx.limits().pause / 2;
        master.has_pending_replies && !must_proceed && Safeguard::SwitchoverReplies.is_enabled()
    }

    fn fence(&self, cx: &Context) -> Fence {
        let group = cx.view.group;
        // A pause ends by itself, whereas a freeze lasts until a leader undoes it.
        let is_needed =
            if group.bundled { !cx.view.bugs.handover_not_fenced } else { self.pause.refusal().is_some() };
        match &*cx.stopped_master {
            _ if !is_needed => Fence::NotNeeded,
            None => Fence::Unconfirmed,
            Some(stopped) if Some(&stopped.run_id) == group.run_id.as_ref() => Fence::Confirmed,
            Some(_) => Fence::ConfirmedByOtherProcess,
        }
    }

    fn has_caught_up(&self, cx: &Context, standby: &StandBy) -> bool {
        let Some(stop) = self.state.stop() else { return false };
        let goal = cx.stopped_master.as_ref().map_or(stop.offset, |stopped| stopped.offset.max(stop.offset));
        cx.view.bugs.handover_not_awaited
            || cx.view.info(&standby.address).is_some_and(|info| {
                info.offset >= goal
                    && info.history == cx.view.group.history
                    && info.run_id.as_ref() == Some(&standby.run_id)
            })
    }
}

/// A stock master that could not be paused is frozen instead.
pub(super) fn is_master_or_frozen(info: &InstanceInfo) -> bool {
    info.is_master() || info.is_frozen()
}

/// Whether a stock master would still execute writes after a freeze. If its settings cannot be read, those of its
/// replicas are the best evidence.
fn may_write_when_frozen(view: &GroupView) -> bool {
    let is_writable = |address: &Address| admission::is_writable_as_replica(view.registry.get(address)?);
    !view.group.bundled
        && is_writable(&view.group.master)
            .unwrap_or_else(|| view.group.replicas.iter().any(|replica| is_writable(replica) == Some(true)))
}

/// Whether the master is reachable and has its role. A restarted bundled master has no role: it takes no
/// writes and no replica streams from it.
pub(in crate::sentinel::failover) fn can_hand_over(view: &GroupView) -> bool {
    let reachable = view.master_info().filter(|info| !info.holds_modified_data());
    reachable
        .is_some_and(|info| !(view.group.bundled || info.is_frozen()) || info.run_id == view.group.run_id)
}
