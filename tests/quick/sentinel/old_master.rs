//! An old stock master that returns with data that nothing links to the group.

use super::steps;
use super::world::World;
use vedette::base::model::Address;

const FROZEN: Option<u16> = Some(1);
const KEYS: u64 = 5000;

/// The port that the server follows, and its key count.
fn state(world: Option<&World>, port: u16) -> (Option<u16>, u64) {
    let node = &world.unwrap().nodes[&Address::new("127.0.0.1", port)];
    (node.follows.as_ref().map(|master| master.port), node.keys)
}

fn restart_sentinels(world: &mut Option<World>) {
    world.as_mut().unwrap().restart_fleet(&[1, 2, 3]);
    steps(world, "run 5000");
}

/// 6379 was replaced by 6380, and has returned to sentinels that no longer know its key count.
fn returned_master() -> Option<World> {
    let mut world = None;
    steps(&mut world, "world stock; run 3000; kill 6379; run 5000");
    restart_sentinels(&mut world);
    steps(&mut world, &format!("restart 6379 alone append-only; keys 6379 {KEYS}; run 3000"));
    assert_eq!(state(world.as_ref(), 6379), (FROZEN, KEYS));
    world
}

#[test]
fn it_stays_frozen_with_its_data_across_restarts() {
    let mut world = returned_master();
    restart_sentinels(&mut world);
    assert_eq!(state(world.as_ref(), 6379), (FROZEN, KEYS));
    steps(&mut world, "kill 6379; restart 6379 alone append-only; run 3000");
    assert_eq!(state(world.as_ref(), 6379), (FROZEN, KEYS));
    assert_eq!(world.unwrap().group_status().situation.name(), "foreign-data");
}

#[test]
fn the_operator_can_make_it_a_replica() {
    let mut world = returned_master();
    steps(&mut world, "follow 6379 6380; run 5000");
    assert_eq!(world.unwrap().group_status().situation.name(), "ok");
}

#[test]
fn the_operator_can_keep_it_as_a_master() {
    let mut world = returned_master();
    steps(&mut world, "sentinel FORGET m 127.0.0.1:6379; run 1000; promote 6379; run 5000");
    assert_eq!(state(world.as_ref(), 6379), (None, KEYS));
    assert_eq!(world.unwrap().group_status().situation.name(), "ok");
}

#[test]
fn removing_the_group_does_not_overwrite_it() {
    let mut world = returned_master();
    steps(&mut world, "sentinel REMOVE m; run 3000");
    assert_eq!(state(world.as_ref(), 6379), (FROZEN, KEYS));
}

#[test]
fn foreign_data_at_another_address_is_not_frozen() {
    let mut world = None;
    steps(&mut world, "world stock; run 3000; kill 6381; restart 6381 alone append-only");
    steps(&mut world, &format!("keys 6381 {KEYS}; run 5000"));
    assert_eq!(state(world.as_ref(), 6381), (None, KEYS));
}

#[test]
fn it_does_not_overwrite_a_replica_that_was_just_promoted_by_hand() {
    let mut world = None;
    steps(&mut world, "world stock sentinels=1 replicas=1; run 3000; kill 6380; kill 6379; run 1000");
    steps(&mut world, "restart 6380; follow 6380 6379; run 4000");
    assert_eq!(world.as_ref().unwrap().group_status().situation.name(), "failover-refused");
    // Its reply to INFO arrives only after the attempt has begun.
    steps(&mut world, &format!("promote 6380; write 6380 500; keys 6380 {KEYS}; pause 6380"));
    steps(&mut world, "restart 6379 alone snapshot; run 400; resume 6380; run 5000");
    assert_eq!(state(world.as_ref(), 6380), (None, KEYS), "{:#?}", world.unwrap().transcript);
}
