//! The rules that find a group's first problem, from observations and the ledger. The first match wins, most severe
//! first, and its kind is the group's situation. For display only: no decision depends on it.

use crate::base::model::Address;
use crate::base::model::problems::ProblemKind::{self, *};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::server_fault::ServerFault;
use crate::base::resp::link::Rejection;
use crate::base::stdx::tally;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::{refusal, unknown_master};
use crate::sentinel::ledger::Phase;
use crate::sentinel::monitor::assessment::{Assessment, ReplicaProblem};
use crate::sentinel::monitor::info::{InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, PingError};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::misplaced;
use crate::sentinel::replicas::refusals::{self, Refusals};
use crate::sentinel::rule::GroupView;

/// Ample for a partial sync and the admission to the sync set.
const REJOIN_MS: u64 = 2000;

pub(crate) fn diagnose(
    view: &GroupView,
    refusals: &Refusals,
    offsets: &OffsetHistory,
    verdict: Verdict,
    restarted: bool,
    master_since: Instant,
) -> Assessment {
    failover(view)
        .or_else(|| master_identity(view))
        .or_else(|| connection(view))
        .or_else(|| refused_failover(view, refusals, offsets, restarted))
        .or_else(|| master_reply(view, verdict))
        .or_else(|| master_role(view, verdict, restarted, master_since))
        .or_else(|| surroundings(view))
        .or_else(|| replicas(view))
        .unwrap_or_else(Assessment::ok)
}

fn found(kind: ProblemKind, finding: Finding) -> Option<Assessment> {
    Some(Assessment::problem(kind, finding))
}

fn about_master(view: &GroupView, evidence: impl Into<String>) -> Finding {
    Finding::new(evidence).about([&view.group.master])
}

fn configure(text: impl Into<String>) -> Step {
    Step::new(Action::Configure, text)
}

fn master_is_replica(finding: Finding) -> Assessment {
    Assessment { master_is_replica: true, ..Assessment::problem(MasterWrongRole, finding) }
}

fn failover(view: &GroupView) -> Option<Assessment> {
    if let Some(failover) = view.group.failover.as_ref().filter(|it| it.phase != Phase::Switched) {
        let evidence = format!("A failover is in progress (cause: {})", failover.cause.name());
        return found(FailingOver, Finding::new(evidence));
    }
    found(Held, Finding::new(format!("Held back: {}", view.group.policy.held.as_ref()?.reason)))
}

fn master_identity(view: &GroupView) -> Option<Assessment> {
    if let Some(finding) = unknown_master::uncertain_master(view.group, view.registry) {
        return found(MasterWrongRole, finding);
    }
    if let Some(finding) = unknown_master::configured_replica(view.group, view.registry) {
        return Some(master_is_replica(finding));
    }
    let owner = Some(&view.master_info()?.bundled.as_ref()?.group);
    let other = owner.filter(|owner| !owner.is_empty() && **owner != view.group.name)?;
    let finding = about_master(view, format!("The master belongs to the group '{other}'"))
        .step(configure("Monitor it under that name"))
        .step(configure(format!(
            "To rename a group, send VEDETTE RELEASE {other} to each of its servers, or stop each and remove its \
             vedette-PORT.state"
        )));
    found(MasterOfOtherGroup, finding)
}

/// While no server of the group answers, a refused failover is only a consequence of these.
fn connection(view: &GroupView) -> Option<Assessment> {
    let master = view.master().filter(|master| !master.up())?;
    if view.group.replicas.iter().any(|replica| view.info(replica).is_some()) {
        None
    } else if master.fault() == Some(ServerFault::ClosesConnections) {
        let evidence =
            "The master's port accepts connections and closes them without a reply: it may require TLS";
        found(MasterTls, about_master(view, evidence))
    } else {
        (view.group.run_id.is_none() && master.answered_at.is_none()).then(Assessment::default)
    }
}

