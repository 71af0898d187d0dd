//! A stock group keeps serving without an operator where it would under Redis Sentinel.

use super::node::Node;
use super::server_faults::ServerFault;
use super::world::World;
use vedette::base::model::Address;

const MASTER: u16 = 6379;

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
