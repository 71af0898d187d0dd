//! The proxy learns of a failover and a later slot move from one topology, which random schedules rarely produce.

use super::ProxyPlan;
use super::application::Role;
use super::run::Run;
use crate::simulation::schedule::Plan;
use crate::simulation::world::{MS, World};
use vedette::base::model::Durability;
use vedette::proxy::CloseReason;

/// The first master acknowledges writes that its successor lacks. Then all its keys move.
const SCHEDULE: [&str; 3] = [
    "at 0 for 9000 cut-replication n1 - 0",
    "at 300 for 9000 isolate n1 - 0",
    "at 2500 for 0 move-slots n4 - 6",
];

#[test]
fn client_with_a_lost_write_is_closed_before_it_uses_the_new_owner() {
    let plan = Plan::with_proxy(2, Durability::Async, 2, ProxyPlan::default());
    let mut world = World::new(plan, SCHEDULE.map(|line| line.parse().unwrap()).into());
    let mut run = Run::start(&mut world);
    for _ in 0..12 {
        run.connect(Role::Mixed);
    }
    run.run_for(300 * MS).unwrap();
    run.world.arm_schedule();
    run.run_for(200 * MS).unwrap();
    // Without a request in doubt, only the lost write is a reason to wait for the old shard.
    run.topology_outage_us = u64::MAX;
    run.connections.values_mut().for_each(|connection| connection.application.next_turn_us = u64::MAX);
    run.run_for(3_500 * MS).unwrap();
    assert_eq!(run.world.cluster().checker.counts.moves_committed, 1);
    run.topology_outage_us = 0;
    run.refresh_topology();
    run.connections.values_mut().for_each(|connection| connection.application.next_turn_us = 0);
    run.run_for(500 * MS).unwrap();
    assert!(run.counts().get(CloseReason::WriteLost.name()) > 0, "no write was lost");
}
