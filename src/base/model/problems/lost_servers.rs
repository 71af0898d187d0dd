//! The advice for a group that has no master while some of its servers do not answer.

use super::{Problem, ProblemKind};
use crate::base::model::remedy::{Action, Step};
use crate::base::model::status::ReportedRole;
use crate::base::model::status::{GroupStatus, InstanceStatus};

fn is_gone(server: &InstanceStatus) -> bool {
    server.sdown && server.fault.is_none()
}

/// Adds the steps that the problem does not have yet.
pub(super) fn advise(mut problem: Problem, group: &GroupStatus, cluster: Option<&str>) -> Problem {
    let master = &group.master;
    if group.diagnosis.as_ref().is_some_and(|diagnosis| diagnosis.master_is_replica) {
        let text = "If no server is a master, first send REPLICAOF NO ONE to the one with the newest data";
        return if master.follows.is_some() {
            problem.append(Step::new(Action::Promote, text))
        } else {
            problem
        };
    }
    if group.servers().all(is_gone) {
        problem = all_lost(problem, group, cluster);
    }
    if is_gone(master) && !problem.offers(Action::Start) {
        problem = problem.prepend(Step::new(Action::Start, "Start the missing servers"));
    }
    if group.servers().any(is_gone) && !problem.offers(Action::RepairNetwork) {
        let text = "If the missing servers run, repair the network to them";
        problem = problem.append(Step::new(Action::RepairNetwork, text));
    }
    if is_gone(master) && problem.is(ProblemKind::Unknown) && cluster.is_none() {
        let monitor = Step::new(Action::AddAgain, "If another server has become master, run")
            .command(&["group", "remove", &group.name])
            .then(", then")
            .template(&["group", "add", &group.name, "HOST:PORT"])
            .then(" with its address");
        let text = "If only replicas are left, promote the one with the newest data, point the others at it, and \
                    monitor its address instead";
        problem = problem.append(monitor).append(Step::new(Action::Other, text));
    }
    // Only a foreign server answers without a known role.
    let is_foreign = |server: &InstanceStatus| {
        server.probe.linked && server.last_reply_ms.is_some() && server.role == ReportedRole::Unknown
    };
    if group.servers().any(is_foreign) && !problem.offers(Action::RestoreAddresses) {
        let text = "If servers have swapped addresses, start each at its former one";
        problem = problem.prepend(Step::new(Action::RestoreAddresses, text));
    }
    let has_copy = match &group.diagnosis {
        Some(diagnosis) => diagnosis.has_copy,
        None => group.replicas.iter().any(|replica| replica.reachable),
    };
    if is_gone(master) && !has_copy && !problem.offers(Action::Force) && !problem.offers(Action::Abandon) {
        problem = problem.append(abandon(&group.name, cluster));
    }
    let needs_replica = !group.durability.mode.is_async() && group.durability.when_degraded.is_refuse();
    if needs_replica && group.servers().filter(|server| server.reachable).count() == 1 {
        problem.evidence += " A single server accepts writes only with when-degraded continue.";
    }
    problem
}

/// For a lost master that even `--force` cannot replace, as when no replica has completed a sync.
fn abandon(name: &str, cluster: Option<&str>) -> Step {
    match cluster {
        Some(cluster) => Step::abandon_shard(cluster, name)
            .then(", after you have stopped any that still run and added a shard if it is the only one"),
        None => Step::new(Action::Abandon, "If every server that had the data is gone for good, run")
            .command(&["group", "remove", name])
            .then(", then")
            .template(&["group", "add", name, "HOST:PORT"])
            .then(" with a new server")
            .losing(format!("every key of {name}")),
    }
}

fn all_lost(problem: Problem, group: &GroupStatus, cluster: Option<&str>) -> Problem {
    let moved = match cluster.is_some() || group.master.bundled {
        true => {
            "If they have moved, put the new addresses in the sentinels' files, and restart the sentinels"
        }
        false => "If they have moved, remove the group and add it at its master's new address",
    };
    let problem = match cluster {
        Some(_) => Problem::new(ProblemKind::ShardLost, &group.name, "No server of the shard answers."),
        None if problem.is(ProblemKind::Unknown) => return problem,
        None => problem,
    };
    problem.append(Step::new(Action::Configure, moved))
}
