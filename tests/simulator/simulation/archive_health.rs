//! An archiver reports during random faults, and then stays healthy, falls behind, fails or stops. Every sentinel must
//! end with the right problem.

use super::schedule::{self, Plan};
use super::world::{Event, GROUP, MS, World};
use super::{QUIET_US, SECOND, outcome, play};
use vedette::sentinel::Command;

const HEALTHY: &str = "LAG 500";
/// Longer than all timeouts of the archive's health.
const SETTLE_US: u64 = 40 * SECOND;

fn schedule_reports(world: &mut World, period_us: std::ops::Range<u64>, options: &str) {
    let line = format!("SENTINEL ARCHIVE REPORT {GROUP} s3://bucket archiver ACTIVE {options}");
    let command = Command::from_client(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap();
    for (turn, at) in period_us.step_by(SECOND as usize).enumerate() {
        let via = turn % world.plan.sentinels;
        world.schedule(at, Event::Operator { via, command: Box::new(command.clone()) });
    }
}

#[test]
fn every_sentinel_ends_with_the_state_of_the_archive() {
    let endings = [
        (Some(HEALTHY), None),
        (Some("LAG 90000"), Some("archive-late")),
        (Some("LAG 500 ERROR denied"), Some("archive-failing")),
        (None, Some("archive-stopped")),
    ];
    for (seed, (options, expected)) in (0..8).zip(endings.into_iter().cycle()) {
        let plan = Plan { spares: 0, ..Plan::from_seed(seed) };
        let (faults, change_us) = (schedule::draw(&plan), QUIET_US + plan.chaos_ms * MS / 2);
        let mut world = World::new(plan, faults);
        schedule_reports(&mut world, SECOND..change_us, HEALTHY);
        if let Some(options) = options {
            schedule_reports(&mut world, change_us..300 * SECOND, options);
        }
        play(&mut world);
        world.run_until(world.now_us + SETTLE_US);
        let mut fresh = 0;
        for (index, host) in world.sentinels.iter().enumerate() {
            let status = host.core.as_ref().map(|core| core.status(world.sentinel_now(index)));
            let Some(status) = status.filter(|status| status.fresh) else { continue };
            let listed =
                status.problems.iter().map(|it| it.kind.name()).find(|kind| kind.starts_with("archive-"));
            assert_eq!((status.archives.len(), listed), (1, expected), "seed {seed}, sentinel {index}");
            fresh += 1;
        }
        assert!(fresh > world.plan.sentinels / 2, "seed {seed}");
        assert_eq!(outcome(world).failure, None, "seed {seed}");
    }
}
