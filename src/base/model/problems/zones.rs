//! The rules for the hosts and zones of a group whose master serves.

use super::{Problem, ProblemKind, Severity, of_finding, replicas, sentence};
use crate::base::model::status::GroupStatus;
use crate::base::model::tolerance::enumerate;
use std::collections::BTreeSet;

/// `found`: the group's other problems. Each of them already alerts for its cause.
pub(super) fn problems(group: &GroupStatus, found: &[Problem]) -> Vec<Problem> {
    let name = &group.name;
    let alerting = || found.iter().filter(|problem| problem.fails_status());
    let mut problems = Vec::from_iter(empty_zone(group));
    problems.extend(replicas::behind(group, found));
    let is_reported = |failed: &&Problem| {
        alerting().any(|problem| {
            problem.key == failed.key || problem.servers.iter().any(|at| failed.servers.contains(at))
        })
    };
    let failed_checks = || group.tolerance.failed_checks.iter().filter(|failed| !is_reported(failed));
    problems.extend(failed_checks().cloned());
    // Servers without a file keep that warning for good, and it says nothing about their replicas.
    let is_explained = alerting().any(|problem| !problem.is(ProblemKind::StartsAsReplica))
        || failed_checks().any(Problem::fails_status)
        || problems.iter().any(|problem| problem.is(ProblemKind::ReplicaBehind));
    if let Some(lost) = group.tolerance.lost.as_ref().filter(|_| !is_explained) {
        let problem = Problem::new(ProblemKind::ToleranceLost, name, sentence(&lost.evidence));
        problems.push(lost.steps.iter().cloned().fold(problem, Problem::prepend));
    }
    // A silenced problem, such as `no-replicas`, raises no alert.
    if let Some(reduced) =
        group.tolerance.reduced.as_ref().filter(|_| !found.iter().any(Problem::is_unhealthy))
    {
        problems.push(of_finding(ProblemKind::ToleranceReduced, name, Severity::Warning, reduced));
    }
    problems
}

/// A misspelled standby zone would put distant replicas into the sync set.
fn empty_zone(group: &GroupStatus) -> Option<Problem> {
    let known = BTreeSet::from_iter(group.servers().filter_map(|server| server.zone.as_deref()));
    let (key, zone) = [("standby-zone", &group.standby_zone), ("prefer-zone", &group.prefer_zone)]
        .into_iter()
        .find_map(|(key, zone)| Some((key, zone.as_deref().filter(|zone| !known.contains(zone))?)))?;
    let known = if known.is_empty() { "none".to_owned() } else { enumerate(known, "and") };
    let evidence = format!("The {key} is {zone}, but no server is in that zone (zones: {known}).");
    let problem = Problem::new(ProblemKind::ZoneEmpty, &group.name, evidence);
    // A preference without effect puts no write at risk.
    Some(if key == "prefer-zone" { Problem { severity: Severity::Notice, ..problem } } else { problem })
}
