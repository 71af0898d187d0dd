//! The feature level rises when every sentinel supports it, and nothing newer is written before.

use super::world::World;
use vedette::base::model::{Address, Durability};
use vedette::sentinel::Command;
use vedette::sentinel::ledger::decision::LOG_VERSION;
use vedette::sentinel::ledger::{BASE_LEVEL, DURABILITY_LEVEL, IDENTITY_LEVEL};

fn levels(world: &World) -> Vec<u16> {
    world.sentinels.values().map(|sentinel| sentinel.ledger().feature_level()).collect()
}

#[test]
fn nothing_new_is_written_until_every_member_reports_support() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.versions.insert(3, BASE_LEVEL);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    assert_eq!(levels(&world), [BASE_LEVEL; 2], "a member that is down may be of the older version");

    world.start_sentinel(3);
    world.kill(&Address::new("127.0.0.1", 6379));
    world.run(3000);
    assert_eq!(levels(&world), [BASE_LEVEL; 3]);
    let ledger = world.sentinels[&1].ledger();
    assert_eq!(ledger.group("m").unwrap().failovers, 1);
    let snapshot = String::from_utf8(ledger.encode()).unwrap();
    for field in ["feature_level", "servers", "recovery", "uncounted"] {
        assert!(!snapshot.contains(&format!("\"{field}\"")), "{field} in {snapshot}");
    }
    assert_eq!(ledger.group("m").unwrap().id, None);

    world.versions.clear();
    world.sentinels.remove(&3);
    world.start_sentinel(3);
    world.run(3000);
    assert_eq!(levels(&world), [LOG_VERSION; 3]);
    assert!(world.sentinels[&1].ledger().group("m").unwrap().id.is_some());
}

#[test]
fn durability_waits_for_its_feature_level() {
    let mut world = World::new(3, 2, true, "safe\n    durability: sync", 1, 0);
    world.versions.insert(3, IDENTITY_LEVEL);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    world.start_sentinel(3);
    world.run(3000);
    assert_eq!(levels(&world), [IDENTITY_LEVEL; 3]);

    let set = |world: &mut World, options: &[(&str, &str)]| {
        let options = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        world.transcript.clear();
        world.command(&Command::Set { name: "m".into(), options });
        world.run(100);
        world.transcript.join("\n")
    };
    let refused = set(&mut world, &[("durability", "sync")]);
    assert!(refused.contains("needs feature level 7 and the fleet is at 6"), "{refused}");
    let accepted = set(&mut world, &[("durability", "async"), ("parallel-syncs", "2")]);
    assert!(accepted.contains("answer +OK"), "{accepted}");
    let snapshot = String::from_utf8(world.sentinels[&1].ledger().encode()).unwrap();
    assert!(!snapshot.contains("durability") && !snapshot.contains("degraded"), "{snapshot}");

    world.versions.clear();
    world.sentinels.remove(&3);
    world.start_sentinel(3);
    world.run(3000);
    let group = world.sentinels[&1].ledger().group("m").unwrap();
    assert_eq!((group.durability_in_force(), group.settings.parallel_syncs), (Durability::Sync, 2));
}

/// A fleet at the level of release 6960f0bb, with a setting in its files that needs the next level.
fn fleet_before_upgrade() -> World {
    let mut world = World::new(3, 2, true, "safe\n    switchover-when-slow: no", 1, 0);
    world.versions.extend([1, 2, 3].map(|id| (id, DURABILITY_LEVEL)));
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    assert_eq!(levels(&world), [DURABILITY_LEVEL; 3]);
    world
}

fn upgrade(world: &mut World, id: u64) {
    world.versions.remove(&id);
    world.sentinels.remove(&id);
    world.start_sentinel(id);
    world.run(2000);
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
        assert_eq!(problems.iter().any(|it| it.kind == "upgrade-held" && !it.fails_status()), held);
    }
}

#[test]
fn hold_survives_restarts_and_elections_until_it_is_confirmed() {
    let world = &mut fleet_before_upgrade();
    let confirm = parse("SENTINEL upgrade confirm");
    assert_reply(world, &parse("SENTINEL UPGRADE HOLD"), "answer +OK");
    upgrade(world, 1);
    assert_reply(world, &confirm, "still runs an older version");
    upgrade(world, 2);
    upgrade(world, 3);
    assert_level(world, DURABILITY_LEVEL, true);

    let leader = world.leader();
    world.stop_leader();
    world.kill(&Address::new("127.0.0.1", 6379));
    world.run(5000);
    assert_ne!(world.group_status().master.address.port, 6379);
    world.restart_fleet(&Vec::from_iter((1..=3).filter(|id| *id != leader)));
    world.run(3000);
    assert_reply(world, &confirm, &format!("sentinel {leader} is not connected"));
    world.start_sentinel(leader);
    world.run(3000);

    let timer = Command::Configure { options: vec![("script-retry-delay".into(), "100".into())] };
    for command in
        [&parse("SENTINEL SET m switchover-when-slow no"), &parse("SENTINEL RETIRE m 127.0.0.1:1"), &timer]
    {
        assert_reply(world, command, "vedette upgrade confirm");
    }
    assert_level(world, DURABILITY_LEVEL, true);

    for _ in 0..2 {
        assert_reply(world, &confirm, "answer +OK");
        assert_level(world, LOG_VERSION, false);
    }
    assert!(!world.sentinels[&1].ledger().group("m").unwrap().settings.switchover_when_slow);
    assert_reply(world, &timer, "answer +OK");
}

#[test]
fn level_does_not_rise_while_a_hold_is_being_committed() {
    let world = &mut fleet_before_upgrade();
    world.versions.clear();
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    // With the follower set aside, the leader receives the command and cannot commit it yet.
    let follower = world.sentinels.remove_entry(&(3 - world.leader()));
    world.command(&parse("SENTINEL UPGRADE HOLD"));
    world.sentinels.extend(follower);
    assert_level(world, DURABILITY_LEVEL, false);
    upgrade(world, 3);
    assert_level(world, DURABILITY_LEVEL, true);
}

#[test]
fn configured_limit_holds_until_it_is_confirmed_or_removed() {
    for is_confirmed in [true, false] {
        let world = &mut World::new(3, 2, true, "safe\nfeature-level-max: 7", 1, 0);
        world.run(3000);
        assert_level(world, DURABILITY_LEVEL, true);
        if is_confirmed {
            assert_reply(world, &Command::ConfirmUpgrade, "answer +OK");
        } else {
            world.configs.values_mut().for_each(|config| config.feature_level_max = None);
        }
        world.restart_fleet(&[1, 2, 3]);
        world.run(3000);
        assert_level(world, LOG_VERSION, false);
    }
}
