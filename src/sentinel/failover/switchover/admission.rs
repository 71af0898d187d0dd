//! Decides whether a rule may begin a switchover. Six rules ask for one by themselves, and [`Starter::guards`] lists
//! what must hold for each. An operator's request is checked by `group::precheck` instead.

use super::standby::check_eligibility;
use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::rule::hold::active_hold;
use crate::sentinel::rule::{GroupView, Output};

/// Maximum age of replica INFO that counts as current.
const INFO_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Starter {
    Schedule,
    Shutdown,
    SlowMaster,
    PreferredReplica,
    ZoneReturn,
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    NoOpenFailover,
    /// The master does not wait for its epoch after an aborted failover.
    MasterConfirmed,
    /// The verdict on the master is `Well`.
    MasterWell,
    /// It is responsive, and has the committed run ID, replication ID and epoch.
    MasterMatchesLedger,
    /// The committed process is still master and not down, although it may miss probes.
    MasterAlive,
    /// No maintenance or failover limit holds back automatic actions.
    NoHold,
    NoRestoreOrDrill,
    TargetInSyncSet,
    /// The target, or else some replica, can take over.
    EligibleReplica,
}

impl Starter {
    fn guards(self) -> &'static [Guard] {
        use Guard::*;
        match self {
            // An operator asked for these two, so no hold applies.
            Starter::Schedule | Starter::Shutdown => {
                &[NoOpenFailover, MasterConfirmed, MasterWell, MasterMatchesLedger, EligibleReplica]
            }
            Starter::SlowMaster => &[NoOpenFailover, MasterConfirmed, MasterAlive, NoHold, EligibleReplica],
            Starter::PreferredReplica => &[
                NoOpenFailover,
                MasterConfirmed,
                MasterWell,
                MasterMatchesLedger,
                NoHold,
                TargetInSyncSet,
                EligibleReplica,
            ],
            Starter::ZoneReturn => &[
                NoOpenFailover,
                MasterConfirmed,
                MasterWell,
                MasterMatchesLedger,
                NoHold,
                NoRestoreOrDrill,
                TargetInSyncSet,
                EligibleReplica,
            ],
            // Clients wait until a server with the restored data is master.
            Starter::Restore => &[NoOpenFailover, MasterMatchesLedger, TargetInSyncSet],
        }
    }
}

/// A switchover that may begin in this check.
#[derive(Debug)]
pub(crate) struct Admitted {
    target: Option<Address>,
}

impl Admitted {
    /// `timeout_ms`: the longest write pause, or 0 for the default.
    pub(crate) fn begin(self, view: &GroupView, out: &mut Output, timeout_ms: u64) {
        let (group, after) = (view.group.name.clone(), view.group.last_epoch);
        out.propose(Decision::Begin { group, after, cause: Cause::Manual, target: self.target, timeout_ms });
    }
}

/// The error is the first guard that does not hold. Without a `target`, the switchover chooses the replica.
pub(crate) fn admit(
    view: &GroupView,
    verdict: Verdict,
    starter: Starter,
    target: Option<&Address>,
) -> Result<Admitted, Guard> {
    let group = view.group;
    let holds = |guard: &Guard| match guard {
        Guard::NoOpenFailover => group.failover.is_none(),
        Guard::MasterConfirmed => !group.confirm,
        Guard::MasterWell => verdict == Verdict::Well,
        Guard::MasterMatchesLedger => view.master_matches_ledger(),
        Guard::MasterAlive => {
            !group.odown
                && !matches!(verdict, Verdict::Down { .. } | Verdict::Crashed { .. })
                && view.master_info().is_some_and(|info| info.is_master() && info.run_id == group.run_id)
        }
        Guard::NoHold => active_hold(group, view.fleet, view.wall_ms).is_none(),
        Guard::NoRestoreOrDrill => !group.is_restoring() && !view.ledger.is_drilled(&group.name),
        Guard::TargetInSyncSet => target.is_some_and(|target| group.sync_set().members.contains_key(target)),
        Guard::EligibleReplica => {
            replica_obstacles(view, starter, target).any(|(_, obstacle)| obstacle.is_none())
        }
    };
    match starter.guards().iter().find(|guard| !holds(guard)) {
        Some(guard) => Err(*guard),
        None => Ok(Admitted { target: target.cloned() }),
    }
}

/// The target, or else every replica, each with the reason why it cannot take over.
pub(super) fn replica_obstacles<'a>(
    view: &'a GroupView<'a>,
    starter: Starter,
    target: Option<&'a Address>,
) -> impl Iterator<Item = (&'a Address, Option<String>)> {
    let is_named_by_operator = matches!(starter, Starter::Schedule) && target.is_some();
    let since = view.now.earlier_by(INFO_AGE_MAX);
    let replicas = view.group.replicas.iter().filter(move |address| target.is_none_or(|it| it == *address));
    replicas
        .map(move |address| (address, check_eligibility(view, address, since, is_named_by_operator).err()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::rule::fixture::{FROZEN, Fixture, MASTER, REPLICA, at, maintenance};

    #[test]
    fn each_situation_holds_back_the_starters_that_it_concerns() {
        use Starter::*;
        type Row = (fn(&mut Fixture), Verdict, &'static [Starter]);
        const ALL: [Starter; 6] = [Schedule, Shutdown, SlowMaster, PreferredReplica, ZoneReturn, Restore];
        // The last column has the starters that are admitted.
        let rows: &[Row] = &[
            (|_| {}, Verdict::Well, &ALL),
            (Fixture::begin_switchover, Verdict::Well, &[]),
            (|it| it.disconnect(MASTER), Verdict::Down { votes: 1 }, &[]),
            (|_| {}, Verdict::Suspect, &[SlowMaster, Restore]),
            (|it| it.group().confirm = true, Verdict::Well, &[Restore]),
            (
                |it| it.group().policy.pause = Some(maintenance()),
                Verdict::Well,
                &[Schedule, Shutdown, Restore],
            ),
            (|it| it.group().sets[0].members.clear(), Verdict::Well, &[Schedule, Shutdown, SlowMaster]),
            (|it| it.show(REPLICA, FROZEN), Verdict::Well, &[Restore]),
        ];
        for (row, (change, verdict, expected)) in rows.iter().enumerate() {
            let mut fixture = Fixture::new();
            change(&mut fixture);
            for starter in ALL {
                let result = fixture.with_view(|view| admit(view, *verdict, starter, Some(&at(REPLICA))));
                assert_eq!(result.is_ok(), expected.contains(&starter), "row {row}, {starter:?}: {result:?}");
            }
        }
    }
}
