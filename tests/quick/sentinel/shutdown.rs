//! How the leader handles a request for a switchover, mostly from a master that shuts down.

use super::server_faults::ServerFault;
use super::world::World;
use vedette::base::model::Address;
use vedette::base::resp::Reply;
use vedette::sentinel::{Command, Input};

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn fleet() -> World {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.run(3000);
    world.transcript.clear();
    world
}

/// The server at `port` repeats its request to every sentinel for `ms` milliseconds.
fn request_switchover(world: &mut World, port: u16, ms: u64) {
    for _ in 0..ms / 100 {
        for id in world.sentinels.keys().copied().collect::<Vec<_>>() {
            let message = vec![Reply::Bulk("vedette-switchover-wanted".into())];
            world.handle(id, Input::Pushed { instance: at(port), message });
        }
        world.run(100);
    }
}

fn count(world: &World, text: &str) -> usize {
    world.transcript.iter().filter(|line| line.contains(text)).count()
}

#[test]
fn a_request_causes_exactly_one_switchover() {
    let mut world = fleet();
    request_switchover(&mut world, 6379, 3000);
    assert_eq!(
        (count(&world, "+try-failover"), count(&world, "+switch-master")),
        (1, 1),
        "{:#?}",
        world.transcript
    );
    assert_eq!(count(&world, "NOSWITCHOVER"), 0);
}

#[test]
fn a_new_leader_answers_a_request_that_the_old_one_never_saw() {
    let mut world = fleet();
    world.isolate(world.leader());
    request_switchover(&mut world, 6379, 3000);
    assert_eq!(count(&world, "+switch-master"), 1, "{:#?}", world.transcript);
}

#[test]
fn a_request_does_not_wait_for_a_sync_after_the_previous_switchover() {
    let mut world = fleet();
    let slow = world.nodes.get_mut(&at(6381)).unwrap();
    (slow.priority, slow.fault) = (0, ServerFault::Syncing);
    request_switchover(&mut world, 6379, 1000);
    assert!(world.group_status().failover.is_some());
    request_switchover(&mut world, 6380, 3000);
    assert_eq!(count(&world, "+switch-master"), 2, "{:#?}", world.transcript);
}

#[test]
fn a_replica_cannot_request_a_switchover() {
    let mut world = fleet();
    request_switchover(&mut world, 6380, 1000);
    assert_eq!(world.transcript, Vec::<String>::new());
}

#[test]
fn a_request_is_declined_in_a_paused_group_and_without_a_successor() {
    for is_paused in [true, false] {
        let mut world = fleet();
        if is_paused {
            world.command(&Command::from_client(&[b"SENTINEL", b"PAUSE", b"m"]).unwrap());
        } else {
            world.nodes.values_mut().for_each(|node| node.priority = 0);
        }
        world.run(3000);
        request_switchover(&mut world, 6379, 1500);
        assert_eq!(count(&world, "+try-failover"), 0, "{:#?}", world.transcript);
        assert!(count(&world, "6379 <- VEDETTE NOSWITCHOVER m") > 0, "{:#?}", world.transcript);
    }
}

#[test]
fn switchover_moves_to_a_leader_that_reaches_the_master() {
    for bundled in [true, false] {
        let mut world = World::new(3, 2, bundled, "safe", 1, 0);
        world.run(3000);
        world.blind_leader(&at(6379), true);
        world.run(3000);
        world.command(&Command::from_client(&[b"SENTINEL", b"FAILOVER", b"m"]).unwrap());
        world.run(3000);
        assert_ne!(world.group_status().master.address, at(6379), "{:#?}", world.transcript);
    }
}

#[test]
fn a_request_is_served_after_the_leader_has_lost_its_link_to_the_master() {
    let mut world = fleet();
    world.blind_leader(&at(6379), true);
    world.run(8000);
    request_switchover(&mut world, 6379, 500);
    assert_eq!(count(&world, "+switch-master"), 1, "{:#?}", world.transcript);
}

#[test]
fn leadership_moves_for_a_lost_link_but_not_for_a_dead_server() {
    for is_dead in [true, false] {
        let mut world = fleet();
        let mut leaders = vec![world.leader()];
        world.blind_leader(&at(6381), true);
        if is_dead {
            world.kill(&at(6381));
        }
        for _ in 0..5 {
            world.run(4000);
            leaders.push(world.leader());
        }
        leaders.dedup();
        assert_eq!(leaders.len(), if is_dead { 1 } else { 2 }, "{leaders:?}");
    }
}
