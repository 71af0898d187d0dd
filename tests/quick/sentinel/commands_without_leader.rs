//! Commands sent while there is no leader, and commands that must not enter the log.

use super::world::World;
use vedette::base::model::Address;
use vedette::sentinel::{Command, Input};

fn down_after(ms: &str) -> Command {
    let options = vec![("down-after-milliseconds".to_owned(), ms.to_owned())];
    Command::Set { name: "m".to_owned(), options }
}

/// Replies sent to clients since the last call.
fn answers(world: &mut World) -> Vec<String> {
    let lines = std::mem::take(&mut world.transcript);
    lines.into_iter().filter_map(|line| Some(line.strip_prefix("  answer ")?.to_owned())).collect()
}

/// Startup scripts send commands right after PONG, which can be 500 ms before a leader is elected.
#[test]
fn command_waits_for_first_leader() {
    for sentinels in [1, 3, 5] {
        let mut world = World::new(sentinels, 1, true, "safe", 1, 0);
        assert_eq!(world.leader(), 0);
        world.command(&down_after("1234"));
        assert!(answers(&mut world).is_empty());
        world.run(1200);
        assert_eq!(answers(&mut world), ["+OK"], "of {sentinels}");
        // Followers learn of it with the next heartbeat.
        world.run(300);
        let settings = world.sentinels.values().map(|s| &s.ledger().group("m").unwrap().settings);
        assert!(settings.into_iter().all(|settings| settings.down_after().as_millis() == 1234));
    }
}

/// A new fleet of which only sentinel 1 runs. It has never had a majority.
fn first_of_three() -> World {
    let mut world = World::new(3, 1, true, "safe", 1, 0);
    world.restart_fleet(&[1]);
    world.run(10_000);
    world.command(&down_after("1234"));
    world.run(500);
    world
}

#[test]
fn command_outwaits_a_slow_first_election() {
    let mut world = first_of_three();
    world.isolate(1);
    world.start_sentinel(2);
    world.run(2000);
    assert!(answers(&mut world).is_empty());
    world.heal_partitions();
    world.run(1500);
    assert_eq!(answers(&mut world), ["+OK"]);
}

#[test]
fn new_fleet_that_elects_no_leader_refuses_commands() {
    let assert_refused = |world: &mut World, within_ms: u64| {
        world.run(within_ms);
        let refused = answers(world);
        assert!(refused.len() == 1 && refused[0].contains("no sentinel leads"), "{refused:?}");
    };
    assert_refused(&mut first_of_three(), 800);

    let mut world = first_of_three();
    world.isolate(1);
    world.start_sentinel(2);
    assert_refused(&mut world, 4500);
    // Only the first election is awaited for longer, also if the link comes up again.
    world.start_sentinel(2);
    world.command(&down_after("1234"));
    assert_refused(&mut world, 1300);
}

/// The leader can commit with the other follower, while this one still writes the entry to its disk.
#[test]
fn follower_answers_a_command_after_applying_it() {
    let mut world = World::new(3, 1, true, "safe", 1, 0);
    world.run(3000);
    assert_ne!(world.leader(), 1);
    world.sentinels.get_mut(&1).unwrap().write_in_background();
    let down_after_ms =
        |world: &World, id| world.sentinels[&id].ledger().group("m").unwrap().settings.down_after_ms;
    world.command(&down_after("1234"));
    world.run(100);
    assert_eq!(down_after_ms(&world, world.leader()), 1234);
    assert_ne!(down_after_ms(&world, 1), 1234);
    assert!(answers(&mut world).is_empty());
    world.handle(1, Input::Persisted { count: u64::MAX });
    world.run(100);
    assert_eq!(answers(&mut world), ["+OK"]);
    assert_eq!(down_after_ms(&world, 1), 1234);
}

#[test]
fn waiting_commands_are_limited_in_time_and_number() {
    let mut world = World::new(3, 1, true, "safe", 1, 0);
    world.run(3000);
    let survivor = *world.sentinels.keys().next().unwrap();
    world.restart_fleet(&[survivor]);
    world.run(100);
    answers(&mut world);
    world.command(&down_after("1234"));
    world.run(1000);
    assert!(answers(&mut world).is_empty(), "a leader may still be elected");
    world.run(300);
    let refused = answers(&mut world);
    assert!(refused.len() == 1 && refused[0].contains("no sentinel leads"), "{refused:?}");

    (0..200).for_each(|_| world.command(&down_after("1234")));
    let refused = answers(&mut world);
    assert!(
        refused.len() == 1 && refused[0].contains("no sentinel leads"),
        "commands over the limit are refused immediately: {refused:?}"
    );
}

/// Regression: an unparsable address in the log crashed every sentinel at every start.
#[test]
fn undecodable_command_is_refused_before_logging() {
    let mut world = World::new(1, 1, true, "safe", 1, 0);
    world.run(3000);
    answers(&mut world);
    let address = Address::new("10.0.0.9", 0);
    world.command(&Command::Monitor { name: "other".to_owned(), address, quorum: 1 });
    let refused = answers(&mut world);
    assert!(refused.len() == 1 && refused[0].contains("\"10.0.0.9:0\""), "{refused:?}");
    assert!(world.sentinels[&1].unreadable().is_some_and(|reason| reason.contains("please report it")));
    world.command(&down_after("1234"));
    world.run(100);
    assert_eq!(answers(&mut world), ["+OK"]);
    world.restart_fleet(&[1]);
    world.run(3000);
    assert_eq!(world.sentinels[&1].ledger().groups.len(), 1);
}
