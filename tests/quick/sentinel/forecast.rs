//! What the forecast promises for three hosts, each with a server and a sentinel.

use super::world::World;
use vedette::base::model::problems;
use vedette::base::model::tolerance::Outcome;

const SURVIVES: &str = "Survives the loss of any one host.";

fn on_three_hosts() -> World {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.spread_over_hosts();
    world.restart_fleet(&[1, 2, 3]);
    world
}

fn summary(world: &World) -> String {
    world.status(1).tolerance.unwrap().summary
}

fn outcome(world: &World, lost: &str) -> Outcome {
    world.sentinels[&1].forecast(world.current_time(), &[lost]).unwrap().groups[0].outcome
}

#[test]
fn containers_are_lost_with_their_machine() {
    for (machines, expected) in [
        (["a", "b", "c"], SURVIVES),
        (["a", "a", "c"], "Does not survive the loss of host a."),
        (["a", "a", "a"], "Runs on one host, and does not survive its loss."),
    ] {
        let mut world = on_three_hosts();
        world.nodes.values_mut().zip(machines).for_each(|(node, machine)| node.machine = Some(machine));
        world.run(12_000);
        assert_eq!(summary(&world), expected);
        assert_eq!(outcome(&world, "a") == Outcome::Failover, expected == SURVIVES, "{machines:?}");
        assert!(problems::is_healthy(&world.status(1)), "{:?}", world.status(1).problems);
    }
}

#[test]
fn a_lag_counts_only_if_no_other_replica_has_the_writes() {
    for (lagging, expected) in [(1, Outcome::Failover), (2, Outcome::HarmfulFailover)] {
        let mut world = on_three_hosts();
        world.run(12_000);
        world.nodes.values_mut().skip(1).take(lagging).for_each(|node| node.bytes_per_step = 1);
        world.nodes.values_mut().next().unwrap().offset += 100_000;
        world.run(12_000);
        assert_eq!(outcome(&world, "10.0.0.1"), expected);
        assert_eq!(summary(&world) == SURVIVES, lagging == 1);
        let failing = world.status(1).problems.into_iter().filter(|it| it.fails_status());
        assert_eq!(Vec::from_iter(failing.map(|it| it.kind.to_string())), vec!["replica-behind"; lagging]);
    }
}

#[test]
fn a_refused_promotion_is_not_promised_while_the_sentinels_find_it_one_by_one() {
    let mut world = World::new(3, 2, false, "safe", 1, 0);
    world.spread_over_hosts();
    world.nodes.values_mut().for_each(|node| node.forbidden = vec!["SLAVEOF".into(), "REPLICAOF".into()]);
    world.restart_fleet(&[1, 2, 3]);
    for step in 0..200 {
        world.run(100);
        for (id, sentinel) in &world.sentinels {
            let forecast = sentinel.forecast(world.current_time(), &["10.0.0.1"]);
            assert!(!forecast.is_ok_and(|it| it.survives), "sentinel {id} at step {step}");
        }
    }
    assert_eq!(outcome(&world, "10.0.0.1"), Outcome::Outage);
}
