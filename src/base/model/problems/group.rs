//! The rules for one group. One cause gives one problem: a lost master hides the state of its replicas, and a
//! condition is left out if another problem already explains it.

use super::text::sentence;
use super::{Problem, Severity, differences, fleet, login, replicas};
use crate::base::model::Address;
use crate::base::model::condition::{IDENTICAL_DATA, MissingCondition, SUPERVISED_CLUSTER};
use crate::base::model::message::Message;
use crate::base::model::server_fault::ServerFault;
use crate::base::model::status::{GroupStatus, InstanceStatus};

/// Conditions, each with the kinds that report the same cause. An outage explains all of them.
const EXPLAINED_BY: &[(&str, &[&str])] = &[
    ("durability-in-force", &["durability-refused", "none-in-sync"]),
    ("durability-supported", &["durability-refused"]),
    ("append-only", &["durability-refused"]),
    ("persistence", &["persistence-failing", "degraded", "none-in-sync"]),
    ("full-quorum", &["replica-away", "degraded", "none-in-sync"]),
    ("sync-quorum", &["sync-quorum-short", "degraded", "none-in-sync"]),
    ("one-fleet", &["other-sentinels"]),
    ("current-sync-set", &[]),
];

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
        let problem = Problem::new("shard-abandoned", &group.name, &group.summary);
        return vec![Problem { group: Some(group.name.clone()), ..problem }];
    }
    let mut found = Vec::from_iter(situation(group, context));
    if !found.iter().any(Problem::is_outage) {
        found.extend(master_fault(group).or_else(|| login::of_master(group)));
        found.extend(replicas::problems(group, context.cluster));
    }
    for server in servers(group) {
        if !found.iter().any(|problem| problem.servers.contains(&server.address)) {
            found.extend(persistence(group, server));
        }
        found.extend(certificate(group, server, context.now_ms));
    }
    found.extend(durability_refusal(group));
    for missing in &group.missing_conditions {
        let is_awaited = context.awaits_cluster && missing.name == SUPERVISED_CLUSTER;
        if !is_awaited && !is_explained(missing, &found) {
            found.push(condition(group, missing));
        }
    }
    if group.failover.is_some() && !found.iter().any(Problem::fails_status) {
        let evidence = "The new master serves, and the replicas are being pointed at it.";
        found.push(Problem::new("failing-over", &group.name, evidence).silence());
    }
    found.extend(group.restore.as_ref().and_then(|restore| super::restore::of_restore(&group.name, restore)));
    found.extend(policy(group));
    if !found.iter().any(Problem::is_outage) {
        found.extend(login::no_password(group));
        let owner = context.cluster.unwrap_or(&group.name);
        found.extend(differences::problems(&group.name, owner, &group.differences));
    }
    let complete = |problem: Problem| {
        // An operator expects reduced protection during maintenance, but may not know of an outage.
        let is_expected = group.policy.paused.is_some() && problem.severity == Severity::Warning;
        let problem = if is_expected { problem.silence() } else { problem };
        Problem { group: Some(group.name.clone()), cluster: context.cluster.map(str::to_owned), ..problem }
    };
    found.into_iter().map(complete).collect()
}

fn servers(group: &GroupStatus) -> impl Iterator<Item = &InstanceStatus> {
    std::iter::once(&group.master).chain(&group.replicas)
}

/// Whether the group's situation concerns this server.
pub(super) fn is_named_in(group: &GroupStatus, address: &Address) -> bool {
    // Notes on refused commands follow every other situation, and name servers that work.
    let notes = group.summary.split_once(" At ").filter(|_| group.situation != "command-refused");
    let text = notes.map_or(group.summary.as_str(), |(situation, _)| situation);
    let address = address.to_string();
    text.split(' ').any(|word| word.trim_end_matches([',', '.', ';', ':', ')']) == address)
}

