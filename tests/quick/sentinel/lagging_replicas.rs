//! A master that fails while its replicas lack writes.

use super::steps;
use super::world::World;

const LAG: &str = "throttle 6380 1; throttle 6381 1; write 6379 100000";
const NO_LAG: &str = "write 6379 100000";

/// The master has been dead for 1.5 s, and down-after is 5 s.
fn crashed(options: &str, writes: &str) -> Option<World> {
    let mut world = None;
    steps(&mut world, &format!("world {options}; run 3000; set down-after-milliseconds 5000; run 1000"));
    steps(&mut world, &format!("{writes}; run 4000; kill 6379; run 1500"));
    world
}

fn master_after(world: &mut Option<World>, script: &str) -> u16 {
    steps(world, script).group_status().master.address.port
}

#[test]
fn a_master_that_returns_with_the_missing_writes_keeps_its_role() {
    for start in ["restart 6379", "restart 6379; ail 6379 loading; run 8000; ail 6379 none"] {
        let mut world = crashed("append-only", LAG);
        assert_eq!(master_after(&mut world, &format!("{start}; run 3000")), 6379, "{start}");
        let world = world.unwrap();
        assert!(world.nodes[&world.group_status().master.address].master, "{start}");
    }
}

#[test]
fn stock_replicas_are_frozen_during_the_wait() {
    let world = crashed("append-only stock no-wait", &format!("aof-size 6379 500; {LAG}")).unwrap();
    assert_eq!(world.group_status().master.address.port, 6379);
    let mut replicas = world.nodes.values().filter(|node| node.alive);
    assert!(replicas.all(|node| node.follows.as_ref().is_some_and(|master| master.port == 1)));
}

#[test]
fn a_replica_that_lags_by_seconds_is_a_problem_until_it_has_caught_up() {
    let kinds = |world: &World| {
        let open = world.sentinels[&world.leader()].open_problems().filter(|it| it.is_unhealthy());
        Vec::from_iter(open.map(|it| it.key.clone()))
    };
    for options in ["", "stock no-wait"] {
        let mut world = None;
        let lag = format!("world {options}; run 5000; throttle 6380 1; write 6379 100000; run 3000");
        assert_eq!(kinds(steps(&mut world, &lag)), [""; 0], "{options}");
        assert_eq!(kinds(steps(&mut world, "run 9000")), ["replica-behind/m/127.0.0.1:6380"], "{options}");
        assert_eq!(kinds(steps(&mut world, "throttle 6380 100000; run 5000")), [""; 0], "{options}");
    }
}

#[test]
fn the_wait_ends_with_down_after() {
    assert_ne!(master_after(&mut crashed("append-only", LAG), "run 4500"), 6379);
}

#[test]
fn nothing_is_awaited_that_cannot_bring_writes_back() {
    let one_lags = "throttle 6380 1; write 6379 100000";
    for (options, writes) in [
        ("append-only", NO_LAG),
        ("append-only", one_lags),
        ("", LAG),
        ("append-only mode=available", LAG),
        // With `WAIT` in use, a stock master that has loaded its file is replaced in any case.
        ("append-only stock", &format!("aof-size 6379 500; {LAG}")),
    ] {
        assert_ne!(master_after(&mut crashed(options, writes), "run 1"), 6379, "{options}: {writes}");
    }
}

#[test]
fn the_replacement_of_a_restarted_master_is_not_reported_as_lossless() {
    let mut world = None;
    let script = "world stock; run 3000; pause 6380; pause 6381; kill 6379; behind 6379 200; \
                  restart 6379 alone snapshot; run 5";
    steps(&mut world, script);
    // The replicas have not reconnected yet.
    steps(&mut world, "ail 6380 syncing; ail 6381 syncing; resume 6380; resume 6381; run 1500");
    let world = world.unwrap();
    let incident = &world.status(world.leader()).incidents[0];
    assert_eq!((incident.cause.as_str(), incident.successor.is_some()), ("restarted", true));
    assert!(incident.receipt.verdict.starts_with("possibly: "), "{}", incident.receipt.verdict);
}
