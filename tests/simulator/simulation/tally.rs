//! Judges many worlds of one kind: no safety or progress failure, and few that miss a promptness check.

use super::check::{Class, Violation, worst};
use super::kinds::{self, WorldKind};
use super::open_failures::{OPEN_FAILURES, OpenFailure};
use super::saved::SavedWorld;

/// The share of worlds that may miss a promptness check.
pub const LATE_PERCENT_MAX: u64 = 2;

pub struct Tally {
    pub kind: WorldKind,
    pub worlds: u64,
    /// The worst violation of each seed that has one.
    pub failures: Vec<(u64, Violation)>,
}

impl Tally {
    pub fn new(kind: &str) -> Self {
        Tally { kind: kinds::named(kind), worlds: 0, failures: Vec::new() }
    }

    /// Leaves out what is saved as an open failure of this seed.
    pub fn record(&mut self, seed: u64, violations: &[Violation]) {
        self.record_except(&OPEN_FAILURES, seed, violations);
    }

    fn record_except(&mut self, open: &[OpenFailure], seed: u64, violations: &[Violation]) {
        let is_new =
            |violation: &&Violation| !open.iter().any(|it| it.covers(self.kind.name, seed, violation));
        let new = Vec::from_iter(violations.iter().filter(is_new).cloned());
        self.worlds += 1;
        self.failures.extend(worst(&new).map(|failure| (seed, failure.clone())));
    }

    pub fn count(&self, class: Class) -> u64 {
        self.failures.iter().filter(|(_, failure)| failure.class == class).count() as u64
    }

    /// The lowest seed with a safety or progress failure.
    pub fn first_failure(&self) -> Option<&(u64, Violation)> {
        self.failures.iter().filter(|(_, failure)| failure.ends_world()).min_by_key(|(seed, _)| *seed)
    }

    /// How many of this many worlds may miss a promptness check.
    pub fn late_worlds_max(worlds: u64) -> u64 {
        (worlds * LATE_PERCENT_MAX).div_ceil(100)
    }

    fn passes(&self) -> bool {
        self.first_failure().is_none() && self.count(Class::Promptness) <= Tally::late_worlds_max(self.worlds)
    }

    pub fn assert_passes(&self) {
        for (seed, failure) in &self.failures {
            println!("seed {seed} ({}): {failure}\n  {}", failure.class, self.kind.replay_command(*seed));
        }
        assert!(
            self.passes(),
            "{} of {} {} worlds fail; at most {} may, and only in promptness",
            self.failures.len(),
            self.worlds,
            self.kind.name,
            Tally::late_worlds_max(self.worlds)
        );
    }
}

#[test]
fn only_a_few_late_worlds_and_saved_failures_pass() {
    let text = "# class: safety\n# check: I32\n# diagnosis: A replica is overwritten.\n\
                # failure: I32: lost\n# world: promised 7";
    let open = [SavedWorld::parse("".as_ref(), text.to_owned()).and_then(OpenFailure::new).unwrap()];
    let passes = |kind, seeds: &[u64], violation: Violation| {
        let mut tally = Tally::new(kind);
        for seed in 0..100 {
            let violations = Vec::from_iter(seeds.contains(&seed).then(|| violation.clone()));
            tally.record_except(&open, seed, &violations);
        }
        tally.passes()
    };
    assert!(passes("promised", &[1, 2], violation!(I39, "late")));
    assert!(!passes("promised", &[1, 2, 3], violation!(I39, "late")));
    assert!(!passes("promised", &[1], violation!(I39, "missing").after(3, 1)));
    assert!(passes("promised", &[7], violation!(I32, "lost")));
    assert!(!passes("promised", &[7], violation!(I34, "lost")), "another check");
    assert!(!passes("promised", &[7], violation!(I32, "lost in another way")));
    assert!(!passes("promised", &[8], violation!(I32, "lost")), "another seed");
    assert!(!passes("disaster", &[7], violation!(I32, "lost")), "another kind");
}
