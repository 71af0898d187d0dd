//! A leader raises a lower feature level to the minimum at once, and a hold lasts until it is confirmed.

use super::world::World;
use vedette::base::model::{Address, Durability};
use vedette::sentinel::Command;
use vedette::sentinel::ledger::decision::LOG_VERSION;

const ALL: [u64; 3] = [1, 2, 3];
const MIN_LEVEL: u16 = 10;

fn running(settings: &str) -> World {
    let mut world = World::new(3, 2, true, settings, 1, 0);
    world.run(3000);
    world
}

fn parse(line: &str) -> Command {
    Command::from_client(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap()
}

#[track_caller]
fn assert_reply(world: &mut World, command: &Command, expected: &str) {
    world.transcript.clear();
    world.command(command);
    world.run(300);
    assert!(world.transcript.join("\n").contains(expected), "{:?}", world.transcript);
}

#[track_caller]
fn assert_level(world: &World, level: u16, held: bool) {
    for status in world.sentinels.keys().map(|id| world.status(*id)) {
        assert_eq!((status.feature_level, status.feature_level_held), (level, held));
        let problems = vedette::base::model::problems::of(&status);
        assert_eq!(problems.iter().any(|it| it.kind.name() == "upgrade-held" && !it.fails_status()), held);
    }
}

#[test]
fn a_new_fleet_does_not_wait_for_an_absent_member() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    assert_level(&world, MIN_LEVEL, false);
    world.run(12_000);
    assert_level(&world, LOG_VERSION, false);
}

#[test]
fn a_held_fleet_rises_to_the_minimum_without_an_absent_member_and_keeps_its_hold() {
    for level in 5..=9 {
        let world = &mut running("safe");
        assert_reply(world, &parse("SENTINEL UPGRADE HOLD"), "answer +OK");
        world.stop_at_level(level);
        world.restart_fleet(&[1, 2]);
        assert_eq!(world.status(1).feature_level, level);
        world.run(3000);
        assert_level(world, MIN_LEVEL, true);

        world.start_sentinel(3);
        world.run(3000);
        let digests = ALL.map(|id| world.sentinels[&id].ledger().digest());
        assert_eq!(digests, [digests[0]; 3], "level {level}");
    }
}

/// The files have settings that the group lacks. Only those that the old level could not store are taken from them.
#[test]
fn the_raise_imports_the_postponed_settings_once() {
    let file = "safe\n    durability: sync\n    when-degraded: continue\n    switchover-when-slow: no\n    \
                ignore-replicas: [10.0.0.9]\n    standby-zone: b";
    for level in 5..=9 {
        let world = &mut running("safe");
        world.stop_at_level(level);
        world.configs = World::new(3, 2, true, file, 1, 0).configs;
        world.restart_fleet(&ALL);
        world.run(8000);
        let settings = |world: &World| world.sentinels[&1].ledger().group("m").unwrap().settings.clone();
        let found = settings(world);
        // At level 7 the weaker mode is the operator's choice. From level 8 the ledger shows that it is not.
        assert_eq!(found.durability == Durability::Sync, level != 7, "level {level}");
        assert_eq!(found.switchover_when_slow, level >= 8, "level {level}");
        assert_eq!(
            (found.ignore_replicas.is_empty(), found.standby_zone.is_none()),
            (level >= 9, level >= 9)
        );

        assert_reply(world, &parse("SENTINEL SET m switchover-when-slow yes"), "answer +OK");
        world.restart_fleet(&ALL);
        world.run(3000);
        assert!(settings(world).switchover_when_slow, "level {level}");
    }
}

#[test]
fn hold_survives_restarts_and_elections_until_it_is_confirmed() {
    let world = &mut running("safe");
    let confirm = parse("SENTINEL upgrade confirm");
    assert_reply(world, &parse("SENTINEL UPGRADE HOLD"), "answer +OK");

    let leader = world.leader();
    world.stop_leader();
    world.kill(&Address::new("127.0.0.1", 6379));
    world.run(5000);
    assert_ne!(world.group_status().master.address.port, 6379);
    world.restart_fleet(&Vec::from_iter(ALL.into_iter().filter(|id| *id != leader)));
    world.run(3000);
    assert_reply(world, &confirm, &format!("sentinel {leader} is not connected"));

    world.versions.insert(leader, LOG_VERSION + 1);
    world.start_sentinel(leader);
    world.run(3000);
    assert_reply(world, &confirm, "still runs an older version");
    world.versions.clear();
    world.restart_fleet(&ALL);
    world.run(3000);

    let timer = Command::Configure { options: vec![("script-retry-delay".into(), "100".into())] };
    assert_reply(world, &timer, "vedette upgrade confirm");
    assert_level(world, LOG_VERSION, true);

    for _ in 0..2 {
        assert_reply(world, &confirm, "answer +OK");
        assert_level(world, LOG_VERSION, false);
    }
    assert_reply(world, &timer, "answer +OK");
}

#[test]
fn a_lower_configured_limit_is_read_as_the_minimum() {
    for (limit, warns) in [(1, true), (9, true), (10, false)] {
        let world = running(&format!("safe\nfeature-level-max: {limit}"));
        assert_level(&world, MIN_LEVEL, true);
        let warnings = vedette::base::config::validate::warnings(&world.configs[&1]);
        assert_eq!(warnings.iter().any(|it| it.contains(&format!("{limit} is read as 10"))), warns);
    }
}
