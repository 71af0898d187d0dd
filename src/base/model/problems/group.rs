//! The rules for one group. One cause gives one problem: a lost master hides the state of its replicas, and a
//! condition is left out if another problem already explains it.

use super::ProblemKind::{DurabilityRefused, FailoverRefused, PersistenceFailing};
use super::{Problem, ProblemKind, Severity, differences, fleet, login, lost_servers, replicas, sentence};
use crate::base::model::Address;
use crate::base::model::condition::MissingCondition;
use crate::base::model::policy::Guard;
use crate::base::model::remedy::{Action, Step};
use crate::base::model::server_fault::ServerFault;
use crate::base::model::situation::Situation;
use crate::base::model::status::{GroupStatus, InstanceStatus};

#[derive(Clone, Copy)]
pub(crate) struct GroupContext<'a> {
    /// The cluster that the group is a shard of.
    pub cluster: Option<&'a str>,
    /// A configured cluster is not created yet.
    pub awaits_cluster: bool,
    pub now_ms: u64,
}

pub(crate) fn of_group(group: &GroupStatus, context: GroupContext<'_>) -> Vec<Problem> {
    if group.abandoned {
        let problem = Problem::new(ProblemKind::ShardAbandoned, &group.name, &group.summary);
        return vec![Problem { group: Some(group.name.clone()), ..problem }];
    }
    let mut found = Vec::from_iter(situation(group, context));
    if !found.iter().any(Problem::is_outage) {
        found.extend(master_fault(group).or_else(|| login::of_master(group)));
        found.extend(replicas::problems(group, context.cluster));
    }
    for server in group.servers() {
        // A full disk can be the cause of a refused command, and the usual remedy for a refusal does not repair it.
        let covers_disk = |problem: &Problem| {
            problem.servers.contains(&server.address)
                && (!problem.is(ProblemKind::CommandRefused) || problem.offers(Action::RepairDisk))
        };
        if !found.iter().any(covers_disk) {
            found.extend(persistence(group, server));
        }
        found.extend(certificate(group, server, context.now_ms));
    }
    found.extend(durability_refusal(group));
    for missing in &group.missing_conditions {
        let is_awaited = context.awaits_cluster && missing.name == ProblemKind::SupervisedCluster;
        if !is_awaited && !is_explained(missing, &found) {
            found.push(condition(group, missing));
        }
    }
    if group.failover.is_some() && !found.iter().any(Problem::fails_status) {
        let evidence = "The new master serves, and the replicas are being pointed at it.";
        found.push(Problem::new(ProblemKind::FailingOver, &group.name, evidence).silence());
    }
    found.extend(group.restore.as_ref().and_then(|restore| super::restore::of_restore(&group.name, restore)));
    found.extend(policy(group));
    if !found.iter().any(Problem::is_outage) {
        found.extend(super::zones::problems(group, &found));
        found.extend(login::no_password(group));
        found.extend(super::memory::problem(group));
        let owner = context.cluster.unwrap_or(&group.name);
        found.extend(differences::problems(&group.name, owner, &group.differences));
    }
    super::switchover::replace_side_effects(&mut found, group, context.now_ms);
    let complete = |problem: Problem| {
        // An operator expects reduced protection during maintenance, but may not know of an outage.
        let is_paused = |at: &Address| {
            group.replicas.iter().any(|replica| replica.address == *at && replica.paused.is_some())
        };
        let is_about_paused = !problem.servers.is_empty() && problem.servers.iter().all(is_paused);
        let is_expected =
            (group.policy.paused.is_some() || is_about_paused) && problem.severity == Severity::Warning;
        let problem = if is_expected { problem.silence() } else { problem };
        Problem { group: Some(group.name.clone()), cluster: context.cluster.map(str::to_owned), ..problem }
    };
    found.into_iter().map(complete).collect()
}

/// The situation and the notes beside it, as sentences. The summary of another process is shown whole.
pub(super) fn situation_evidence(group: &GroupStatus) -> String {
    let Some(diagnosis) = &group.diagnosis else { return group.summary.clone() };
    let findings = std::iter::once(&diagnosis.situation).chain(&diagnosis.notes);
    Vec::from_iter(findings.map(|finding| sentence(&finding.evidence))).join(" ")
}

