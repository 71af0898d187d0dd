//! Worlds with the timing that `vedette init` writes. A lost host is replaced before down-after, and no other fault is
//! taken for one.

use super::SECOND;
use super::latency::{Distant, finish, forbid, is_healthy, replace_master, set_round_trips, wait_for};
use super::schedule::{Kind, Plan};
use super::seeds::seeds;
use super::sweep::sweep;
use super::world::{MS, World};

fn with_init_timing(plan: Plan) -> Plan {
    Plan { down_after_ms: 5000, host_timeout_ms: 1000, lease_ms: 500, ..plan }
}

/// Random faults. Some fleets have the down-after of `init --proxy`.
pub fn plan(seed: u64) -> Plan {
    let down_after_ms = [5000, 2000][seed as usize % 2];
    Plan { down_after_ms, ..with_init_timing(Plan::from_seed(seed)) }
}

fn healthy_world(seed: u64, bundled: bool, round_trip_ms: u64) -> World {
    let mut world = World::new(with_init_timing(Plan { bundled, ..Plan::calm(seed) }), Vec::new());
    set_round_trips(&mut world, Distant::Everything, round_trip_ms);
    wait_for(&mut world, "the group is healthy", 30, is_healthy);
    // The faults begin at every point of the PING interval.
    world.run_until(world.now_us + 3 * SECOND + seed * 37 * MS);
    world
}

fn inject(world: &mut World, fault: &str) {
    world.inject_fault(&format!("at 0 for {fault}").parse().unwrap());
}

#[test]
fn a_lost_host_is_replaced_long_before_down_after() {
    for seed in seeds(0..8) {
        for (bundled, round_trip_ms, seconds) in [(true, 0, 2), (false, 0, 2), (true, 60, 3)] {
            let mut world = healthy_world(seed, bundled, round_trip_ms);
            if seed % 2 == 1 {
                inject(&mut world, "60000 isolate leader - 0");
            }
            let old = world.newest_master();
            inject(&mut world, "60000 isolate master - 0");
            wait_for(&mut world, "another master is committed", seconds, |world| {
                world.newest_master() != old
            });
            finish(world, &format!("a lost host at {round_trip_ms} ms"));
        }
    }
}

#[test]
fn a_stopped_master_gets_the_whole_down_after() {
    for (seed, round_trip_ms) in seeds(0..4).flat_map(|seed| [(seed, 0), (seed, 150)]) {
        let mut world = healthy_world(seed, true, round_trip_ms);
        inject(&mut world, "3500 pause master - 0");
        world.run_until(world.now_us + 10 * SECOND);
        forbid(&mut world, &["+sdown", "+odown"]);
        replace_master(&mut world, Kind::Pause, 10);
        finish(world, &format!("a stopped master at {round_trip_ms} ms"));
    }
}

#[test]
fn a_poor_network_or_one_lost_link_causes_no_failover() {
    let faults: [&[&str]; 7] = [
        &["60000 loss - - 2"],
        &["60000 loss - - 10"],
        &["60000 delay - - 150"],
        &["600 isolate master - 0"],
        &["60000 cut master leader 0"],
        &["60000 cut master s1 0", "60000 cut master s2 0", "60000 cut master s3 0"],
        &["3000 pause s1 - 0", "3000 pause s2 - 0", "3000 pause master - 0"],
    ];
    for (seed, faults) in seeds(0..3).flat_map(|seed| faults.map(|faults| (seed, faults))) {
        let mut world = healthy_world(seed, true, 0);
        faults.iter().for_each(|fault| inject(&mut world, fault));
        world.run_until(world.now_us + 40 * SECOND);
        forbid(&mut world, &["+odown", "+try-failover"]);
        finish(world, &faults.join(", "));
    }
}

#[test]
fn a_flapping_host_moves_the_master_once() {
    for seed in seeds(0..4) {
        let mut world = healthy_world(seed, true, 0);
        let flapping = world.newest_master().unwrap();
        for _ in 0..10 {
            inject(&mut world, &format!("2000 isolate n{} - 0", flapping + 1));
            world.run_until(world.now_us + 4 * SECOND);
        }
        assert_eq!(world.trace.iter().filter(|(_, line)| line.contains("+switch-master")).count(), 1);
        finish(world, "a flapping host");
    }
}

#[test]
fn invariants_hold_under_faults_with_early_detection() {
    sweep("host-loss", seeds(0..24));
}
