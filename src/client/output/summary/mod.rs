//! One-line summaries for `vedette up`, `status` and `failover`.
//!
//! Every function is pure. It reads only status snapshots, so each figure and claim comes from a committed
//! event or an incident record.

mod changes;
#[cfg(test)]
mod tests;

pub(crate) use crate::base::model::incident_summary::{Naming, outcome, settled_at_ms};
pub(crate) use crate::base::model::problems::is_healthy;
pub(crate) use changes::{changes, leadership_change};

use crate::base::model::problems::ProblemKind;
use crate::base::model::problems::{self, Problem};
use crate::base::model::status::{GroupStatus, Status};
use crate::monitoring::status::overview::{self, GroupProblems};

/// Keeps the summary of a large fleet on one line.
const GROUPS_NAMED_MAX: usize = 3;

/// The first line of `vedette status`. It starts with `Healthy` exactly if [`is_healthy`] is true.
pub(crate) fn fleet(status: &Status) -> String {
    if status.removed {
        return format!("Unknown: sentinel {} was removed from the fleet.", status.node);
    }
    if !status.fresh {
        return format!("Unknown: sentinel {} has no contact with a majority of the sentinels.", status.node);
    }
    let verdict = if is_healthy(status) { "Healthy" } else { "Unhealthy" };
    let held = if status.held.is_some() { "; all automatic failovers are on hold" } else { "" };
    let stopped = status.clusters.iter().filter(|cluster| !cluster.serving).take(GROUPS_NAMED_MAX);
    let stopped: String =
        stopped.map(|cluster| format!("; cluster {} is not serving", cluster.name)).collect();
    let problems = problems::of(status);
    let is_unmentioned = |problem: &&Problem| {
        problem.fails_status()
            && problem.group.is_none()
            && (problem.cluster.is_none() || problem.is_about_archive())
            && !matches!(problem.kind.known(), Some(ProblemKind::SentinelDown | ProblemKind::FailoversHeld))
    };
    let other = problems.iter().find(is_unmentioned);
    let other = other.map_or_else(String::new, |problem| format!("; {} is open", problem.kind));
    format!(
        "{verdict}: {}{stopped}; {}{held}{other}.",
        groups(&status.groups, &GroupProblems::new(status, &problems)),
        sentinels(status)
    )
}

fn groups(groups: &[GroupStatus], problems: &GroupProblems<'_>) -> String {
    let mut failing: Vec<_> =
        groups.iter().filter(|group| problems.severity(&group.name).is_some()).collect();
    failing.sort_by_key(|group| problems.rank(group));
    match (groups, failing.len()) {
        ([], _) => "no group is monitored".to_owned(),
        ([only], 0) => format!(
            "{} has master {} and {} of {} in sync",
            only.name,
            only.master.address,
            overview::replicas_in_sync(only),
            counted(only.local_replicas().count(), "replica")
        ),
        ([only], _) => format!("{} needs attention ({})", only.name, problems.state(&only.name)),
        (_, 0) => format!("all {} groups are ok", groups.len()),
        (_, count) => {
            let named = failing.iter().take(GROUPS_NAMED_MAX);
            let mut named: Vec<String> =
                named.map(|group| format!("{}: {}", group.name, problems.state(&group.name))).collect();
            if count > named.len() {
                named.push(format!("and {} more", count - named.len()));
            }
            let verb = if count == 1 { "needs" } else { "need" };
            format!("{count} of {} groups {verb} attention ({})", groups.len(), named.join(", "))
        }
    }
}

/// `2 of 3 sentinels reachable`. The sentinel that sent the status counts as reachable.
fn sentinels(status: &Status) -> String {
    let others = || status.peers.iter().filter(|peer| peer.id != status.node);
    let reachable = others().filter(|peer| peer.connected && !peer.down).count() + 1;
    format!("{reachable} of {} reachable", counted(others().count() + 1, "sentinel"))
}

/// `1 replica`, `2 replicas`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
