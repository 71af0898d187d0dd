//! The age of the last backup, in virtual time.

use super::problems::assert_well_formed;
use super::world::World;
use vedette::base::model::problems;
use vedette::sentinel::Command;

const HOUR_MS: i64 = 3_600_000;

fn back_up(world: &mut World, name: &str) {
    world.command(&Command::from_client(&[b"SENTINEL", b"BACKED-UP", name.as_bytes()]).unwrap());
    world.run(500);
}

fn overdue(world: &World) -> Option<String> {
    let status = world.status(2);
    assert!(problems::is_healthy(&status), "{:?}", status.problems);
    let found = status.problems.into_iter().find(|it| it.kind.name() == "backup-overdue")?;
    assert_well_formed(&found);
    Some(found.evidence)
}

#[test]
fn stopped_backups_are_a_notice_that_outlasts_a_restart() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.run(12_000);
    back_up(&mut world, "other");
    assert_eq!(world.status(2).backups, []);
    back_up(&mut world, "m");
    world.step_clock(95 * HOUR_MS);
    assert_eq!(overdue(&world), None);

    world.step_clock(26 * HOUR_MS);
    world.restart_fleet(&[1, 2, 3]);
    world.run(12_000);
    assert_eq!(overdue(&world).as_deref(), Some("The last backup of m is 5 days old."));
    back_up(&mut world, "m");
    assert_eq!(overdue(&world), None);
}
