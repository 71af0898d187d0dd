//! The list of problems as metrics. The labels are kinds from the catalogue and configured names, never free text.

use super::Metrics;
use crate::base::model::problems::{self, Severity};
use crate::base::model::status::Status;
use std::collections::BTreeMap;

pub(super) fn open(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let problems = problems::of(status);
    let mut counts: BTreeMap<[String; 4], f64> = BTreeMap::new();
    for problem in problems.iter() {
        let [group, cluster] =
            [&problem.group, &problem.cluster].map(|name| name.clone().unwrap_or_default());
        *counts
            .entry([problem.kind.clone(), problem.severity.name().to_owned(), group, cluster])
            .or_default() += 1.0;
    }
    let help = "Open problems of this kind; absent while there are none.";
    m.gauge("vedette_problem", help, ["kind", "severity", "group", "cluster"], counts)?;
    let totals = [Severity::Critical, Severity::Warning, Severity::Notice].map(|severity| {
        ([severity.name().to_owned()], problems.iter().filter(|it| it.severity == severity).count() as f64)
    });
    m.gauge("vedette_problems", "Open problems of this severity.", ["severity"], totals)
}
