//! A planned switchover pauses writes, and every replica reconnects. For a few seconds that is one notice instead of the
//! problems that the same observations would otherwise be.

use super::Problem;
use super::ProblemKind::{self, *};
use crate::base::model::status::{GroupStatus, InstanceStatus};

/// For the handover, and again for the replicas to follow. By default, a handover that takes longer is rolled back.
const EXPECTED_MS: u64 = 5000;
const SIDE_EFFECTS: &[ProblemKind] = &[
    CurrentInfo,
    CurrentSyncSet,
    Degraded,
    DurabilityInForce,
    FullQuorum,
    LeaseLost,
    MasterSuspect,
    NoneInSync,
    ReplicaAway,
    SyncQuorum,
    SyncQuorumShort,
    ToleranceLost,
    WritesPaused,
    WritesRefused,
];

/// Whether a planned switchover can explain what the servers report.
pub(crate) fn has_recent_switchover(group: &GroupStatus, now_ms: u64) -> bool {
    let at_ms = group.diagnosis.as_ref().and_then(|diagnosis| diagnosis.planned_switchover_ms);
    at_ms.is_some_and(|at_ms| now_ms.abs_diff(at_ms) < EXPECTED_MS) && !is_down(&group.master)
}

pub(super) fn replace_side_effects(found: &mut Vec<Problem>, group: &GroupStatus, now_ms: u64) {
    if !has_recent_switchover(group, now_ms) {
        return;
    }
    let count = found.len();
    found.retain(|problem| !(problem.fails_status() && is_side_effect(problem, group)));
    if found.len() < count {
        let evidence = "A planned switchover is moving the master.";
        found.push(Problem::new(SwitchingOver, &group.name, evidence).silence());
    }
}

fn is_down(server: &InstanceStatus) -> bool {
    server.sdown || server.odown
}

/// A switchover does not explain a server that is down.
fn is_side_effect(problem: &Problem, group: &GroupStatus) -> bool {
    let is_listed = SIDE_EFFECTS.iter().any(|kind| problem.is(*kind));
    let is_concerned =
        |server: &&InstanceStatus| problem.servers.is_empty() || problem.servers.contains(&server.address);
    problem.is(FailingOver) || (is_listed && !group.servers().filter(is_concerned).any(is_down))
}
