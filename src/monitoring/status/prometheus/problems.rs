//! The list of problems as metrics. The labels are kinds from the catalogue and configured names, never free text.

use super::Metrics;
use crate::base::model::problems::{self, Problem, ProblemKind, Severity};
use crate::base::model::status::Status;
use crate::base::model::tolerance::host_of;
use std::collections::{BTreeMap, BTreeSet};

const LABELS: [&str; 4] = ["kind", "severity", "group", "cluster"];

pub(super) fn open(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let problems = problems::of(status);
    let help = "Open problems of this kind; absent while there are none.";
    m.gauge("vedette_problem", help, LABELS, count(problems.iter()))?;
    let help =
        "Those of the problems that only concern servers of a lost host, which `sentinel-down` reports.";
    m.gauge("vedette_problem_of_lost_host", help, LABELS, count(of_lost_hosts(status, &problems)))?;
    let totals = [Severity::Critical, Severity::Warning, Severity::Notice].map(|severity| {
        ([severity.name().to_owned()], problems.iter().filter(|it| it.severity == severity).count() as f64)
    });
    m.gauge("vedette_problems", "Open problems of this severity.", ["severity"], totals)
}

fn count<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> BTreeMap<[String; 4], f64> {
    let mut counts = BTreeMap::new();
    for problem in problems {
        let [group, cluster] =
            [&problem.group, &problem.cluster].map(|name| name.clone().unwrap_or_default());
        *counts
            .entry([problem.kind.to_string(), problem.severity.name().to_owned(), group, cluster])
            .or_default() += 1.0;
    }
    counts
}

/// A host is lost if its sentinel is down and none of its servers answers.
fn of_lost_hosts<'a>(status: &Status, problems: &'a [Problem]) -> Vec<&'a Problem> {
    let down = problems.iter().filter(|it| it.is(ProblemKind::SentinelDown) && it.is_unhealthy());
    let mut lost = BTreeSet::from_iter(down.flat_map(|it| &it.servers).map(host_of));
    for server in status.groups.iter().flat_map(|group| group.servers()).filter(|it| it.reachable) {
        lost.remove(host_of(&server.address));
    }
    let warnings = problems.iter().filter(|it| it.group.is_some() && it.is_unhealthy() && !it.is_outage());
    warnings
        .filter(|it| !it.servers.is_empty() && it.servers.iter().all(|at| lost.contains(host_of(at))))
        .collect()
}
