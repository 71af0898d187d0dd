//! A stock group keeps serving without an operator where it would under Redis Sentinel.

use super::node::{CommandStats, Node};
use super::server_faults::ServerFault;
use super::world::World;
use vedette::base::model::Address;
use vedette::sentinel::Command;

const MASTER: u16 = 6379;
const STANDBY: u16 = 6382;

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn node(world: &mut World, port: u16) -> &mut Node {
    world.nodes.get_mut(&at(port)).unwrap()
}

/// Runs the world while a client writes to the master.
fn write_for(world: &mut World, ms: u64) {
    for _ in 0..ms / 100 {
        *node(world, MASTER).changes.get_or_insert(0) += 1;
        world.run(100);
    }
}

#[test]
fn a_master_that_drops_its_replicas_takes_writes_again_at_once() {
    // Each burst comes at another point of the INFO interval.
    for delay_ms in [0, 700, 1400] {
        let mut world = World::new(3, 2, false, "safe", 1, 0);
        write_for(&mut world, 6000 + delay_ms);
        assert_eq!(node(&mut world, MASTER).min_replicas.0, "1");
        for port in [6380, 6381] {
            let replica = node(&mut world, port);
            (replica.fault, replica.link_up) = (ServerFault::Syncing, false);
        }
        world.run(150);
        assert_eq!(node(&mut world, MASTER).min_replicas.0, "0", "{delay_ms}");
    }
}

/// Two replicas in the main site, and one in the standby site. No client has called WAIT.
fn with_standby() -> World {
    let mut world = World::new(3, 3, false, "safe", 1, 0);
    for node in world.nodes.values_mut() {
        (node.command_stats, node.append_only, node.changes) = (CommandStats::WithoutWait, true, Some(0));
    }
    world.run(3000);
    let options = [("zones", "127.0.0.1:6382=dr"), ("standby-zone", "dr")];
    let options = options.map(|(name, value)| (name.into(), value.into())).into();
    world.command(&Command::Set { name: "m".into(), options });
    world.run(5000);
    assert_eq!(world.group_status().sync_set, [at(6380), at(6381)]);
    world
}

#[test]
fn a_standby_that_is_lost_with_the_master_is_awaited_only_if_wait_is_used() {
    for stats in [CommandStats::WithoutWait, CommandStats::WithWait] {
        let mut world = with_standby();
        node(&mut world, MASTER).command_stats = stats;
        write_for(&mut world, 3000);
        let is_unused = stats == CommandStats::WithoutWait;
        // The standby alone must not keep a replaced master writable.
        assert_eq!(node(&mut world, MASTER).min_replicas.0, if is_unused { "2" } else { "1" });
        node(&mut world, STANDBY).hidden = true;
        world.kill(&at(MASTER));
        world.run(6000);
        assert_eq!(world.group_status().master.address != at(MASTER), is_unused, "{stats:?}");
    }
}

#[test]
fn the_site_that_a_takeover_gave_up_is_resynced_whatever_its_key_count() {
    const OLD_KEYS: u64 = 5000;
    let mut world = with_standby();
    // A takeover is a recovery and a failover, which leave the old site as the standby.
    world.kill(&at(MASTER));
    world.run(6000);
    world.kill(&at(STANDBY));
    world.run(3000);
    world.recover(false);
    world.run(5000);
    for port in [MASTER, STANDBY] {
        let server = node(&mut world, port);
        server.restart_alone(true);
        server.keys = OLD_KEYS;
    }
    world.run(6000);
    let master = world.group_status().master.address;
    assert_eq!(node(&mut world, STANDBY).follows, Some(master));
    assert_eq!(node(&mut world, MASTER).keys, OLD_KEYS, "the main site keeps the comparison");

    world.kill(&at(STANDBY));
    node(&mut world, STANDBY).restart_alone(true);
    node(&mut world, STANDBY).keys = OLD_KEYS;
    world.run(6000);
    assert_eq!(node(&mut world, STANDBY).follows, None, "it is compared again once it was seen");
}

#[test]
fn a_looping_function_is_killed_and_the_master_is_kept() {
    for (bundled, port) in [(false, MASTER), (false, 6380), (true, MASTER)] {
        let mut world = World::new(3, 2, bundled, "safe", 1, 0);
        world.run(3000);
        node(&mut world, port).fault = ServerFault::BusyFunction;
        world.run(3000);
        assert_eq!(node(&mut world, port).fault, ServerFault::None, "{bundled} {port}");
        assert_eq!(world.group_status().master.address, at(MASTER));
    }
}

#[test]
fn a_master_takes_writes_after_a_recovery_that_has_missed_its_managed_value() {
    let mut world = World::new(3, 2, false, "safe", 1, 0);
    for port in [6380, 6381] {
        node(&mut world, port).fault = ServerFault::Syncing;
    }
    world.run(3000);
    assert_eq!(node(&mut world, MASTER).min_replicas.0, "0");
    world.copy_disks();
    for port in [6380, 6381] {
        node(&mut world, port).fault = ServerFault::None;
    }
    world.run(5000);
    assert_eq!(node(&mut world, MASTER).min_replicas.0, "1");
    [6380, 6381].iter().for_each(|port| world.kill(&at(*port)));
    world.recover(true);
    world.run(10_000);
    assert_eq!(node(&mut world, MASTER).min_replicas.0, "0");
}