fn refused_failover(
    view: &GroupView,
    refusals: &Refusals,
    offsets: &OffsetHistory,
    restarted: bool,
) -> Option<Assessment> {
    let reason = refusal::current(view, refusals, offsets, view.group.refused.as_ref()?);
    if restarted && !view.group.bundled && view.master_info().is_some_and(InstanceInfo::is_master) {
        found(MasterRestarted, reason.after("The master restarted and accepts clients, but is not confirmed"))
    } else {
        found(FailoverRefused, reason.after("A failover is needed but was refused"))
    }
}

fn master_reply(view: &GroupView, verdict: Verdict) -> Option<Assessment> {
    let Some(master) = view.master() else { return Some(Assessment::default()) };
    let of_master = |kind, evidence: &str| found(kind, about_master(view, evidence));
    if let Some(reason) = master.ownership.foreign().filter(|_| master.up()) {
        let finding = about_master(view, reason).after(
            "The server at the master's address does not belong to this group, so clients are not sent there",
        );
        return Some(Assessment {
            explains_withheld_master: true,
            ..Assessment::problem(MasterOfOtherGroup, finding)
        });
    }
    let rejects = |why: Rejection| {
        of_master(MasterRefusesUs, &format!("The master is alive and rejects new connections: {why}"))
    };
    match (verdict, master.complaint) {
        (Verdict::Unreachable, _) => of_master(
            MasterUnreachable,
            "The sentinels cannot reach the master, but replicas still receive data from it: no failover",
        ),
        (Verdict::Down { .. }, _) => {
            of_master(MasterDown, "A quorum of sentinels gets no reply from the master")
        }
        (Verdict::Crashed { .. }, _) => of_master(
            MasterCrashed,
            "The master's port refuses connections, and its replicas have lost their links to it",
        ),
        (_, Some(PingError::Loading)) => of_master(MasterLoading, "The master is loading its dataset"),
        (_, Some(PingError::Busy)) => {
            of_master(MasterBusy, "The master is busy with a script and cannot serve other clients")
        }
        (_, Some(PingError::CannotPersist)) => {
            of_master(MasterCannotPersist, "The master refuses writes because it cannot save to its disk")
        }
        (_, Some(PingError::Tls(fault))) => {
            of_master(MasterTls, &format!("The TLS connection to the master failed: {fault}"))
        }
        (_, Some(PingError::Rejected(why))) => rejects(why),
        (_, complaint) if matches!(complaint, Some(PingError::AuthRefused)) || master.refuses_login() => {
            let finding = about_master(view, "The master rejects the sentinel's credentials")
                .step(configure(
                    "Set auth-pass-file (and auth-user) for this group, or correct the password in that file",
                ))
                .step(configure(
                    "A group that was added outside the fleet's hosts needs its own password: vedette config set NAME \
                     --auth-pass-file FILE",
                ));
            found(MasterRefusesUs, finding)
        }
        // A master at maxclients that the link still reaches has the problem `max-clients`.
        _ if master.rejection == Some(Rejection::ProtectedMode) => rejects(Rejection::ProtectedMode),
        _ => None,
    }
}

fn master_role(
    view: &GroupView,
    verdict: Verdict,
    restarted: bool,
    master_since: Instant,
) -> Option<Assessment> {
    let info = view.master_info();
    // The group's notes say which command.
    if refusals::findings(view.group, true).next().is_some() {
        return found(CommandRefused, Finding::new("A server refuses a command that a failover needs"));
    }
    if view.group.confirm {
        return found(
            Confirming,
            Finding::new("The master keeps its role and is being assigned a new epoch"),
        );
    }
    if restarted && info.is_some_and(|info| !info.loading && info.is_empty()) {
        let evidence = "The master restarted without its data; no replica will be pointed at it";
        return found(MasterRestartedEmpty, about_master(view, evidence));
    }
    if restarted {
        let evidence = "The process at the master's address is new or has no role assigned";
        return found(MasterRestarted, about_master(view, evidence));
    }
    // A follower can learn of a switch before it has read the INFO of the promoted server.
    if let Some(info) = info.filter(|info| info.role == Role::Replica && info.asked_at >= master_since) {
        let owner = info.master.as_ref().map_or_else(|| "nobody".to_owned(), |other| other.to_string());
        let evidence = format!("{} should be the master and is a replica of {owner}", view.group.master);
        return Some(master_is_replica(about_master(view, evidence)));
    }
    if verdict == Verdict::Suspect {
        let evidence = "The master is not responding normally; waiting for the other sentinels' reports";
        return found(MasterSuspect, about_master(view, evidence));
    }
    if view.group.lease_lost {
        let evidence =
            "The master has no write lease: it blocks writes, and refuses them after down-after-milliseconds";
        return found(LeaseLost, Finding::new(evidence));
    }
    info.is_none().then(Assessment::default)
}

