//! The rules for the replicas of a working master. If too few are left, that is the group's one problem, and the
//! faults of the replicas are its evidence. Otherwise each faulty replica has its own.

use super::ProblemKind::{
    Degraded, NoCandidate, NoReplicas, NoneInSync, ReplicaAway, SyncQuorumShort, WritesRefused,
};
use super::group::{persistence, situation_evidence};
use super::{Problem, ProblemKind, Severity, login};
use crate::base::model::commit_stats::CommitState;
use crate::base::model::remedy::{Action, Step};
use crate::base::model::server_fault::ServerFault;
use crate::base::model::status::{GroupStatus, InstanceStatus};

/// The situations that these rules report.
pub(super) const SITUATIONS: &[ProblemKind] = &[ReplicaAway, NoReplicas, NoneInSync, SyncQuorumShort];
const REPLICAS_DESCRIBED_MAX: usize = 4;

pub(super) fn problems(group: &GroupStatus, cluster: Option<&str>) -> Vec<Problem> {
    if let Some(shortage) = shortage(group, cluster) {
        return vec![shortage];
    }
    let situation = group.problem_kind();
    let is_away = |replica: &&InstanceStatus| match (situation, &group.diagnosis) {
        (None, _) => false,
        (Some(ReplicaAway), Some(diagnosis)) => diagnosis.replicas.contains_key(&replica.address),
        // A group has one situation, and a lasting one must not hide a dead or refusing replica.
        _ if login::refusal(group, replica).is_some() => replica.paused.is_none(),
        (_, diagnosis) => {
            let is_reported =
                diagnosis.as_ref().is_some_and(|it| it.situation.servers.contains(&replica.address));
            replica.sdown && replica.paused.is_none() && !is_reported
        }
    };
    let mut found = Vec::from_iter(
        group.replicas.iter().filter(is_away).map(|replica| unavailable(group, replica, true)),
    );
    if found.is_empty() && situation == Some(ReplicaAway) {
        found.push(Problem::new(ReplicaAway, &group.name, situation_evidence(group)));
    }
    found.extend(no_candidate(group).filter(|_| found.is_empty()));
    found
}

/// The replicas that lag, unless a problem in `found` already names them.
pub(super) fn behind<'a>(group: &'a GroupStatus, found: &'a [Problem]) -> impl Iterator<Item = Problem> + 'a {
    group.replicas.iter().filter(|replica| replica.paused.is_none()).filter_map(|replica| {
        let (address, seconds) = (&replica.address, replica.seconds_behind()?);
        if found.iter().any(|problem| problem.fails_status() && problem.servers.contains(address)) {
            return None;
        }
        let (kind, role, promotion) = match replica.standby {
            true => (ProblemKind::StandbyBehind, "standby replica", "a takeover"),
            false => (ProblemKind::ReplicaBehind, "replica", "a failover to it"),
        };
        let evidence =
            format!("The {role} {address} is {seconds} s behind, so {promotion} would lose those writes.");
        Some(Problem::new(kind, &group.name, evidence).for_server(address))
    })
}

fn no_candidate(group: &GroupStatus) -> Option<Problem> {
    let is_excluded = |replica: &InstanceStatus| replica.priority == Some(0) || replica.paused.is_some();
    if group.local_replicas().next().is_none() || !group.local_replicas().all(is_excluded) {
        return None;
    }
    let paused = group.local_replicas().find(|replica| replica.priority != Some(0));
    let problem = match paused {
        None => {
            Problem::new(NoCandidate, &group.name, "Every replica has priority 0, so none can be promoted.")
        }
        Some(replica) => {
            let evidence = "Every replica is in maintenance or has priority 0, so none can be promoted.";
            let resume = Step::new(Action::Configure, "When the work is done, run").command(&[
                "resume",
                &group.name,
                "--server",
                &replica.address.to_string(),
            ]);
            // As with a paused group, a script may wait for the status before it ends the maintenance.
            Problem { severity: Severity::Notice, ..Problem::new(NoCandidate, &group.name, evidence) }
                .with_step(resume)
        }
    };
    Some(Problem {
        servers: group.replicas.iter().map(|replica| replica.address.clone()).collect(),
        ..problem
    })
}