/// The problem that the situation names, unless it is only about replicas.
fn situation(group: &GroupStatus, context: GroupContext<'_>) -> Option<Problem> {
    let GroupStatus { name, master, .. } = group;
    let kind = match group.situation.as_str() {
        "failing-over" => "failing-over",
        _ if master.fault == Some(ServerFault::Disk) => return master_fault(group),
        "master-suspect" if master.fault == Some(ServerFault::Paused) => return master_fault(group),
        kind if kind == "ok" || replicas::SITUATIONS.contains(&kind) => return None,
        // Only the leader counts the votes.
        "master-suspect" if master.odown => "master-down",
        kind => kind,
    };
    let mut problem = Problem::from_message(kind, name, &group.summary);
    let is_serving = master.reachable && group.why_not_served().is_none();
    match (kind, group.policy.held.as_ref().map(|held| held.guard.as_str())) {
        ("held", Some("pause")) => problem = problem.with_remedy(&format!("Run `vedette resume {name}`.")),
        ("held", Some("blast-radius")) => {
            problem = problem.with_remedy("Check the network, then run `vedette acknowledge --fleet`.");
        }
        ("foreign-data", _) => problem = problem.with_remedy(&foreign_data_remedy(group)),
        ("master-refuses-us", _) => {
            if let Some(refusal) = login::refusal(group, master) {
                problem = problem.with_remedy(&refusal.remedy);
            }
        }
        ("master-suspect", _) if master.sdown || group.lease_lost => problem.severity = Severity::Critical,
        _ => {}
    }
    if kind == "held" && is_serving {
        problem.severity = Severity::Warning;
    }
    let is_gone = |server: &InstanceStatus| server.sdown && server.fault.is_none();
    if kind == "master-wrong-role"
        && matches!(Message::parse(&group.summary), Some(Message::MasterIsReplica { .. }))
    {
        // It counts as down but answers, so the advice for lost servers does not apply.
        if master.follows.is_some() {
            problem = problem.append_remedy(
                "If no server is a master, first send REPLICAOF NO ONE to the one with the newest data.",
            );
        }
    } else if matches!(kind, "failover-refused" | "master-wrong-role" | "unknown") {
        if servers(group).all(is_gone) {
            problem = all_servers_lost(group, problem, context.cluster);
        } else if servers(group).any(is_gone) && !problem.remedy.contains("network") {
            let remedy =
                format!("If the missing servers run, repair the network to them. {}", problem.remedy);
            problem = problem.with_remedy(&remedy);
        }
        if is_gone(master) && !problem.remedy.to_lowercase().contains("start ") {
            let remedy = format!("Start the missing servers. {}", problem.remedy);
            problem = problem.with_remedy(&remedy);
        }
        if is_gone(master) && kind == "unknown" && context.cluster.is_none() {
            problem = problem
                .append_remedy("If only a replica is left, promote it and monitor its address instead.");
        }
        // Only a foreign server answers without a known role.
        if servers(group)
            .any(|server| server.probe.linked && server.last_reply_ms.is_some() && server.role == "unknown")
        {
            let remedy = format!(
                "If servers have swapped addresses, start each at its former one. {}",
                problem.remedy
            );
            problem = problem.with_remedy(&remedy);
        }
        if is_gone(master) && problem.commands.iter().all(|line| line.starts_with("vedette explain")) {
            problem = problem.append_remedy(&last_resort(name, context.cluster));
        }
        let needs_replica = !group.durability.mode.is_async() && group.durability.when_degraded.is_refuse();
        if needs_replica && servers(group).filter(|server| server.reachable).count() == 1 {
            problem =
                problem.append_remedy("A single server accepts writes only with when-degraded continue.");
        }
    }
    if kind == "failover-refused" && problem.kind == kind && master.sdown {
        // A phone notification shows only the first words.
        problem.evidence = format!("The master is down. {}", problem.evidence);
    }
    let is_outage = problem.is_outage() && kind != "retired-master";
    let is_concerned = |server: &&InstanceStatus| {
        is_named_in(group, &server.address)
            || (is_outage && (server.address == master.address || !server.reachable))
    };
    problem.servers = servers(group).filter(is_concerned).map(|server| server.address.clone()).collect();
    if problem.servers.is_empty() && kind.starts_with("master-") {
        problem.servers.push(master.address.clone());
    }
    Some(if is_outage { with_state_file_faults(problem, group) } else { problem })
}

