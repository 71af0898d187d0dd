//! Recognizes that the standby has become master, and commits the switch together with the replicas that are equally
//! up to date.

use super::facts::is_master_or_frozen;
use super::state::Stop;
use super::{Context, SwitchoverAttempt};
use crate::base::model::{Address, Offset, ReplId, RunId};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted};
use crate::sentinel::rule::Output;
use std::collections::BTreeMap;

pub(super) struct PromotedStandby {
    address: Address,
    run_id: RunId,
    history: ReplId,
    /// The offset at which its new replication ID begins.
    from: Offset,
    bundled: bool,
}

impl SwitchoverAttempt {
    /// The standby's identity if it has become master, promoted by this leader or the previous one.
    pub(super) fn promoted_standby(&self, cx: &Context) -> Option<PromotedStandby> {
        let (view, standby) = (cx.view, cx.failover.standby.as_ref()?);
        let info = view.info(&standby.address)?;
        let run_id = info.run_id.clone().filter(|run_id| *run_id == standby.run_id)?;
        let history = info.history.clone()?;
        let (has_branched, bundled) = (info.history2 == view.group.history, info.bundled.is_some());
        let is_master = Wanted::Master { epoch: view.acting_epoch(cx.failover.epoch) }.is_shown_by(
            view,
            &standby.address,
            info,
        );
        // A stock server does not show who promoted it, so it must hold everything that the old master had.
        let has_all_writes =
            |stop: Stop| has_branched && info.offset2 >= stop.offset && self.is_stopped(cx, stop);
        let is_followed = view.master_info().is_some_and(|old| old.follows(&standby.address));
        let is_promoted =
            is_master && (bundled || is_followed || self.state.stop().is_some_and(has_all_writes));
        let from = match &*cx.stopped_master {
            _ if has_branched => info.offset2,
            Some(stopped) => stopped.offset,
            None => info.offset,
        };
        is_promoted.then(|| PromotedStandby {
            address: standby.address.clone(),
            run_id,
            history,
            from,
            bundled,
        })
    }

    /// Whether a stock master has taken no write since its final offset was read. Its pause can expire while this
    /// leader is stalled or lacks quorum contact.
    fn is_stopped(&self, cx: &Context, stop: Stop) -> bool {
        if self.pause.refusal().is_some() {
            return cx.stopped_master.is_some();
        }
        let limits = cx.limits();
        self.is_master_demoted || cx.view.now.since(stop.since) <= limits.pause + limits.promotion
    }

    pub(super) fn commit_switch(
        &mut self,
        cx: &Context,
        out: &mut Output,
        roles: &mut RoleSender,
        promoted: PromotedStandby,
    ) {
        let PromotedStandby { address: successor, run_id, history, from, bundled } = promoted;
        let (view, old) = (cx.view, &cx.view.group.master);
        // A stock master is only paused, so it must follow the new master before the pause ends.
        if !view.group.bundled && view.master_info().is_some_and(is_master_or_frozen) {
            let epoch = view.acting_epoch(cx.failover.epoch);
            let replica = Wanted::TemporaryReplica { of: successor.clone(), epoch };
            self.is_master_demoted |= roles.order_and_read(view, out, old, &replica) == Delivery::Queued;
        }
        let equal = |address: &Address| {
            let info = view.registry.get(address)?.since(self.state.stop()?.read_at)?;
            let same = info.offset == from && info.history == view.group.history;
            let is_fit = info.lacks_durability(view.group.required_durability()).is_none();
            info.run_id.clone().filter(|_| same && is_fit && info.follows(old))
        };
        let others = view.group.replicas.iter().filter(|address| **address != successor);
        let equals: BTreeMap<Address, RunId> =
            others.filter_map(|address| Some((address.clone(), equal(address)?))).collect();
        let offsets = std::iter::once(&successor).chain(equals.keys()).map(|at| (at.clone(), from)).collect();
        let (group, epoch) = (view.group.name.clone(), cx.failover.epoch);
        out.propose(Decision::Promote {
            group: group.clone(),
            epoch,
            successor,
            run_id: run_id.clone(),
            offset: from,
            equals,
            offsets,
            risk: None,
            branch: None,
            apart: false,
        });
        out.propose(Decision::Switch { group, epoch, run_id, history, bundled });
    }
}
