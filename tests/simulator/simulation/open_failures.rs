//! The failures that a search has found and that are not fixed yet. Each is a file in `tests/open_failures`, and must
//! go on failing in the same way, so that the folder stays a true list.

use super::Outcome;
use super::check::{Check, Class, Violation};
use super::kinds::WorldKind;
use super::saved::{self, SavedWorld};
use std::path::Path;
use std::sync::LazyLock;

/// Begins the diagnosis of a file that nobody has examined yet.
const PLACEHOLDER: &str = "NOT DIAGNOSED";

pub static OPEN_FAILURES: LazyLock<Vec<OpenFailure>> = LazyLock::new(|| {
    let parse = |world: SavedWorld| {
        let path = world.path.clone();
        OpenFailure::new(world).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()))
    };
    SavedWorld::read_folder("tests/open_failures").into_iter().map(parse).collect()
});

pub struct OpenFailure {
    world: SavedWorld,
    class: Class,
    check: Check,
    is_diagnosed: bool,
}

impl OpenFailure {
    pub fn new(world: SavedWorld) -> Result<Self, String> {
        let field = |name| world.field(name).ok_or_else(|| format!("it lacks the line `# {name}: ...`"));
        let (class, check, diagnosis) =
            (field("class")?.parse()?, field("check")?.parse()?, field("diagnosis")?);
        let is_diagnosed = !diagnosis.is_empty() && !diagnosis.starts_with(PLACEHOLDER);
        Ok(OpenFailure { world, class, check, is_diagnosed })
    }

    /// A check is late before it becomes a progress failure, so a file covers the lower class too.
    pub fn covers(&self, kind: &str, seed: u64, violation: &Violation) -> bool {
        self.world.origin.is_some_and(|(own_kind, own_seed)| (own_kind.name, own_seed) == (kind, seed))
            && violation.check == self.check
            && violation.class <= self.class
    }

    fn check_replay(&self, outcome: &Outcome) -> Result<(), String> {
        match &outcome.failure {
            None => Err("it passes now; move it to tests/simulator/simulation/regressions".to_owned()),
            Some(failure) if (failure.class, failure.check) != (self.class, self.check) => Err(format!(
                "it should fail in {} ({}), but fails with {failure} ({})",
                self.check, self.class, failure.class
            )),
            Some(_) if !self.is_diagnosed => {
                Err("find the cause, and write it after `# diagnosis:`".to_owned())
            }
            Some(_) => Ok(()),
        }
    }
}

/// The text of a file that still needs its diagnosis.
pub fn write(kind: &WorldKind, seed: u64, failure: &Violation) -> String {
    let (Violation { class, check, .. }, message) = (failure, failure.replace('\n', " "));
    format!(
        "# class: {class}\n# check: {check}\n# diagnosis: {PLACEHOLDER}. {message}\n{}",
        saved::write(kind, seed)
    )
}

#[test]
fn open_failures_still_fail() {
    let changed = Vec::from_iter(OPEN_FAILURES.iter().filter_map(|open| {
        let reason = open.check_replay(&open.world.run()).err()?;
        Some(format!("{}: {reason}", open.world.path.display()))
    }));
    assert!(changed.is_empty(), "\n{}", changed.join("\n"));
}

#[test]
fn a_file_needs_its_own_failure_and_a_diagnosis() {
    let (lost, late) = (violation!(I32, "a write\nis lost"), violation!(I39, "no alert"));
    let found = write(&super::kinds::named("promised"), 7, &lost);
    let replay = |text: &str, violations: &[&Violation]| {
        let open = SavedWorld::parse(Path::new(""), text.to_owned()).and_then(OpenFailure::new).unwrap();
        open.check_replay(&Outcome::of(violations.iter().copied().cloned().collect()))
    };
    let diagnosed = found.replace(PLACEHOLDER, "The leader promotes a stale replica");
    assert_eq!(replay(&diagnosed, &[&late, &lost]), Ok(()));
    assert!(replay(&found, &[&lost]).is_err_and(|reason| reason.contains("find the cause")));
    assert!(replay(&diagnosed, &[]).is_err_and(|reason| reason.contains("regressions")));
    assert!(replay(&diagnosed, &[&late]).is_err_and(|reason| reason.contains("should fail in I32")));
}
