//! What the status says while the replicas join the sync set of a new master.

use super::step;
use super::world::World;
use std::collections::BTreeSet;

fn play(script: &str) -> World {
    let mut world = None;
    for line in script.split(';') {
        step(&mut world, line);
    }
    world.unwrap()
}

/// The kinds of problems that any sentinel lists in any millisecond.
fn kinds_during(world: &mut World, ms: u64) -> BTreeSet<String> {
    let mut kinds = BTreeSet::new();
    for _ in 0..ms {
        world.run(1);
        kinds
            .extend((1..=3).flat_map(|id| world.status(id).problems).map(|problem| problem.kind.to_string()));
    }
    kinds
}

#[test]
fn a_planned_switchover_is_one_notice() {
    for servers in ["", "stock"] {
        let mut world = play(&format!("world replicas=1 {servers}; run 4000"));
        let usual = kinds_during(&mut world, 1);
        let mut world = Some(world);
        step(&mut world, "failover");
        let mut world = world.unwrap();
        let kinds = &kinds_during(&mut world, 600) - &usual;
        assert_eq!(Vec::from_iter(kinds), ["switching-over"]);
        let group = world.group_status();
        assert_eq!((group.master.address.port, group.situation.name()), (6380, "ok"));
    }
}

#[test]
fn a_new_master_whose_only_replica_is_dead_has_none_in_sync_at_once() {
    let mut world = play("world replicas=1; run 4000; kill 6379");
    for _ in 0..500 {
        world.run(10);
        let group = world.group_status();
        if group.master.address.port == 6380 {
            return assert_eq!(group.situation.name(), "none-in-sync");
        }
    }
    panic!("no failover");
}