/// The problem that the situation names, unless it is only about replicas.
fn situation(group: &GroupStatus, context: GroupContext<'_>) -> Option<Problem> {
    let GroupStatus { name, master, .. } = group;
    let kind = match group.problem_kind() {
        Some(ProblemKind::FailingOver) => ProblemKind::FailingOver,
        _ if master.fault == Some(ServerFault::Disk) => return master_fault(group),
        Some(ProblemKind::MasterSuspect) if master.fault == Some(ServerFault::Paused) => {
            return master_fault(group);
        }
        Some(kind) if replicas::SITUATIONS.contains(&kind) => return None,
        // Only the leader counts the votes.
        Some(ProblemKind::MasterSuspect) if master.odown => ProblemKind::MasterDown,
        // A late reply is only a warning, which must not hide that every write is refused.
        Some(ProblemKind::MasterSuspect) if master.fault == Some(ServerFault::Memory) && !master.sdown => {
            return master_fault(group);
        }
        Some(kind) => kind,
        None if group.situation == Situation::Ok => return None,
        // A situation of another release.
        None => {
            let explain = Step::new(Action::Inspect, "See").command(&["explain", name]);
            return Some(
                Problem::unlisted(group.situation.name().into(), name, &group.summary).with_step(explain),
            );
        }
    };
    let mut problem = Problem::new(kind, name, situation_evidence(group)).with_steps(steps(group, kind));
    match kind {
        ProblemKind::MasterSuspect if master.sdown || group.lease_lost => {
            problem.severity = Severity::Critical
        }
        // This situation takes precedence over those of a master that does not serve.
        ProblemKind::CommandRefused if group.why_not_served().is_some() => {
            problem.severity = Severity::Critical
        }
        ProblemKind::Held if master.reachable && group.why_not_served().is_none() => {
            problem.severity = Severity::Warning;
        }
        FailoverRefused | ProblemKind::MasterWrongRole | ProblemKind::Unknown => {
            problem = lost_servers::advise(problem, group, context.cluster);
        }
        _ => {}
    }
    if problem.is(FailoverRefused) && master.sdown {
        // A phone notification shows only the first words.
        problem.evidence = format!("The master is down. {}", problem.evidence);
    }
    let is_outage = problem.is_outage() && kind != ProblemKind::RetiredMaster;
    let findings = || group.diagnosis.iter().flat_map(|it| std::iter::once(&it.situation).chain(&it.notes));
    let is_concerned = |server: &&InstanceStatus| {
        findings().any(|finding| finding.servers.contains(&server.address))
            || (is_outage && (server.address == master.address || !server.reachable))
    };
    problem.servers = group.servers().filter(is_concerned).map(|server| server.address.clone()).collect();
    if problem.servers.is_empty() && kind == ProblemKind::MasterSuspect {
        problem.servers.push(master.address.clone());
    }
    Some(if is_outage || kind == ProblemKind::CommandRefused {
        with_state_file_faults(problem, group)
    } else {
        problem
    })
}

/// The steps for the situation, followed by those for its notes.
fn steps(group: &GroupStatus, kind: ProblemKind) -> Vec<Step> {
    let name = &group.name;
    let of_notes = || group.diagnosis.iter().flat_map(|it| &it.notes).flat_map(|note| &note.steps);
    let own = match (kind, group.policy.held.as_ref().and_then(|held| held.guard.known())) {
        (ProblemKind::Held, Some(Guard::Pause)) => Some(vec![
            Step::new(Action::Configure, "To end the maintenance and allow this, run")
                .command(&["resume", name]),
        ]),
        (ProblemKind::Held, Some(Guard::BlastRadius)) => Some(ProblemKind::FailoversHeld.steps(name)),
        (ProblemKind::MasterRefusesUs, _) => {
            login::refusal(group, &group.master).map(|refusal| refusal.steps)
        }
        _ => None,
    };
    let diagnosed =
        || Some(group.diagnosis.as_ref()?.situation.steps.clone()).filter(|steps| !steps.is_empty());
    let mut steps = own.or_else(diagnosed).unwrap_or_else(|| {
        let mut usual = kind.steps(name);
        usual.retain(|step| of_notes().all(|exact| exact.action != step.action));
        usual
    });
    steps.extend(of_notes().cloned());
    steps
}

/// Such servers answer, so nothing else shows why they take no role. Even `--force` does not help.
fn with_state_file_faults(mut problem: Problem, group: &GroupStatus) -> Problem {
    let mut names = Vec::new();
    for server in group.servers().filter(|server| server.fault == Some(ServerFault::StateFile)) {
        names.push(server.address.to_string());
        if !problem.servers.contains(&server.address) {
            problem.servers.push(server.address.clone());
        }
    }
    if names.is_empty() {
        return problem;
    }
    let names = names.join(" and ");
    problem.evidence = format!("{} {names} cannot write the state file.", problem.evidence);
    problem.prepend(Step::new(Action::RepairDisk, format!("Free or repair the disk of {names}")))
}

