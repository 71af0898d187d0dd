//! Asks `decide` what a failover would do, with the copies that the servers showed in their last INFO.

use super::aof_restart::AofState;
use super::copies::{GroupCopies, Master, Observed, Source, complete_copy};
use super::decide::{decide, is_master_compared};
use super::next_step::{NextStep, Promotion, Refusal, Request, Waited};
use super::restarted_master::discount_stale_replicas;
use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::Copies;

pub(crate) struct Preview<'a> {
    pub copies: GroupCopies<'a>,
    /// The answer after any catch-up.
    pub step: NextStep,
}

impl<'a> Preview<'a> {
    /// The failover for `cause` in the present state. `lost_for`: how long the master has been lost, unless every wait
    /// for it is taken to have ended.
    pub(super) fn of(
        observed: Observed<'a>,
        cause: Cause,
        aof: AofState,
        lost_for: Option<Duration>,
    ) -> Self {
        let waited = lost_for.map_or(Waited::Fully, Waited::ForMaster);
        Self::new(read_all(observed, cause, aof, |_| false), Request::new(cause), waited)
    }

    /// What `--force` would do now.
    pub(crate) fn forced(observed: Observed<'a>, target: Option<&Address>) -> Self {
        Self::forced_without(observed, target, |_| false)
    }

    pub(super) fn forced_without(
        observed: Observed<'a>,
        target: Option<&Address>,
        is_lost: impl Fn(&Address) -> bool,
    ) -> Self {
        let copies = read_all(observed, Cause::Forced, AofState::default(), is_lost);
        Self::new(copies, Request { target, ..Request::new(Cause::Forced) }, Waited::Fully)
    }

    /// The failover if the master were lost for good.
    pub(crate) fn without_master(observed: Observed<'a>) -> Self {
        Self::after_loss(observed, |_| false)
    }

    /// The failover if some replicas were lost together with the master.
    pub(crate) fn after_loss(observed: Observed<'a>, is_lost: impl Fn(&Address) -> bool) -> Self {
        let replicas = read_replicas(observed, is_lost);
        let copies = GroupCopies::new(observed, Source::LastInfo, Master::default(), replicas);
        Self::new(copies, Request::new(Cause::Crashed), Waited::Fully)
    }

    fn new(copies: GroupCopies<'a>, request: Request, waited: Waited) -> Self {
        Preview { step: final_step(&copies, request, waited), copies }
    }

    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        match &self.step {
            NextStep::Refuse(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// The replica that would take over with the group's data. If the failover would be refused although a replica is
    /// eligible, it is the one that `--force` would promote.
    pub(crate) fn successor(&self) -> Option<Promotion> {
        let step = match self.refusal() {
            None | Some(Refusal::NoCandidate(_)) => self.step.clone(),
            Some(_) => final_step(&self.copies, Request::new(Cause::Forced), Waited::Fully),
        };
        match step {
            NextStep::Promote(promotion) if self.copies.best_offset().is_some() => Some(promotion),
            _ => None,
        }
    }
}

/// A catch-up ends its attempt, and the next one finds the target level with the source.
fn final_step(copies: &GroupCopies, request: Request, waited: Waited) -> NextStep {
    let group = copies.observed.group;
    let mut step = decide(group, copies, request, waited);
    let mut later: Option<GroupCopies> = None;
    // Each catch-up levels one more replica.
    for _ in 0..copies.replicas.len() {
        let NextStep::CatchUp { source, target } = &step else { break };
        let later = later.get_or_insert_with(|| copies.clone());
        let FrozenReplica { history, offset, history2, offset2, synced, keys, .. } =
            later.replicas[source].clone();
        let level = FrozenReplica {
            history,
            offset,
            history2,
            offset2,
            synced,
            keys,
            ..later.replicas[target].clone()
        };
        later.replicas.insert(target.clone(), level);
        step = decide(group, later, request, waited);
    }
    step
}

/// What an attempt for `cause` would read.
fn read_all(
    observed: Observed<'_>,
    cause: Cause,
    aof: AofState,
    is_lost: impl Fn(&Address) -> bool,
) -> GroupCopies<'_> {
    let mut master = Master { aof, ..observed.master() };
    if is_master_compared(observed.group, &master, cause) {
        master.copy = master.info().and_then(complete_copy);
    }
    let mut replicas = read_replicas(observed, is_lost);
    if let Some(copy) = &master.copy {
        discount_stale_replicas(observed, copy, &mut replicas);
    }
    GroupCopies::new(observed, Source::LastInfo, master, replicas)
}

/// The replicas that could be frozen now.
pub(super) fn read_replicas(observed: Observed, is_lost: impl Fn(&Address) -> bool) -> Copies {
    let Observed { group, registry, now, .. } = observed;
    let read = |address: &Address| {
        let replica = registry.get(address).filter(|it| !is_lost(address) && !sdown::down(it, group, now))?;
        Some((address.clone(), FrozenReplica::including_damaged(replica.current_info()?)?))
    };
    group.replicas.iter().filter_map(read).collect()
}
