//! The problems that are open on one sentinel, with the time at which each began. Groups are updated one at a time,
//! so that a large fleet causes no long step.

use super::{Problem, ProblemKind, Severity};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// Those of the sentinels and the clusters.
    fleet: Vec<Problem>,
    /// Only groups that have problems.
    groups: BTreeMap<String, Vec<Problem>>,
    revision: u64,
}

impl Tracker {
    pub(crate) fn open(&self) -> impl Iterator<Item = &Problem> {
        self.fleet.iter().chain(self.groups.values().flatten())
    }

    /// Increases when a problem opens, ends or changes.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn of_fleet(&self) -> &[Problem] {
        &self.fleet
    }

    pub(crate) fn of_group(&self, name: &str) -> &[Problem] {
        self.groups.get(name).map_or(&[], Vec::as_slice)
    }

    /// Sets `since_ms`. One outage passes through several kinds, such as `master-down` and `failover-refused`, and
    /// keeps its start.
    pub(crate) fn set_start_times(&self, problems: &mut [Problem], now_ms: u64) {
        // Files are compared only on request, so the start of a difference is unknown.
        for problem in problems.iter_mut().filter(|problem| !problem.is(ProblemKind::ConfigFile)) {
            let of_group = problem.group.as_ref().map_or(&[][..], |name| self.of_group(name));
            let same = of_group.iter().chain(&self.fleet).find(|open| open.key == problem.key);
            let outage =
                || of_group.iter().find(|open| open.is_outage() && problem.severity == Severity::Critical);
            problem.since_ms = same.or_else(outage).map_or(now_ms, |open| open.since_ms);
        }
    }

    pub(crate) fn update_fleet(&mut self, mut problems: Vec<Problem>, now_ms: u64) {
        self.set_start_times(&mut problems, now_ms);
        self.revision += u64::from(self.fleet != problems);
        self.fleet = problems;
    }

    pub(crate) fn update_group(&mut self, name: &str, mut problems: Vec<Problem>, now_ms: u64) {
        self.set_start_times(&mut problems, now_ms);
        if self.of_group(name) == problems {
            return;
        }
        self.revision += 1;
        if problems.is_empty() {
            self.groups.remove(name);
        } else {
            problems.shrink_to_fit();
            self.groups.insert(name.to_owned(), problems);
        }
    }

    pub(crate) fn retain_groups(&mut self, exists: impl Fn(&str) -> bool) {
        let before = self.groups.len();
        self.groups.retain(|name, _| exists(name));
        self.revision += u64::from(self.groups.len() != before);
    }
}
