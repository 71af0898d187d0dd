//! Fixed cluster scenarios: growing and shrinking without faults, and the loss of masters.

use super::draw::fault;
use super::{ClusterPlan, group_name};
use crate::simulation::schedule::{Fault, Kind, Plan, Who};
use crate::simulation::sweep::number;
use crate::simulation::world::{MS, World};
use crate::simulation::{SECOND, converge, heal, outcome, report};

fn start(seed: u64, groups: usize, cluster: ClusterPlan) -> World {
    let mut world = World::new(Plan::with_cluster(seed, groups, cluster), Vec::new());
    world.start_cluster();
    world
}

fn assert_passes(world: World) -> World {
    if world.checkers.failed() {
        let plan = world.plan.clone();
        panic!("{}", report(&plan, &outcome(world)));
    }
    world
}

/// Sends an operator's command and waits until its moves have ended.
fn operate(mut world: World, command: &Fault) -> World {
    world.inject_fault(command);
    converge(&mut world);
    assert_passes(world)
}

fn slot_counts(world: &World) -> Vec<usize> {
    world.cluster().checker.map().unwrap().shards.iter().map(|shard| shard.slots.len()).collect()
}

#[test]
fn one_shard_grows_to_three_and_is_drained_without_a_client_error() {
    let mut world = start(1, 3, ClusterPlan { shards: 1, auto_rebalance: true, ..ClusterPlan::default() });
    world = operate(world, &fault(0, 0, Kind::AddShard, Who::Node(3), 0));
    assert_eq!(slot_counts(&world), [8192, 8192]);
    world = operate(world, &fault(0, 0, Kind::AddShard, Who::Node(6), 0));
    let counts = slot_counts(&world);
    assert!(counts.len() == 3 && counts.iter().all(|count| (5461..=5462).contains(count)), "{counts:?}");
    world = operate(world, &fault(0, 0, Kind::DrainShard, Who::Node(0), 0));
    assert_eq!(slot_counts(&world), [0, 8192, 8192]);
    let counts = world.cluster().checker.counts;
    assert_eq!((counts.client_errors, counts.attempts_aborted), (0, 0), "{counts:?}");
    assert!(counts.redirects > 0 && counts.verified_writes > 0, "{counts:?}");
}

/// Kills the masters of these groups at the same moment, with their data. Returns the virtual time until every
/// key has a confirmed write again.
fn kill_masters(mut world: World, groups: std::ops::Range<usize>) -> (World, u64) {
    let killed_us = world.now_us;
    for group in groups {
        let master = Who::Node(world.cluster().plan.nodes_of(group).start);
        world.inject_fault(&fault(0, 1_000_000, Kind::Kill, master, 1));
    }
    while !world.checkers.failed() && !world.keys_unconfirmed_since(killed_us).is_empty() {
        if world.now_us > killed_us + 20 * SECOND {
            let keys = world.keys_unconfirmed_since(killed_us);
            world.checkers.fail(violation!(
                I11,
                "{} keys are not served, such as key {}",
                keys.len(),
                keys[0]
            ));
        }
        world.run_until(world.now_us + 50 * MS);
    }
    let outage_us = world.now_us - killed_us;
    (assert_passes(world), outage_us)
}

fn assert_recovers(mut world: World) {
    heal(&mut world);
    converge(&mut world);
    let world = assert_passes(world);
    let counts = world.cluster().checker.counts;
    // Writes that are in flight at the end are confirmed but may not have been compared.
    assert!(counts.verified_writes * 10 > counts.confirmed_writes * 9, "writes were exempt: {counts:?}");
}

#[test]
fn small_clusters_survive_the_loss_of_all_masters() {
    for shards in 1..=3 {
        let world = start(shards as u64, shards, ClusterPlan { shards, ..ClusterPlan::default() });
        let (world, outage_us) = kill_masters(world, 0..shards);
        assert!(outage_us <= 3 * SECOND, "{shards} shards were down for {} ms", outage_us / MS);
        assert_recovers(world);
    }
}

/// I25 fails the run if a client of another shard gets an error.
#[test]
fn other_shards_serve_during_a_failover() {
    let (world, _) = kill_masters(start(1, 3, ClusterPlan { shards: 3, ..ClusterPlan::default() }), 1..2);
    let checker = &world.cluster().checker;
    assert!(checker.counts.client_errors > 0, "the clients of {} noticed nothing", group_name(1));
    assert_recovers(world);
}

/// `VEDETTE_SHARDS` sets another size.
#[test]
fn five_hundred_shards_serve_again_within_five_seconds() {
    let shards = number("VEDETTE_SHARDS").unwrap_or(500) as usize;
    // With two keys per shard, rounding leaves no shard without one.
    let world = start(1, shards, ClusterPlan { shards, keys: 2 * shards, ..ClusterPlan::default() });
    let (mut world, outage_us) = kill_masters(world, 0..shards);
    println!("{shards} shards confirmed writes again after {} ms of virtual time", outage_us / MS);
    assert!(outage_us <= 5 * SECOND, "{shards} shards were down for {} ms", outage_us / MS);
    assert_eq!(world.checkers.failovers, shards as u64);
    world.check_final_keys();
    assert_passes(world);
}
