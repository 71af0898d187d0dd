//! Replays the worlds in `regressions`, each of which once exposed a bug. None may even miss a deadline.

use super::describe;
use super::saved::SavedWorld;

#[test]
fn regression_schedules_pass() {
    let worlds = SavedWorld::read_folder("tests/simulator/simulation/regressions");
    assert!(!worlds.is_empty(), "the folder has no schedules");
    let mut failures = Vec::new();
    for world in worlds {
        let outcome = world.run();
        if let Some(failure) = &outcome.failure {
            println!("{}: {}", world.path.display(), describe(&outcome));
            failures.push(format!("{}: {failure}", world.path.display()));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
