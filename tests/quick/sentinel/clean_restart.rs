//! The wait for an asynchronous master after a clean shutdown of all servers.

use super::server_faults::ServerFault;
use super::steps;
use super::world::World;
use vedette::base::model::Address;

/// Returns the port of the master afterwards.
fn play(world: &mut Option<World>, script: &str) -> u16 {
    steps(world, script).group_status().master.address.port
}

#[test]
fn a_master_that_dies_while_loading_is_replaced() {
    let mut world = None;
    play(&mut world, "world append-only; run 4000; kill 6379; kill 6380; kill 6381");
    play(&mut world, "restart 6379; restart 6380; restart 6381");
    let nodes = &mut world.as_mut().unwrap().nodes;
    for port in [6380, 6381] {
        nodes.get_mut(&Address::new("127.0.0.1", port)).unwrap().was_saved = true;
    }
    nodes.get_mut(&Address::new("127.0.0.1", 6379)).unwrap().fault = ServerFault::Loading;
    assert_eq!(play(&mut world, "run 200"), 6379);
    assert_ne!(play(&mut world, "kill 6379; run 20000"), 6379);
}
