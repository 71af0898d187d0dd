//! The rules for the replicas of a working master. If too few are left, that is the group's one problem, and the
//! faults of the replicas are its evidence. Otherwise each faulty replica has its own.

use super::group::{is_named_in, persistence};
use super::{Problem, login};
use crate::base::model::commit_stats::CommitState;
use crate::base::model::message::Message;
use crate::base::model::server_fault::ServerFault;
use crate::base::model::status::{GroupStatus, InstanceStatus, REPLICA_AWAY};

/// The situations that these rules report.
pub(super) const SITUATIONS: &[&str] = &[REPLICA_AWAY, "no-replicas", "none-in-sync", "sync-quorum-short"];
const REPLICAS_DESCRIBED_MAX: usize = 4;

pub(super) fn problems(group: &GroupStatus, cluster: Option<&str>) -> Vec<Problem> {
    if let Some(shortage) = shortage(group, cluster) {
        return vec![shortage];
    }
    let is_away = |replica: &&InstanceStatus| match group.situation.as_str() {
        "ok" => false,
        REPLICA_AWAY => is_named_in(group, &replica.address),
        // A group has one situation, and a lasting one must not hide a dead or refusing replica.
        _ if login::refusal(group, replica).is_some() => replica.paused.is_none(),
        _ => replica.sdown && replica.paused.is_none() && !is_named_in(group, &replica.address),
    };
    let mut found = Vec::from_iter(
        group.replicas.iter().filter(is_away).map(|replica| unavailable(group, replica, true)),
    );
    if found.is_empty() && group.situation == REPLICA_AWAY {
        found.push(Problem::new(REPLICA_AWAY, &group.name, &group.summary));
    }
    found.extend(no_candidate(group).filter(|_| found.is_empty()));
    found
}

fn no_candidate(group: &GroupStatus) -> Option<Problem> {
    let is_excluded = |replica: &InstanceStatus| replica.priority == Some(0);
    (!group.replicas.is_empty() && group.replicas.iter().all(is_excluded)).then(|| Problem {
        servers: group.replicas.iter().map(|replica| replica.address.clone()).collect(),
        ..Problem::new("no-candidate", &group.name, "Every replica has priority 0, so none can be promoted.")
    })
}

fn unavailable(group: &GroupStatus, replica: &InstanceStatus, may_forget: bool) -> Problem {
    if let Some(problem) = persistence(group, replica) {
        return problem;
    }
    let (name, address) = (&group.name, &replica.address);
    if let Some(login::Refusal { state, remedy }) = login::refusal(group, replica) {
        let problem = Problem::new(REPLICA_AWAY, name, format!("{address} {state}."));
        return problem.for_server(address).with_remedy(&remedy);
    }
    let prefix = format!("{address} ");
    let described =
        group.summary.rsplit_once(&prefix).filter(|_| group.situation == REPLICA_AWAY).map(|(_, rest)| {
            let next_replica =
                group.replicas.iter().filter_map(|other| rest.find(&format!(", {} ", other.address)));
            rest[..next_replica.chain(rest.find(". ")).min().unwrap_or(rest.len())].trim_end_matches('.')
        });
    let state = described.unwrap_or(if replica.reachable { "is not in sync" } else { "does not answer" });
    let problem = Problem::new(REPLICA_AWAY, name, format!("{address} {state}.")).for_server(address);
    if replica.fault == Some(ServerFault::ClosesConnections) {
        problem.with_remedy(&format!(
            "Start {address}, and check that both it and the sentinels use TLS, or neither."
        ))
    } else if !replica.reachable && !may_forget {
        problem.with_remedy(&format!("Start {address}, or repair the network to it."))
    } else if !replica.reachable {
        problem.with_remedy(&format!(
            "Start {address}, or repair the network to it. If it is gone for good, run \
             `vedette replica forget {name} {address}`."
        ))
    } else if Message::parse(state) == Some(Message::ReplicaCannotSave) {
        problem.with_remedy(super::catalogue::find("persistence-failing").remedy)
    } else {
        problem
    }
}

fn shortage(group: &GroupStatus, cluster: Option<&str>) -> Option<Problem> {
    let GroupStatus { name, durability, .. } = group;
    let lacks_min_replicas = group.master.fault == Some(ServerFault::MinReplicas);
    let (kind, evidence) = match group.situation.as_str() {
        _ if durability.refuses_writes() => {
            ("writes-refused", "The master refuses writes, because too few replicas acknowledge them.")
        }
        _ if durability.commit_state == Some(CommitState::Waiting) => {
            ("writes-refused", "Writes wait, because too few replicas acknowledge them.")
        }
        _ if lacks_min_replicas => (
            "writes-refused",
            "The master replies NOREPLICAS: it has fewer replicas than min-replicas-to-write.",
        ),
        _ if durability.degraded => {
            ("degraded", "Too few replicas are in sync, so writes are acknowledged without the sync quorum.")
        }
        kind @ ("no-replicas" | "none-in-sync" | "sync-quorum-short") => (kind, group.summary.as_str()),
        _ => return None,
    };
    let mut problem = with_causes(Problem::new(kind, name, evidence), group);
    if matches!(kind, "degraded" | "writes-refused") && group.replicas.is_empty() {
        problem = problem.append_remedy("If one runs, repair the network between it and the master.");
    }
    if kind == "degraded" && group.replicas.is_empty() {
        let target = cluster.unwrap_or(name);
        problem = problem.append_remedy(&format!(
            "To give up synchronous durability, run `vedette config set {target} durability async`."
        ));
    }
    if kind != "writes-refused" {
        // A single server and replicas in maintenance are the operator's choice.
        let is_chosen = matches!(kind, "no-replicas" | "none-in-sync")
            && group.replicas.iter().all(|it| it.paused.is_some());
        return Some(if is_chosen { problem.silence() } else { problem });
    }
    if lacks_min_replicas {
        problem = problem
            .append_remedy("A lower min-replicas-to-write also helps, but a failover may then lose writes.");
    } else if durability.when_degraded.is_refuse() {
        problem = problem.append_remedy(&format!(
            "To accept writes that are lost if the master fails, run `vedette config set {name} when-degraded continue`."
        ));
    }
    Some(problem)
}

fn with_causes(mut problem: Problem, group: &GroupStatus) -> Problem {
    let is_faulty = |replica: &&InstanceStatus| {
        !replica.reachable
            || !replica.in_sync_set
            || replica.link_up == Some(false)
            || persistence(group, replica).is_some()
            || login::refusal(group, replica).is_some()
    };
    let faulty = || group.replicas.iter().filter(is_faulty);
    problem.servers = faulty().map(|replica| replica.address.clone()).collect();
    let mut remedies = Vec::new();
    // The last members cannot leave the sync set, and `replica forget` waits for that.
    let may_forget = |replica: &InstanceStatus| !replica.in_sync_set && !group.sync_set.is_empty();
    for cause in
        faulty().take(REPLICAS_DESCRIBED_MAX).map(|replica| unavailable(group, replica, may_forget(replica)))
    {
        problem.evidence = format!("{} {}", problem.evidence, cause.evidence);
        if !remedies.contains(&cause.remedy) {
            remedies.push(cause.remedy);
        }
    }
    if remedies.is_empty() {
        return problem;
    }
    problem.with_remedy(&remedies.join(" ")).append_remedy("You can also add a new replica.")
}
