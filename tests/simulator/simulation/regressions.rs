//! Replays the minimized schedules in `regressions`, each of which once exposed a bug.

use super::schedule::{read, write};
use super::{report, run};
use std::path::PathBuf;

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/simulator/simulation/regressions")
}

#[test]
fn regression_schedules_pass() {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder())
        .expect("tests/simulator/simulation/regressions exists")
        .map(|entry| entry.expect("it can be read").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "schedule"))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no schedules in {}", folder().display());
    for file in files {
        let text = std::fs::read_to_string(&file).expect("it can be read");
        let (plan, faults) = read(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let outcome = run(plan.clone(), faults.clone());
        if outcome.failure.is_some() {
            panic!("{}\n{}", file.display(), report(&plan, &outcome));
        }
        assert!(write(&plan, &faults).lines().count() == faults.len() + 1);
    }
}