fn unavailable(group: &GroupStatus, replica: &InstanceStatus, may_forget: bool) -> Problem {
    if let Some(problem) = persistence(group, replica) {
        return problem;
    }
    let (name, address) = (&group.name, &replica.address);
    let problem =
        |evidence: &str| Problem::new(ReplicaAway, name, format!("{evidence}.")).for_server(address);
    if let Some(login::Refusal { state, steps }) = login::refusal(group, replica) {
        return problem(&format!("{address} {state}")).with_steps(steps);
    }
    let finding = group.diagnosis.as_ref().and_then(|diagnosis| diagnosis.replicas.get(address));
    let problem = match finding {
        Some(finding) => problem(&finding.evidence),
        None if replica.reachable => problem(&format!("{address} is not in sync")),
        None => problem(&format!("{address} does not answer")),
    };
    let start = Step::new(Action::Start, format!("Start {address}")).on([address]);
    let ignore = group.diagnosis.as_ref().and_then(|diagnosis| diagnosis.ignore_step.as_ref());
    let ignore = ignore.filter(|step| step.servers.contains(address)).cloned();
    if replica.fault == Some(ServerFault::ClosesConnections) {
        let check_tls = start.then(", and check that both it and the sentinels use TLS, or neither");
        return problem.with_steps([check_tls].into_iter().chain(ignore));
    }
    if let Some(finding) = finding.filter(|finding| !finding.steps.is_empty()) {
        return problem.with_steps(finding.steps.clone());
    }
    if replica.reachable {
        return problem;
    }
    // `replica forget` would never finish, because the master keeps listing this replica.
    if let Some(ignore) = ignore {
        let text = format!("It follows the master, so let the sentinels reach {address}");
        return problem.with_steps([Step::new(Action::RepairNetwork, text).on([address]), ignore]);
    }
    let network = Step::new(Action::RepairNetwork, format!("If it runs, repair the network to {address}"));
    let forget = Step::new(Action::Configure, "If it is gone for good, run").command(&[
        "replica",
        "forget",
        name,
        &address.to_string(),
    ]);
    problem.with_steps([start, network.on([address])].into_iter().chain(may_forget.then_some(forget)))
}

fn shortage(group: &GroupStatus, cluster: Option<&str>) -> Option<Problem> {
    let GroupStatus { name, durability, .. } = group;
    let lacks_min_replicas = group.master.fault == Some(ServerFault::MinReplicas);
    let (kind, evidence) = match group.problem_kind() {
        _ if durability.refuses_writes() => (
            WritesRefused,
            "The master refuses writes, because too few replicas acknowledge them.".to_owned(),
        ),
        _ if durability.commit_state == Some(CommitState::Waiting) => {
            (WritesRefused, "Writes wait, because too few replicas acknowledge them.".to_owned())
        }
        _ if lacks_min_replicas => (
            WritesRefused,
            "The master replies NOREPLICAS: it has fewer replicas than min-replicas-to-write.".to_owned(),
        ),
        _ if durability.degraded => (
            Degraded,
            "Too few replicas are in sync, so writes are acknowledged without the sync quorum.".to_owned(),
        ),
        Some(kind @ (NoReplicas | NoneInSync | SyncQuorumShort)) => (kind, situation_evidence(group)),
        _ => return None,
    };
    let mut problem = with_causes(Problem::new(kind, name, evidence), group);
    if matches!(kind, Degraded | WritesRefused) && group.replicas.is_empty() {
        let text = "If one runs, repair the network between it and the master";
        problem = problem.append(Step::new(Action::RepairNetwork, text).on([&group.master.address]));
    }
    if kind == Degraded && group.replicas.is_empty() {
        let step = Step::new(Action::Configure, "To give up synchronous durability, run");
        problem =
            problem.append(step.command(&["config", "set", cluster.unwrap_or(name), "durability", "async"]));
    }
    if kind != WritesRefused {
        // A single server and replicas in maintenance are the operator's choice.
        let is_chosen =
            matches!(kind, NoReplicas | NoneInSync) && group.replicas.iter().all(|it| it.paused.is_some());
        return Some(if is_chosen { problem.silence() } else { problem });
    }
    let risk = "those writes if the master fails";
    if lacks_min_replicas {
        let text = "To accept writes with fewer replicas, lower min-replicas-to-write";
        problem = problem.append(Step::new(Action::Configure, text).losing(risk));
    } else if durability.when_degraded.is_refuse() {
        let step = Step::new(Action::Configure, "To accept writes with fewer replicas, run");
        problem =
            problem.append(step.command(&["config", "set", name, "when-degraded", "continue"]).losing(risk));
    }
    Some(problem)
}

fn with_causes(mut problem: Problem, group: &GroupStatus) -> Problem {
    let is_faulty = |replica: &&InstanceStatus| {
        !replica.reachable
            || !(replica.in_sync_set || replica.standby)
            || replica.link_up == Some(false)
            || persistence(group, replica).is_some()
            || login::refusal(group, replica).is_some()
    };
    let faulty = || group.replicas.iter().filter(is_faulty);
    problem.servers = faulty().map(|replica| replica.address.clone()).collect();
    let mut steps = Vec::new();
    // The last members cannot leave the sync set, and `replica forget` waits for that.
    let may_forget = |replica: &InstanceStatus| !replica.in_sync_set && !group.sync_set.is_empty();
    for cause in
        faulty().take(REPLICAS_DESCRIBED_MAX).map(|replica| unavailable(group, replica, may_forget(replica)))
    {
        problem.evidence = format!("{} {}", problem.evidence, cause.evidence);
        steps.extend(cause.steps);
    }
    if steps.is_empty() {
        return problem;
    }
    problem.with_steps(steps).append(Step::new(Action::Replace, "You can also add a new replica"))
}
