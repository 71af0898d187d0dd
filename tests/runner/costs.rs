//! Shows where the tests spend their CPU time, which limits the speed of a run on few cores.

use crate::process::print;
use crate::targets::{Target, Test};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

const TESTS_LISTED: usize = 30;

#[derive(Default)]
pub(crate) struct Costs {
    by_target: BTreeMap<Target, Duration>,
    by_test: Vec<(Duration, String)>,
}

impl Costs {
    pub(crate) fn add(&mut self, test: &Test, cpu_time: Duration) {
        *self.by_target.entry(test.target).or_default() += cpu_time;
        self.by_test.push((cpu_time, test.name.clone()));
    }

    pub(crate) fn print(mut self) {
        let line = |time: &Duration, name: &str| print(&format!("{:>8.1} s  {name}", time.as_secs_f64()));
        print("\nCPU time of the most expensive tests:");
        self.by_test.sort_by_key(|(time, _)| Reverse(*time));
        self.by_test.iter().take(TESTS_LISTED).for_each(|(time, name)| line(time, name));
        print("CPU time by test binary:");
        self.by_target.iter().for_each(|(target, time)| line(time, &format!("{target:?}")));
    }
}