/// The sentinels, and the servers that are neither the master nor its replicas.
fn surroundings(view: &GroupView) -> Option<Assessment> {
    let (group, sentinels) = (view.group, view.voter_count);
    if group.settings.quorum > sentinels {
        let evidence = format!(
            "The master is up, but its quorum is {} and the number of sentinels is {sentinels}: no automatic failover \
             is possible",
            group.settings.quorum
        );
        let lower = ["config", "set", &group.name, "quorum", &tally::majority(sentinels).to_string()];
        let step = configure("Add sentinels, or lower the quorum with").command(&lower);
        return found(QuorumTooLarge, Finding::new(evidence).step(step));
    }
    if group.other_sentinels {
        let evidence = format!(
            "The master is up, but sentinels outside this fleet also monitor it (CLIENT LIST TYPE pubsub at {} shows \
             them)",
            group.master
        );
        let step =
            Step::new(Action::Stop, "Stop them, or each fleet will promote a replica at the next failure");
        return found(OtherSentinels, about_master(view, evidence).step(step));
    }
    if group.retired.running().any(|(_, state)| state.accepts_writes()) {
        let evidence = "The master is up, but clients with an old address may write elsewhere";
        return found(RetiredMaster, Finding::new(evidence));
    }
    // This problem advises discarding the data.
    let is_unknown = |address: &&Address| misplaced::describe(group, view.registry, address).is_none();
    let foreign = Vec::from_iter(group.foreign.iter().filter(is_unknown).cloned());
    (!foreign.is_empty())
        .then(|| Assessment::problem(ForeignData, foreign_data(&group.name, &group.master, &foreign)))
}

fn foreign_data(name: &str, master: &Address, addresses: &[Address]) -> Finding {
    let servers = Vec::from_iter(addresses.iter().map(Address::to_string)).join(", ");
    let evidence = format!("{servers} holds data that does not belong to this group and is not overwritten");
    let keep = addresses.iter().take(1).map(|address| {
        let forget = ["replica", "forget", name, &address.to_string()];
        let text = "To keep its data, stop it (if it was made read-only, a restart or REPLICAOF NO ONE undoes that) \
                    and run";
        Step::new(Action::Configure, text).command(&forget)
    });
    let discard = format!(
        "To make it a replica, start it with an empty directory, or send a stock server REPLICAOF {} {}",
        master.host, master.port
    );
    let discard = Step::new(Action::Wipe, discard).losing(format!("the data of {servers}"));
    Finding { steps: keep.chain([discard]).collect(), ..Finding::new(evidence).about(addresses) }
}

fn replicas(view: &GroupView) -> Option<Assessment> {
    let group = view.group;
    if group.replicas.is_empty() {
        return found(NoReplicas, Finding::new("The master is up, but it has no replica to fail over to"));
    }
    let in_sync = group.sync_set().members.len();
    let unavailable = unavailable_replicas(view);
    let awaits_first_member = in_sync == 0 && unavailable.iter().any(|it| is_rejoining(view, it));
    if (in_sync == 0 || group.lacks_settled_members()) && !awaits_first_member {
        let evidence =
            "The master is up, but no replica is in sync: a failover would be refused or lose writes";
        return found(NoneInSync, Finding::new(evidence));
    }
    if let Some(wanted) = group.settings.policy.sync_quorum.filter(|wanted| *wanted > in_sync) {
        let evidence = format!(
            "The master is up, but sync-quorum is {wanted} and the number of replicas in sync is {in_sync}: WAIT \
             {wanted} cannot be satisfied"
        );
        return found(SyncQuorumShort, Finding::new(evidence));
    }
    (!unavailable.is_empty()).then(|| replicas_away(&group.name, unavailable))
}