/// Such servers answer, so nothing else shows why they take no role. Even `--force` does not help.
fn with_state_file_faults(mut problem: Problem, group: &GroupStatus) -> Problem {
    let mut names = Vec::new();
    for server in servers(group).filter(|server| server.fault == Some(ServerFault::StateFile)) {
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
    let remedy = format!("Free or repair the disk of {names}. {}", problem.remedy);
    problem.with_remedy(&remedy)
}

fn foreign_data_remedy(group: &GroupStatus) -> String {
    let GroupStatus { name, master, .. } = group;
    let foreign = group.replicas.iter().find(|replica| is_named_in(group, &replica.address));
    let address = foreign.map_or_else(|| "HOST:PORT".to_owned(), |replica| replica.address.to_string());
    format!(
        "To keep its data, stop it and run `vedette replica forget {name} {address}`. To discard the data, start \
         it with an empty directory, or send a stock server REPLICAOF {} {}.",
        master.address.host, master.address.port
    )
}

/// For a lost master that even `--force` cannot replace, as when no replica has completed a sync.
fn last_resort(name: &str, cluster: Option<&str>) -> String {
    let steps = match cluster {
        Some(cluster) => {
            format!("stop the shard's servers and run `vedette cluster abandon-shard {cluster} {name}`")
        }
        None => format!(
            "run `vedette group remove {name}`, then `vedette group add {name} HOST:PORT` with a new server"
        ),
    };
    format!("If every server that had the data is gone for good, {steps}.")
}

fn all_servers_lost(group: &GroupStatus, problem: Problem, cluster: Option<&str>) -> Problem {
    let name = &group.name;
    let moved = match cluster.is_some() || group.master.bundled {
        true => {
            "If they have moved, put the new addresses in the sentinels' files, and restart the sentinels."
        }
        false => "If they have moved, remove the group and add it at its master's new address.",
    };
    match cluster {
        Some(cluster) => Problem::new("shard-lost", name, "No server of the shard answers.").append_remedy(&format!(
            "{moved} If all are gone for good, `vedette cluster abandon-shard {cluster} {name}` gives its slots to \
             the other shards and loses its keys. If it is the only shard, add one first."
        )),
        None if problem.kind == "unknown" => problem,
        None => problem.append_remedy(&format!(
            "If the servers run, repair the network. {moved} If all are gone for good, their data is lost: run \
             `vedette group remove {name}`, then `vedette group add {name} HOST:PORT` with a new server."
        )),
    }
}

fn master_fault(group: &GroupStatus) -> Option<Problem> {
    let master = &group.master;
    let (kind, state) = match master.fault? {
        ServerFault::Disk => ("master-cannot-persist", "refuses writes because it cannot save to its disk"),
        ServerFault::Memory => {
            ("out-of-memory", "refuses writes with OOM: it is at maxmemory and can evict no key")
        }
        ServerFault::Paused => ("writes-paused", "has paused its clients, so writes wait"),
        ServerFault::MaxClients => ("max-clients", "is at maxclients and rejects new connections"),
        _ => return None,
    };
    let evidence = format!("The master {} {state}.", master.address);
    let problem =
        Problem { servers: vec![master.address.clone()], ..Problem::new(kind, &group.name, evidence) };
    Some(if master.fault == Some(ServerFault::Paused) && !master.bundled {
        problem.append_remedy(
            "If its agent logs that it has no lease, correct the agent's sentinels or their network.",
        )
    } else {
        problem
    })
}

pub(super) fn persistence(group: &GroupStatus, server: &InstanceStatus) -> Option<Problem> {
    let failures = server.stats.as_ref()?.persistence.failures();
    (!failures.is_empty() && server.paused.is_none()).then(|| {
        let evidence = format!("The last {} of {} failed.", failures.join(" and "), server.address);
        Problem::new("persistence-failing", &group.name, evidence).for_server(&server.address)
    })
}

fn certificate(group: &GroupStatus, server: &InstanceStatus, now_ms: u64) -> Option<Problem> {
    let (certificate, address) = (server.certificate.as_ref()?, &server.address);
    let problem = match &certificate.handshake_error {
        Some(error) => {
            let message = format!("New TLS connections to {address} fail: {error}.");
            Problem::from_message("certificate-invalid", &group.name, &message)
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
    let problem = Problem::from_message("durability-refused", name, durability.refusal.as_ref()?);
    if durability.mode == durability.wanted {
        return Some(problem);
    }
    let mode = durability.mode;
    Some(problem.append_remedy(&format!(
        "To keep the present mode, run `vedette config set {name} durability {mode}`."
    )))
}

fn is_explained(missing: &MissingCondition, found: &[Problem]) -> bool {
    let causes = EXPLAINED_BY.iter().find(|(name, _)| *name == missing.name);
    causes
        .is_some_and(|(_, kinds)| found.iter().any(|it| it.is_outage() || kinds.contains(&it.kind.as_str())))
}

fn condition(group: &GroupStatus, missing: &MissingCondition) -> Problem {
    let severity = match missing.critical {
        true if missing.name == IDENTICAL_DATA => Severity::Critical,
        true => Severity::Warning,
        false => Severity::Notice,
    };
    let evidence = sentence(&format!("{} (guarantee {})", missing.problem, missing.guarantee));
    Problem {
        severity,
        servers: missing.servers.clone(),
        ..Problem::new(&missing.name, &group.name, evidence)
    }
    .with_remedy(&sentence(&missing.remedy))
}

/// A hold names its guard itself.
fn policy(group: &GroupStatus) -> Option<Problem> {
    let GroupStatus { name, policy, .. } = group;
    if policy.held.is_some() {
        None
    } else if policy.paused.is_some() {
        Some(Problem::new("maintenance", name, "In maintenance: there is no automatic failover."))
    } else {
        let window_s = policy.failovers_window_ms / 1000;
        let evidence = || format!("Flapping: limited to one automatic failover per {window_s} s.");
        policy.flapping.then(|| Problem::new("flapping", name, evidence()))
    }
}