fn master_fault(group: &GroupStatus) -> Option<Problem> {
    let master = &group.master;
    let (kind, state) = match master.fault? {
        ServerFault::Disk => {
            (ProblemKind::MasterCannotPersist, "refuses writes because it cannot save to its disk")
        }
        ServerFault::Memory => {
            (ProblemKind::OutOfMemory, "refuses writes with OOM: it is at maxmemory and can evict no key")
        }
        ServerFault::Paused => (ProblemKind::WritesPaused, "has paused its clients, so writes wait"),
        ServerFault::MaxClients => (ProblemKind::MaxClients, "is at maxclients and rejects new connections"),
        _ => return None,
    };
    let evidence = format!("The master {} {state}.", master.address);
    let problem =
        Problem { servers: vec![master.address.clone()], ..Problem::new(kind, &group.name, evidence) };
    Some(match kind {
        ProblemKind::WritesPaused if !master.bundled => problem.append(Step::new(
            Action::RepairNetwork,
            "If its agent logs that it has no lease, correct the agent's sentinels or their network",
        )),
        // A replica needs as much memory as its master.
        ProblemKind::OutOfMemory => problem.with_steps(
            kind.steps(&group.name)
                .into_iter()
                .map(|step| step.on(group.servers().map(|server| &server.address))),
        ),
        _ => problem,
    })
}

pub(super) fn persistence(group: &GroupStatus, server: &InstanceStatus) -> Option<Problem> {
    let failures = server.stats.as_ref()?.persistence.failures();
    (!failures.is_empty() && server.paused.is_none()).then(|| {
        let evidence = format!("The last {} of {} failed.", failures.join(" and "), server.address);
        Problem::new(PersistenceFailing, &group.name, evidence).for_server(&server.address)
    })
}

fn certificate(group: &GroupStatus, server: &InstanceStatus, now_ms: u64) -> Option<Problem> {
    let (certificate, address) = (server.certificate.as_ref()?, &server.address);
    let problem = match &certificate.handshake_error {
        Some(error) => {
            let evidence = format!("New TLS connections to {address} fail: {error}.");
            let step = Step::new(Action::Configure, "Correct its certificate or the sentinels' TLS settings");
            Problem::new(ProblemKind::CertificateInvalid, &group.name, evidence).with_step(step)
        }
        None if certificate.validity.is_renewal_due(now_ms) => fleet::certificate(
            &group.name,
            &format!("The certificate of {address}"),
            certificate.validity,
            now_ms,
        ),
        None => return None,
    };
    Some(problem.for_server(address))
}

fn durability_refusal(group: &GroupStatus) -> Option<Problem> {
    let GroupStatus { name, durability, .. } = group;
    let problem = Problem::new(DurabilityRefused, name, sentence(durability.refusal.as_ref()?));
    if durability.mode == durability.wanted {
        return Some(problem);
    }
    let keep = Step::new(Action::Configure, "To keep the present mode, run");
    Some(problem.append(keep.command(&["config", "set", name, "durability", &durability.mode.to_string()])))
}

/// Whether `found` has a problem with the same cause. An outage explains all conditions that are listed here.
fn is_explained(missing: &MissingCondition, found: &[Problem]) -> bool {
    use ProblemKind::*;
    let causes: &[ProblemKind] = match missing.name.known() {
        Some(DurabilityInForce) => &[DurabilityRefused, NoneInSync],
        Some(DurabilitySupported | AppendOnly) => &[DurabilityRefused],
        Some(Persistence) => &[PersistenceFailing, Degraded, NoneInSync],
        Some(FullQuorum) => &[ReplicaAway, Degraded, NoneInSync],
        Some(SyncQuorum) => &[SyncQuorumShort, Degraded, NoneInSync],
        Some(OneFleet) => &[OtherSentinels],
        Some(CurrentSyncSet) => &[],
        Some(CurrentInfo) => &[CommandRefused],
        _ => return false,
    };
    found.iter().any(|problem| problem.is_outage() || causes.iter().any(|kind| problem.is(*kind)))
}

fn condition(group: &GroupStatus, missing: &MissingCondition) -> Problem {
    let severity = match missing.name.known() {
        _ if !missing.critical => Severity::Notice,
        Some(ProblemKind::IdenticalData | ProblemKind::ServerVersion) => Severity::Critical,
        _ => Severity::Warning,
    };
    let evidence = sentence(&missing.problem);
    let problem = Problem::unlisted(missing.name.clone(), &group.name, evidence);
    let problem = Problem { severity, servers: missing.servers.clone(), ..problem };
    match missing.steps.is_empty() {
        // From another process.
        true => Problem { remedy: sentence(&missing.remedy), ..problem },
        false => problem.with_steps(missing.steps.clone()),
    }
}

/// A hold names its guard itself.
fn policy(group: &GroupStatus) -> Option<Problem> {
    let GroupStatus { name, policy, .. } = group;
    if policy.held.is_some() {
        None
    } else if policy.paused.is_some() {
        Some(Problem::new(ProblemKind::Maintenance, name, "In maintenance: there is no automatic failover."))
    } else {
        let evidence = "The failover limit is reached, so a stalled master gets more time to return.";
        policy.flapping.then(|| Problem::new(ProblemKind::Flapping, name, evidence))
    }
}
