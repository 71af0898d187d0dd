//! The failures that a search has found and that are not fixed yet. Each is a file in `tests/open_failures`, and must
//! go on failing in the same way, so that the folder stays a true list.

use super::Outcome;
use super::check::{Check, Class, Violation};
use super::kinds::WorldKind;
use super::saved::{self, SavedWorld};
use super::seeds::FIXED_SEEDS_END;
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
        if world.origin.is_some() {
            field("failure")?;
        }
        let is_diagnosed = !diagnosis.is_empty() && !diagnosis.starts_with(PLACEHOLDER);
        Ok(OpenFailure { world, class, check, is_diagnosed })
    }

    /// Whether this is the saved failure. A file that names no seed excuses nothing, so it needs no message.
    fn is_same(&self, violation: &Violation) -> bool {
        (violation.class, violation.check) == (self.class, self.check)
            && self.world.field("failure").is_none_or(|saved| words(saved) == words(violation))
    }

    /// A deadline is missed before it becomes a progress failure, whose message only adds to that of the miss.
    fn is_preceded_by(&self, violation: &Violation) -> bool {
        (violation.class, self.class) == (Class::Promptness, Class::Progress)
            && self.world.field("failure").is_some_and(|saved| words(saved).starts_with(&words(violation)))
    }

    pub fn covers(&self, kind: &str, seed: u64, violation: &Violation) -> bool {
        self.world.origin.is_some_and(|(own_kind, own_seed)| (own_kind.name, own_seed) == (kind, seed))
            && (self.is_same(violation) || self.is_preceded_by(violation))
    }

    /// Beside a schedule, a `world` line excuses a fixed seed, so that seed must still have this failure.
    fn check_origin(&self, run: impl FnOnce(WorldKind, u64) -> Outcome) -> Result<(), String> {
        let Some((kind, seed)) = self.world.origin.filter(|_| self.world.schedule.is_some()) else {
            return Ok(());
        };
        if seed >= FIXED_SEEDS_END {
            return Err(format!("no sweep runs seed {seed}; remove the `# world:` line"));
        }
        let Outcome { violations, failure, .. } = run(kind, seed);
        match violations.iter().any(|violation| self.is_same(violation)) {
            true => Ok(()),
            false => Err(format!(
                "{} {seed} no longer has this failure, and gives `{}`; remove the `# world:` line",
                kind.name,
                failure.as_deref().unwrap_or("no failure")
            )),
        }
    }

    fn check_replay(&self, outcome: &Outcome) -> Result<(), String> {
        match &outcome.failure {
            None => Err("it passes now; move it to tests/simulator/simulation/regressions".to_owned()),
            Some(failure) if (failure.class, failure.check) != (self.class, self.check) => Err(format!(
                "it should fail in {} ({}), but fails with {failure} ({})",
                self.check, self.class, failure.class
            )),
            Some(failure) if !self.is_same(failure) => Err(format!(
                "it now fails with `{failure}`; if the diagnosis still holds, write that after `# failure:`"
            )),
            Some(_) if !self.is_diagnosed => {
                Err("find the cause, and write it after `# diagnosis:`".to_owned())
            }
            Some(_) => Ok(()),
        }
    }
}

/// A message without its numbers. Times, IDs and offsets change with any change of timing, which must not fail a sweep.
fn words(message: &str) -> Vec<&str> {
    let is_number = |word: &str| {
        word.chars().all(|it| it.is_ascii_hexdigit()) && word.chars().any(|it| it.is_ascii_digit())
    };
    message
        .split(|it: char| !it.is_alphanumeric())
        .filter(|word| !word.is_empty() && !is_number(word))
        .collect()
}

/// The text of a file that still needs its diagnosis.
pub fn write(kind: &WorldKind, seed: u64, failure: &Violation) -> String {
    let (Violation { class, check, .. }, message) = (failure, failure.replace('\n', " "));
    format!(
        "# class: {class}\n# check: {check}\n# diagnosis: {PLACEHOLDER}\n# failure: {message}\n{}",
        saved::write(kind, seed)
    )
}

#[test]
fn open_failures_still_fail() {
    let changed = Vec::from_iter(OPEN_FAILURES.iter().filter_map(|open| {
        let reason = open
            .check_replay(&open.world.run())
            .and_then(|()| open.check_origin(|kind, seed| kind.run(seed)))
            .err()?;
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
    let other = violation!(I32, "a master serves without a write");
    assert!(replay(&diagnosed, &[&other]).is_err_and(|reason| reason.contains("now fails with")));
}

#[test]
fn a_world_line_needs_a_fixed_seed_with_the_same_failure() {
    let late = |text: &str| violation!(I38, "{text}");
    let saved = late("s1 omits key 3 at 1.250").after(3, 1);
    let found = write(&super::kinds::named("promised"), 7, &saved);
    let parse = |text: &str| SavedWorld::parse(Path::new(""), text.to_owned()).and_then(OpenFailure::new);
    let open = parse(&found).unwrap();
    assert!(open.covers("promised", 7, &late("s1 omits key 4 at 1.300").after(3, 1)));
    assert!(open.covers("promised", 7, &late("s1 omits key 3 at 1.250")));
    assert!(!open.covers("promised", 7, &late("s1 omits a replica")));
    assert!(!open.covers("promised", 7, &late("s1 omits a replica").after(3, 1)));

    let fails = |_, _| Outcome::of(vec![saved.clone()]);
    assert_eq!(open.check_origin(fails), Ok(()));
    assert!(open.check_origin(|_, _| Outcome::default()).is_err_and(|reason| reason.contains("no longer")));
    let unused = parse(&found.replace("promised 7", "promised 8000000")).unwrap();
    assert!(unused.check_origin(fails).is_err_and(|reason| reason.contains("no sweep")));
    assert!(parse(&found.replace("# failure:", "#")).is_err());
    assert!(!write(&super::kinds::named("promised"), 8_000_000, &saved).contains("# world:"));
}
