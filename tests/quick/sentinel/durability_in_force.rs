//! When a durability mode takes effect, and the conditions of the guarantees in the status.

use super::world::World;
use vedette::base::model::safeguard::Safeguard;
use vedette::base::model::{Address, Durability};
use vedette::sentinel::Command;
use vedette::sentinel::ledger::decision::LOG_VERSION;

const SYNC: &str = "safe\n    durability: sync";

fn server(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn running(replicas: u16, bundled: bool, settings: &str) -> World {
    let mut world = World::new(3, replicas, bundled, settings, 1, 0);
    world.run(3000);
    world
}

/// Returns the only reply.
fn set(world: &mut World, key: &str, value: &str) -> String {
    world.transcript.clear();
    world.command(&Command::Set { name: "m".into(), options: vec![(key.into(), value.into())] });
    world.run(4000);
    let replies: Vec<&str> =
        world.transcript.iter().filter_map(|line| Some(line.split_once("answer ")?.1)).collect();
    assert_eq!(replies.len(), 1, "{:?}", world.transcript);
    replies[0].to_owned()
}

fn in_force(world: &World) -> Durability {
    world.group_status().durability.mode
}

fn missing(world: &World, critical: bool) -> Vec<String> {
    let all = world.group_status().missing_conditions.into_iter();
    all.filter(|missing| missing.critical == critical).map(|missing| missing.name.to_string()).collect()
}

/// Runs for 3 s. Returns whether the master had an asynchronous lease at any time.
fn is_ever_async(world: &mut World) -> bool {
    let found = (0..3000).any(|_| {
        world.run(1);
        let master = &world.nodes[&server(6379)];
        master.set_version > 0 && master.durability.is_none()
    });
    assert!(world.nodes[&server(6379)].set_version > 0, "the master got no lease");
    found
}

#[test]
fn set_is_answered_with_ok_only_once_the_master_has_the_mode() {
    let mut world = running(2, true, "safe");
    world.nodes.get_mut(&server(6379)).unwrap().hidden = true;
    for attempt in ["first", "repeated"] {
        let reply = set(&mut world, "durability", "sync");
        assert!(reply.starts_with("-TRYAGAIN durability sync is stored for 'm'"), "{attempt}: {reply}");
    }
    assert_eq!(missing(&world, true), ["durability-in-force"]);

    world.nodes.get_mut(&server(6379)).unwrap().hidden = false;
    assert_eq!(set(&mut world, "durability", "sync"), "+OK");
    assert_eq!((in_force(&world), missing(&world, true).len()), (Durability::Sync, 0));
}

#[test]
fn the_first_lease_of_a_new_group_is_synchronous() {
    for replicas in [0, 2] {
        assert!(!is_ever_async(&mut World::new(3, replicas, true, SYNC, 1, 0)), "{replicas} replicas");
    }
    Safeguard::disable_on_this_thread(Some(Safeguard::DurabilityInForce));
    let is_noticed = is_ever_async(&mut World::new(3, 2, true, SYNC, 1, 0));
    Safeguard::disable_on_this_thread(None);
    assert!(is_noticed);
}

#[test]
fn a_new_fleet_is_synchronous_before_its_last_sentinel_starts() {
    let mut world = World::new(3, 2, true, SYNC, 1, 0);
    world.restart_fleet(&[1, 2]);
    assert!(!is_ever_async(&mut world));
    assert_eq!((in_force(&world), missing(&world, true).len()), (Durability::Sync, 0));
    world.start_sentinel(3);
    assert!(!is_ever_async(&mut world));
    assert_eq!(in_force(&world), Durability::Sync);
}

#[test]
fn a_restart_applies_a_stronger_mode_unless_an_operator_has_lowered_it() {
    for restarts_all in [false, true] {
        let mut world = running(2, true, "safe");
        world.set_file_durability(Durability::Sync);
        if restarts_all {
            world.restart_fleet(&[1, 2, 3]);
            world.nodes.get_mut(&server(6379)).unwrap().set_version = 0;
            assert!(!is_ever_async(&mut world));
        } else {
            let follower = world.leader() % 3 + 1;
            world.sentinels.remove(&follower);
            world.start_sentinel(follower);
            world.run(3000);
        }
        assert_eq!(in_force(&world), Durability::Sync);

        assert_eq!(set(&mut world, "durability", "async"), "+OK");
        world.restart_fleet(&[1, 2, 3]);
        world.run(3000);
        assert_eq!((in_force(&world), missing(&world, true).len()), (Durability::Async, 0));
    }
}

#[test]
fn an_upgrade_keeps_a_mode_that_was_lowered_before_it() {
    let mut world = World::new(3, 2, true, SYNC, 1, 0);
    world.run(8000);
    assert_eq!(in_force(&world), Durability::Sync);
    assert_eq!(set(&mut world, "durability", "async"), "+OK");

    world.stop_at_level(7);
    world.restart_fleet(&[1]);
    assert!(!String::from_utf8(world.sentinels[&1].ledger().encode()).unwrap().contains("overridden"));
    world.run(3000);
    assert!(
        world.status(1).groups[0]
            .missing_conditions
            .iter()
            .all(|it| it.name.name() != "durability-committed")
    );

    world.restart_fleet(&[1, 2, 3]);
    world.run(8000);
    assert_eq!(world.sentinels[&1].ledger().feature_level(), LOG_VERSION);
    assert_eq!((in_force(&world), missing(&world, true).len()), (Durability::Async, 0));
}

#[test]
fn sentinels_with_lost_or_old_state_adopt_the_mode_of_the_servers() {
    for copied_after_ms in [0, 3000] {
        let mut world = World::new(3, 2, true, "safe", 1, 0);
        world.run(copied_after_ms);
        world.copy_disks();
        world.run(3000);
        assert_eq!(set(&mut world, "durability", "sync"), "+OK");
        world.restore_disks();
        assert!(!is_ever_async(&mut world), "state from {copied_after_ms} ms");
        assert_eq!(world.group_status().durability.wanted, Durability::Sync);
    }
}

#[test]
fn a_fallen_quorum_is_reported_while_writes_continue() {
    let mut world = running(4, true, SYNC);
    world.kill(&server(6383));
    world.run(2000);
    assert!(missing(&world, true).is_empty(), "three replicas keep a quorum of 2");
    world.kill(&server(6382));
    world.run(2000);
    assert_eq!(missing(&world, true), ["full-quorum"]);
    assert_eq!(world.group_status().missing_conditions[0].servers, [server(6382), server(6383)]);
    assert_eq!(world.nodes[&server(6379)].durability.as_deref(), Some("sync ACKS 1"));
    world.nodes.get_mut(&server(6382)).unwrap().restart(false);
    world.run(3000);
    assert!(missing(&world, true).is_empty());
}

#[test]
fn servers_that_lack_the_mode_are_listed() {
    let world = running(2, true, "safe\n    durability: sync-disk");
    assert_eq!(missing(&world, true), ["durability-in-force", "append-only"]);
    assert_eq!(in_force(&world), Durability::Sync);
    assert_eq!(missing(&running(0, false, SYNC), true), ["durability-in-force", "durability-supported"]);
}

#[test]
fn a_stock_group_gets_warnings_that_their_remedies_clear() {
    let mut world = running(2, false, "available\n    manage-min-replicas: no");
    assert_eq!(missing(&world, false), ["safe-mode", "min-replicas", "stock-down-after"]);
    for condition in world.group_status().missing_conditions {
        let assignment = condition.remedy.strip_prefix("run `vedette config set m ").unwrap();
        let (key, value) = assignment.trim_end_matches('`').split_once(' ').unwrap();
        assert_eq!(set(&mut world, key, value), "+OK");
    }
    assert_eq!(world.group_status().missing_conditions, []);

    world.nodes.values_mut().for_each(|node| node.forbidden.push("CONFIG".to_owned()));
    world.kill(&server(6379));
    world.run(6000);
    assert_eq!(missing(&world, false), ["min-replicas", "config-rewrite"]);
}

#[test]
fn hidden_stock_replica_is_reported_while_it_confirms_writes() {
    let mut world = World::new(3, 2, false, "safe", 1, 0);
    world.run(4000);
    let replica = Address::new("127.0.0.1", 6380);
    world.nodes.get_mut(&replica).unwrap().hidden = true;
    world.run(5000);
    assert_eq!(missing(&world, true), ["reachable-replicas"]);
    world.nodes.get_mut(&replica).unwrap().paused = true;
    world.run(6000);
    assert_eq!(missing(&world, true), [""; 0]);
}
