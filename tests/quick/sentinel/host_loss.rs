//! `host-timeout-milliseconds`: its effect, and how a fleet below its feature level gets it.

use super::world::World;
use vedette::base::model::Address;
use vedette::sentinel::Command;

const SETTING: &str = "safe\n    host-timeout-milliseconds: 1000";

fn master() -> Address {
    Address::new("127.0.0.1", 6379)
}

fn send(world: &mut World, line: &str) -> String {
    world.transcript.clear();
    world.command(&Command::from_client(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap());
    world.run(300);
    world.transcript.join("\n")
}

fn running(bundled: bool, settings: &str, down_after_ms: u64) -> World {
    let mut world = World::new(3, 2, bundled, settings, 1, 0);
    world.run(3000);
    let reply = send(&mut world, &format!("SENTINEL SET m down-after-milliseconds {down_after_ms}"));
    assert!(reply.contains("answer +OK"), "{reply}");
    world.run(2000);
    world
}

fn is_replaced_within(world: &mut World, ms: u64) -> bool {
    world.run(ms);
    world.group_status().master.address != master()
}

fn stored(world: &World) -> u64 {
    world.sentinels[&1].ledger().group("m").unwrap().settings.host_timeout_ms
}

#[test]
fn a_lost_host_is_replaced_after_the_shorter_limit() {
    for (bundled, down_after_ms) in [(true, 5000), (true, 2000), (false, 5000)] {
        let world = &mut running(bundled, SETTING, down_after_ms);
        world.vanish(&master());
        assert!(!is_replaced_within(world, 950));
        assert!(is_replaced_within(world, 450), "{bundled} {down_after_ms}: {:?}", world.transcript);
    }
}

#[test]
fn a_file_without_the_setting_keeps_down_after_and_so_does_a_very_long_one() {
    for (settings, down_after_ms) in [("safe", 5000), (SETTING, 61_000)] {
        let world = &mut running(true, settings, down_after_ms);
        world.vanish(&master());
        assert!(!is_replaced_within(world, down_after_ms - 200));
        assert!(is_replaced_within(world, 2000));
    }
}

#[test]
fn at_the_failover_limit_a_lost_host_gets_down_after() {
    let world = &mut running(true, &format!("{SETTING}\n    failovers-max: 1"), 5000);
    world.vanish(&master());
    world.run(2000);
    let old = world.nodes.get_mut(&master()).unwrap();
    (old.hidden, old.paused) = (false, false);
    world.run(10_000);
    assert!(world.group_status().policy.flapping);

    let second = world.group_status().master.address;
    world.vanish(&second);
    world.run(4800);
    assert_eq!(world.group_status().master.address, second);
    world.run(1200);
    assert_ne!(world.group_status().master.address, second);
}

#[test]
fn a_stopped_process_gets_down_after() {
    let world = &mut running(true, SETTING, 5000);
    world.nodes.get_mut(&master()).unwrap().paused = true;
    assert!(!is_replaced_within(world, 4800));
    assert!(is_replaced_within(world, 2000));
}

#[test]
fn a_master_that_its_replicas_hear_is_not_replaced() {
    for bundled in [true, false] {
        let world = &mut running(bundled, SETTING, 5000);
        world.blind_all(&master());
        assert!(!is_replaced_within(world, 10_000));
    }
}

#[test]
fn a_new_fleet_with_an_absent_member_stores_the_setting_with_the_raise() {
    let world = &mut World::new(3, 2, true, SETTING, 1, 0);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    assert_eq!((world.status(1).feature_level, stored(world)), (10, 0));
    world.run(12_000);
    assert_eq!(stored(world), 1000);

    assert!(send(world, "SENTINEL SET m host-timeout-milliseconds 0").contains("answer +OK"));
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    assert_eq!(stored(world), 0, "a file does not override a command");
}

#[test]
fn a_held_fleet_stores_the_setting_only_when_it_is_confirmed() {
    let world = &mut World::new(3, 2, true, "safe", 1, 0);
    world.run(3000);
    send(world, "SENTINEL UPGRADE HOLD");
    world.stop_at_level(10);
    world.configs = World::new(3, 2, true, SETTING, 1, 0).configs;
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    for ms in [0, 1000] {
        let reply = send(world, &format!("SENTINEL SET m host-timeout-milliseconds {ms}"));
        assert!(reply.contains("vedette upgrade confirm"), "{reply}");
    }
    assert_eq!(stored(world), 0);
    send(world, "SENTINEL UPGRADE CONFIRM");
    assert_eq!(stored(world), 1000);
}
