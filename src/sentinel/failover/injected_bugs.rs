//! Applies the failover's [injected bugs](crate::sentinel::injected_bugs) to the input and the output of `decide`, so
//! that the rules themselves contain none.

use super::copies::{GroupCopies, Source};
use super::next_step::{Kept, NextStep};
use crate::base::model::{Address, Epoch, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::Rule;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::roles::{RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

pub(super) fn change_copies<'a>(view: &GroupView, copies: GroupCopies<'a>) -> GroupCopies<'a> {
    let (bugs, group) = (view.bugs, view.group);
    if bugs == InjectedBugs::default() {
        return copies;
    }
    let mut replicas = copies.replicas;
    for copy in replicas.values_mut() {
        copy.synced |= bugs.unsynced_is_eligible;
        if bugs.any_history_counts || bugs.unsynced_is_eligible {
            copy.history.clone_from(&group.history);
        }
    }
    for address in group.replicas.iter().filter(|_| bugs.offsets_before_freeze) {
        let info = view.registry.get(address).and_then(|server| server.last_known_info.as_ref());
        if let Some(copy) = info.and_then(FrozenReplica::from_facts) {
            replicas.entry(address.clone()).or_insert(FrozenReplica { synced: true, ..copy });
        }
    }
    let mut copies = GroupCopies::new(copies.observed, Source::Frozen, copies.master, replicas);
    if bugs.rule_ignored && copies.best_offset().is_some() {
        copies.coverage.rule = Rule::Met;
    } else if bugs.restarted_members_count {
        let as_member = |(address, copy): (&Address, &FrozenReplica)| {
            let member = group.sets.iter().find_map(|set| set.members.get(address));
            (address.clone(), member.unwrap_or(&copy.run_id).clone())
        };
        let holders = copies.replicas.iter().filter(|(_, copy)| copy.holds(group).is_some());
        let holders: BTreeMap<Address, RunId> = holders.map(as_member).collect();
        copies.coverage.rule = group.promotion_rule(&holders);
    }
    copies
}

pub(super) fn change_step(view: &GroupView, copies: &GroupCopies, mut step: NextStep) -> NextStep {
    let bugs = view.bugs;
    let best = || copies.replicas.values().map(|copy| copy.offset).max();
    let is_kept = |master: &FrozenReplica| {
        bugs.restarted_master_kept || (bugs.old_master_competes && Some(master.offset) >= best())
    };
    if copies.master.copy.as_ref().is_some_and(is_kept) {
        return NextStep::Keep(Kept::BestCopy { risk: None });
    }
    let holders = copies.replicas.iter().filter_map(|(at, copy)| Some((copy.holds(view.group)?, at)));
    if bugs.least_is_chosen
        && let NextStep::Promote(promotion) = &mut step
        && let Some((offset, address)) = holders.min()
    {
        (promotion.address, promotion.offset) = (address.clone(), offset);
    }
    step
}

pub(super) fn change_lease_end(view: &GroupView, end: Instant) -> Instant {
    if view.bugs.lease_not_awaited { view.now } else { end }
}

pub(super) fn promote_before_commit(
    view: &GroupView,
    out: &mut Output,
    roles: &mut RoleSender,
    successor: &Address,
    epoch: Epoch,
) {
    if view.bugs.told_before_agreed {
        roles.order(view, out, successor, &Wanted::Master { epoch });
    }
}
