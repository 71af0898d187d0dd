//! The findings behind a group's summary and its problems: the situation, and the facts that hold beside it.

use crate::base::config::ignored_replicas::{self, IGNORE_REPLICAS};
use crate::base::model::Address;
use crate::base::model::incident::Outcome;
use crate::base::model::incident_summary::{is_planned_switchover, settled_at_ms};
use crate::base::model::policy::Guard;
use crate::base::model::problems::ProblemKind;
use crate::base::model::remedy::{Action, Diagnosis, Finding, Step};
use crate::base::model::situation::Situation;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::{Group, Incidents, ServerRecord};
use crate::sentinel::monitor::assessment::Assessment;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::{misplaced, naming};
use crate::sentinel::replicas::refusals;

pub(super) fn of_group(
    group: &Group,
    incidents: &Incidents,
    registry: &Registry,
    found: Assessment,
    now: Instant,
) -> Diagnosis {
    let replicas = found.unavailable.iter().map(|(address, problem)| {
        let mut finding = problem.finding(&group.name, address);
        finding.evidence.extend(apply_error(registry, address).map(|error| format!(": {error}")));
        (address.clone(), finding)
    });
    let has_keys = |address: &Address| {
        let server = registry.get(address).filter(|server| server.ownership.foreign().is_none());
        let info = server
            .filter(|server| !sdown::down(server, group, now))
            .and_then(Instance::possibly_foreign_info);
        info.is_some_and(|info| info.keys > 0 || info.loading) && !group.foreign.contains(address)
    };
    let is_away = |address: &Address| {
        let server = registry.get(address).filter(|server| !sdown::down(server, group, now));
        !server.and_then(Instance::current_info).is_some_and(|info| info.link_up)
    };
    let followers = unreachable_followers(group, registry);
    let notes = server_notes(group, registry, &found);
    Diagnosis {
        situation: match found.situation {
            Situation::Problem(ProblemKind::FailingOver) if group.slow_switchover().is_some() => {
                Finding::new("A switchover is replacing the slow master")
            }
            Situation::Ok if group.policy.instances.keys().filter(|at| group.knows(at)).any(is_away) => {
                Finding::new("The master is up, and only replicas in maintenance are out of sync")
            }
            Situation::Ok => Finding::new("The master is up and its replicas are in sync"),
            Situation::Problem(_) => found.finding,
        },
        notes: notes.into_iter().chain(maintenance_note(group)).collect(),
        replicas: replicas.collect(),
        ignore_step: (!followers.is_empty()).then(|| ignore_step(group, &followers)),
        master_is_replica: found.master_is_replica,
        has_copy: group.replicas.iter().any(has_keys),
        planned_switchover_ms: planned_switchover_ms(group, incidents),
    }
}

fn planned_switchover_ms(group: &Group, incidents: &Incidents) -> Option<u64> {
    let newest = incidents.of(&group.name).next().filter(|incident| is_planned_switchover(incident))?;
    match newest.outcome {
        Outcome::Open => Some(newest.from_ms()),
        Outcome::Published | Outcome::Ended => settled_at_ms(newest),
        Outcome::EndedLate | Outcome::Aborted | Outcome::Kept => None,
    }
}

/// The replicas that still acknowledge the master's stream although the sentinels cannot reach them.
fn unreachable_followers(group: &Group, registry: &Registry) -> Vec<Address> {
    let master = registry.get(&group.master).and_then(Instance::current_info);
    let follows = |address: &&Address| {
        group.servers.get(*address).is_some_and(ServerRecord::confirms_while_absent)
            && master.is_some_and(|master| master.is_acknowledged_by(listed_as(group, address)))
    };
    group.replicas.iter().filter(follows).cloned().collect()
}

fn listed_as<'a>(group: &'a Group, address: &'a Address) -> &'a Address {
    group.servers.get(address).and_then(|record| record.listed_as.as_ref()).unwrap_or(address)
}

/// The command replaces the whole list, so it repeats the current entries. It names each replica as the master
/// lists it, because discovery would add that address again.
pub(super) fn ignore_step(group: &Group, replicas: &[Address]) -> Step {
    let mut entries = group.settings.ignore_replicas.clone();
    entries.extend(replicas.iter().map(|address| listed_as(group, address).to_string()));
    let list = ignored_replicas::to_text(&entries);
    let names = Vec::from_iter(replicas.iter().map(Address::to_string)).join(" and ");
    let confirmed = if group.bundled { "" } else { ", even if WAIT confirmed them" };
    Step::new(Action::Configure, format!("To leave {names} out of the group for good, run"))
        .command(&["config", "set", group.name.as_str(), IGNORE_REPLICAS, list.as_str()])
        .on(replicas)
        .losing(format!("the writes that no other replica has at a failover{confirmed}"))
}

fn apply_error<'a>(registry: &'a Registry, address: &Address) -> Option<&'a str> {
    registry.get(address)?.current_info()?.apply_error()
}

fn server_notes(group: &Group, registry: &Registry, found: &Assessment) -> Vec<Finding> {
    let Group { name, master, .. } = group;
    let mut notes = Vec::new();
    let withheld = naming::withheld(group, registry).filter(|_| !found.explains_withheld_master);
    notes.extend(withheld.map(|why| Finding::new(format!("Clients are not sent to {master}: {why}"))));
    notes.extend(group.instances().filter_map(|address| misplaced::describe(group, registry, address)));
    if registry.get(master).is_some_and(|master| master.ownership.foreign().is_some())
        && group.shard_of().is_none()
        && misplaced::describe(group, registry, master).is_none()
    {
        let add_again = Step::new(Action::AddAgain, "If it is the right server, run")
            .command(&["group", "remove", name])
            .then(", then")
            .command(&["group", "add", name, &master.to_string()])
            .on([master])
            .losing("the data of the replicas that then sync from it");
        notes.push(Finding::new(format!("The server at {master} is new to the group")).step(add_again));
    }
    for address in &group.replicas {
        notes.extend(apply_error(registry, address).map(|error| {
            Finding::new(format!("{address} does not acknowledge writes: {error}")).about([address])
        }));
    }
    notes.extend(group.retired.running().map(|(address, state)| state.finding(name, address)));
    let info = registry.get(master).and_then(Instance::current_info);
    if !group.failing_over() && info.is_some_and(|info| info.is_frozen() && info.run_id != group.run_id) {
        let text = format!("{master} has restarted and is read-only until a failover compares the copies");
        notes.push(Finding::new(text).about([master]));
    }
    notes.extend(refusals::findings(group, true).chain(refusals::findings(group, false)));
    notes
}

fn maintenance_note(group: &Group) -> Option<Finding> {
    let is_reported = group.policy.held.as_ref().is_some_and(|held| held.guard == Guard::Pause);
    let pause = group.policy.pause.as_ref().filter(|_| !is_reported);
    pause.map(|pause| Finding::new(format!("In maintenance{}: no automatic failover", pause.describe())))
}
