//! Leadership leaves a sentinel that is in maintenance.

use super::world::World;
use vedette::sentinel::Command;

fn pause(world: &mut World, id: u64) {
    let line = format!("SENTINEL PAUSE m INSTANCE 127.0.0.1:{} FOR 600", 26378 + id);
    world.command(&Command::from_client(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap());
    world.run(1000);
}

#[test]
fn leadership_moves_once_to_a_sentinel_that_is_not_in_maintenance() {
    let world = &mut World::new(3, 2, true, "safe", 1, 0);
    world.run(3000);
    let first = world.leader();
    let (paused, free) = (first % 3 + 1, (first + 1) % 3 + 1);
    pause(world, paused);
    assert_eq!(world.leader(), first);
    pause(world, first);
    assert_eq!(world.leader(), free);

    let term = world.status(free).raft_term;
    pause(world, free);
    world.run(20_000);
    assert_eq!((world.leader(), world.status(free).raft_term), (free, term), "no sentinel is better");
}
