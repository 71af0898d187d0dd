//! What an alert says when it opens and when it ends: first whether clients can write, then the cause and the remedy.

use super::lost_host::{Host, LOST};
use super::{Check, shared_key};
use crate::base::model::alert::{Alert, NO_MAJORITY};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::id::{ProblemId, Scope};
use crate::base::model::problems::{Problem, write_availability};
use crate::base::model::tolerance::host_of;
use crate::base::model::{Address, NodeId};
use crate::sentinel::ledger::Ledger;

/// `open` are all problems.
pub(super) fn alert(check: &Check<'_>, problem: &Problem, open: &[&Problem]) -> Alert {
    let host = Host::of(check, problem);
    let of_host = host.as_ref().and_then(|host| host.shared_key(check, problem));
    let mut alert = Alert::new(problem, of_host.or_else(|| shared_key::of(check, problem)));
    if let Some(Host { name, sentinel }) = host.filter(|host| host.is_lost(check)) {
        alert.evidence =
            format!("Host {name} {LOST}, with sentinel {sentinel} and its servers. {}", alert.evidence);
        alert.remedy = format!("First start host {name}, or repair the network to it. {}", alert.remedy);
    }
    let writes =
        write_availability(problem.group.as_deref(), problem.cluster.as_deref(), open.iter().copied());
    Alert { evidence: format!("{writes} {}", alert.evidence), ..alert }
}

/// The state after the event `-problem`. A problem also ends when it is silenced, or when another replaces it.
pub(crate) fn resolution<'a>(
    ledger: &Ledger,
    event: &Event,
    open: impl Iterator<Item = &'a Problem>,
) -> Option<String> {
    if event.detail("problem") == Some(NO_MAJORITY) {
        return None;
    }
    let group = Some(event.group.as_str()).filter(|name| !name.is_empty());
    let open = Vec::from_iter(open);
    let writes = write_availability(group, event.detail("cluster_name"), open.iter().copied());
    if let Some(state) = silenced_state(ledger, event, &open) {
        return Some(format!("{writes} {state}"));
    }
    let state = match ProblemId::new(EventKind::Problem, event).scope {
        Scope::Sentinel(id) => id.parse().ok().and_then(|id| sentinel_state(ledger, id, group.is_some())),
        _ => None,
    };
    Some(format!("{writes} {}", state.unwrap_or_else(|| event.problem_has_ended())))
}

/// For a problem of a group whose alert has ended only because maintenance has begun.
fn silenced_state(ledger: &Ledger, event: &Event, open: &[&Problem]) -> Option<String> {
    let group = ledger.group(&event.group)?;
    let is_paused = |at: &&Address| group.policy.pause.is_some() || group.policy.instances.contains_key(*at);
    let replica = event.instance.as_ref().filter(|at| **at != group.master);
    if let Some(server) = replica.filter(is_paused).filter(|at| group.down.contains(*at)) {
        return Some(format!("{server} is still down, but in maintenance."));
    }
    let problem = open.iter().find(|it| it.silenced && Some(it.key.as_str()) == event.detail("problem"))?;
    Some(format!("The problem {} remains, but is expected now and raises no alert.", problem.kind))
}

fn sentinel_state(ledger: &Ledger, id: NodeId, is_about_server: bool) -> Option<String> {
    let Some(member) = ledger.membership.members.get(&id) else {
        return Some(format!("Sentinel {id} was removed from the fleet."));
    };
    let (address, groups) = (&member.address, || ledger.groups.values());
    if groups().any(|group| group.silent.contains(&id)) {
        let is_expected = !is_about_server && ledger.is_host_in_maintenance(address);
        return is_expected
            .then(|| format!("Sentinel {id} ({address}) is still down, but its host is in maintenance."));
    }
    let host = host_of(address);
    let has_servers = groups().any(|group| group.instances().any(|server| host_of(server) == host));
    if has_servers && !groups().any(|group| group.down.iter().any(|server| host_of(server) == host)) {
        return Some(format!("Host {host} is up, with sentinel {id} and its servers."));
    }
    let exception = if has_servers { ", but a server on its host is down" } else { "" };
    Some(format!("Sentinel {id} ({address}) is up again{exception}."))
}