fn replicas_away(group: &str, unavailable: Vec<(Address, ReplicaProblem)>) -> Assessment {
    let each = unavailable.iter().map(|(address, problem)| problem.finding(group, address).evidence);
    let finding = Finding::new(format!("The master is up, but {}", Vec::from_iter(each).join(", ")));
    Assessment { unavailable, ..Assessment::problem(ReplicaAway, finding) }
}

/// Whether a healthy replica is about to join the sync set of a new master. That set often begins empty, and the
/// advice to start or add a replica would be wrong.
fn is_rejoining(view: &GroupView, (address, problem): &(Address, ReplicaProblem)) -> bool {
    view.group.last_switch_ms.is_some_and(|ms| view.wall_ms.abs_diff(ms) < REJOIN_MS)
        && matches!(problem, ReplicaProblem::Stream | ReplicaProblem::Sync)
        && view.info(address).is_none_or(|info| !info.syncing)
        && !view.group.is_standby(address)
}

/// Replicas that cannot currently back up the master, except those in maintenance or replaced.
fn unavailable_replicas(view: &GroupView) -> Vec<(Address, ReplicaProblem)> {
    let members = &view.group.sync_set().members;
    let problem = |address: &Address| {
        let answers = |i: &&Instance| i.up() && !sdown::suspect(i, view.group, view.now);
        let known = view.registry.get(address);
        if let Some(problem) = known.and_then(|replica| ReplicaProblem::from_ping_error(replica.complaint?)) {
            return Some(problem);
        }
        if known.is_some_and(Instance::refuses_login) {
            return Some(ReplicaProblem::RefusesUs);
        }
        if let Some(rejection) = known.and_then(|replica| replica.rejection) {
            return Some(ReplicaProblem::Rejects(rejection));
        }
        let Some(replica) = known.filter(answers) else { return Some(ReplicaProblem::Answer) };
        match replica.current_info() {
            Some(info) if info.apply_error().is_some() => Some(ReplicaProblem::Apply),
            Some(info) if info.loading => Some(ReplicaProblem::Loads),
            Some(info) if info.syncing => Some(ReplicaProblem::Sync),
            Some(info) if info.cannot_persist => Some(ReplicaProblem::Disk),
            Some(info) if !info.link_up || !info.follows(&view.group.master) => Some(ReplicaProblem::Stream),
            Some(info)
                if view.master_info().is_some_and(|master| master.has_silent_link_to(address, info)) =>
            {
                Some(ReplicaProblem::Stream)
            }
            _ => (!members.contains_key(address) && !view.group.is_standby(address))
                .then_some(ReplicaProblem::Sync),
        }
    };
    let watched = view.group.replicas.iter().filter(|address| {
        let is_alias = view.registry.get(address).is_some_and(|known| known.ownership.is_alias());
        !view.in_maintenance(address) && !is_alias && !view.group.is_replaced(address)
    });
    watched.filter_map(|address| Some((address.clone(), problem(address)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_replicas_are_listed_with_their_problems() {
        let at = |port| Address::new("10.0.0.1", port);
        let away = vec![
            (at(1), ReplicaProblem::Answer),
            (at(2), ReplicaProblem::Stream),
            (at(3), ReplicaProblem::Sync),
        ];
        assert_eq!(
            replicas_away("m", away).finding.evidence,
            "The master is up, but 10.0.0.1:1 does not answer, 10.0.0.1:2 is not replicating, \
             10.0.0.1:3 is not in sync yet"
        );
    }
}
