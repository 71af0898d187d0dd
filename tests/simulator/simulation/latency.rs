//! Simulations with permanently long round trips or slow sentinel disks, and default settings. Besides the
//! usual invariants, the fleet must stay stable while nothing fails, and each failover must finish at the
//! first attempt.

use super::schedule::{self, Fault, Kind, Plan, When, Who};
use super::seeds::seeds;
use super::sweep::sweep;
use super::world::{MS, World, setting_of};
use super::{Outcome, SECOND, convergence_blocker, outcome, play, report};

/// Which paths are long.
#[derive(Clone, Copy, Debug)]
pub(super) enum Distant {
    /// From the replicas to everything else.
    Replicas,
    /// Between the data servers and the sentinels.
    Servers,
    /// Between the sentinels.
    Sentinels,
    Everything,
}

const LAYOUTS: [Distant; 4] = [Distant::Replicas, Distant::Servers, Distant::Sentinels, Distant::Everything];
/// A commit syncs twice.
const SYNCS_PER_COMMIT: u64 = 2;

fn with_defaults(seed: u64, bundled: bool) -> Plan {
    Plan { bundled, down_after_ms: 5000, lease_ms: 500, ..Plan::calm(seed) }
}

pub(super) fn set_round_trips(world: &mut World, distant: Distant, round_trip_ms: u64) {
    for host in &mut world.nodes {
        host.node.round_trip_us = round_trip_ms * MS;
    }
    let (first_server, hosts) = (world.node_host(0), world.client_host());
    for a in 0..hosts {
        for b in a + 1..hosts {
            let is_long = match distant {
                Distant::Replicas => b > first_server,
                Distant::Servers => a < first_server && b >= first_server,
                Distant::Sentinels => b < first_server,
                Distant::Everything => true,
            };
            if is_long {
                world.network.set_round_trip(a, b, round_trip_ms * MS);
            }
        }
    }
}

fn slow_down(world: &mut World, sentinels: impl Iterator<Item = usize>, sync_ms: u64) {
    for index in sentinels {
        world.sentinels[index].disk.commit_us = SYNCS_PER_COMMIT * sync_ms * MS;
    }
}

fn inject(world: &mut World, kind: Kind, who: Who) {
    let fault = Fault { when: When::At, at_ms: 0, for_ms: 1_000_000, kind, who, with: Who::Nobody, size: 0 };
    world.inject_fault(&fault);
}

fn step(world: &mut World) {
    world.run_until(world.now_us + 20 * MS);
}

pub(super) fn wait_for(world: &mut World, what: &str, seconds: u64, condition: impl Fn(&World) -> bool) {
    let deadline = world.now_us + seconds * SECOND;
    while !world.checkers.failed() && !condition(world) {
        if world.now_us > deadline {
            world.checkers.fail(violation!(I11, "not within {seconds} s: {what}"));
        }
        step(world);
    }
}

pub(super) fn is_healthy(world: &World) -> bool {
    let in_sync = |core: &vedette::sentinel::Sentinel| {
        let group = core.ledger().group(super::world::GROUP);
        group.is_some_and(|group| {
            group.sets.len() == 1 && group.sync_set().members.len() == world.plan.nodes - 1
        })
    };
    convergence_blocker(world).is_none()
        && world.sentinels.iter().filter_map(|host| host.core.as_ref()).all(in_sync)
}

fn terms(world: &World) -> Vec<u64> {
    world.sentinels.iter().filter_map(|host| Some(host.core.as_ref()?.term())).collect()
}

/// Checks that all sentinels keep answering, the master stays writable, and no election occurs.
fn check_stable(world: &mut World, seconds: u64) {
    let (terms_before, until) = (terms(world), world.now_us + seconds * SECOND);
    while !world.checkers.failed() && world.now_us < until {
        step(world);
        if let Some(reason) = convergence_blocker(world) {
            world.checkers.fail(violation!(I10, "nothing failed, but {reason}"));
        }
    }
    if terms(world) != terms_before {
        world.checkers.fail(violation!(I10, "nothing failed, but there was an election"));
    }
}

pub(super) fn forbid(world: &mut World, events: &[&str]) {
    let found = world.trace.iter().find(|(_, line)| events.iter().any(|event| line.contains(event)));
    if let Some((_, line)) = found {
        world.checkers.fail(violation!(Unexpected, "the event {line}"));
    }
}

fn start_up(world: &mut World, seconds: u64) {
    wait_for(world, "the group is healthy", seconds, is_healthy);
    world.run_until(world.now_us + 10 * SECOND);
    check_stable(world, 10);
    forbid(world, &["+sdown", "+odown", "+lease-lost", "+try-failover"]);
}

/// Injects a fault, and waits until all running sentinels report a new writable master.
pub(super) fn replace_master(world: &mut World, kind: Kind, seconds: u64) {
    let old = world.newest_master();
    inject(world, kind, if kind == Kind::Switchover { Who::Nobody } else { Who::Master });
    wait_for(world, "another master serves", seconds, |world| {
        let Some(new) = world.newest_master().filter(|new| Some(*new) != old) else { return false };
        let server = &world.nodes[new].node;
        let mut running = (0..world.sentinels.len()).filter(|at| world.sentinels[*at].core.is_some());
        server.has_lease(world.node_clock(new))
            && running.all(|at| world.answer(at).is_some_and(|(address, _)| address == server.address))
    });
    forbid(world, &["-failover-abort"]);
}

pub(super) fn finish(world: World, case: &str) {
    let plan = world.plan.clone();
    let outcome = outcome(world);
    assert!(outcome.failure.is_none(), "{case}, bundled: {}\n{}", plan.bundled, report(&plan, &outcome));
}

#[test]
fn failovers_finish_at_round_trips_up_to_400_ms() {
    for seed in seeds(0..3) {
        let round_trip_ms = [400, 120, 250, 60][seed as usize % 4];
        for (distant, bundled) in LAYOUTS.into_iter().flat_map(|layout| [(layout, true), (layout, false)]) {
            let mut world = World::new(with_defaults(seed, bundled), Vec::new());
            set_round_trips(&mut world, distant, round_trip_ms);
            start_up(&mut world, 30);
            replace_master(&mut world, Kind::Switchover, 10);
            wait_for(&mut world, "the group is healthy again", 30, is_healthy);
            forbid(&mut world, &["+sdown", "+lease-lost"]);
            if seed % 3 == 1 {
                inject(&mut world, Kind::Kill, Who::Leader);
            }
            replace_master(&mut world, if seed % 3 == 2 { Kind::Pause } else { Kind::Kill }, 20);
            finish(world, &format!("{distant:?} at {round_trip_ms} ms"));
        }
    }
}

#[test]
fn elections_settle_and_failovers_finish_at_up_to_1_s_per_sync() {
    for seed in seeds(0..2) {
        let sync_ms = [1000, 350, 150][seed as usize % 3];
        for slow in 1..=3 {
            let mut world = World::new(with_defaults(seed, seed % 4 < 3), Vec::new());
            slow_down(&mut world, 0..slow, sync_ms);
            start_up(&mut world, 60);
            inject(&mut world, Kind::Kill, Who::Leader);
            replace_master(&mut world, Kind::Kill, 45);
            finish(world, &format!("{slow} disks at {sync_ms} ms"));
        }
    }
}

#[test]
fn a_leader_whose_disk_turns_slow_or_hangs_is_replaced() {
    for (sync_ms, others_ms) in [(1000, 0), (500_000, 0), (500_000, 400)] {
        let mut world = World::new(with_defaults(1, true), Vec::new());
        wait_for(&mut world, "the group is healthy", 10, is_healthy);
        let leader = world.resolve_target(Who::Leader).unwrap();
        slow_down(&mut world, 0..3, others_ms);
        slow_down(&mut world, std::iter::once(leader), sync_ms);
        let old = world.newest_master();
        inject(&mut world, Kind::Kill, Who::Master);
        wait_for(&mut world, "another leader replaces the master", 20, |world| {
            world.newest_master() != old && world.resolve_target(Who::Leader).is_some_and(|now| now != leader)
        });
        finish(world, &format!("the leader's disk at {sync_ms} ms, the others' at {others_ms} ms"));
    }
}

#[test]
fn leases_return_to_their_configured_length_when_the_latency_ends() {
    let longest =
        |world: &World| world.sentinels[0].core.as_ref().and_then(|core| core.ledger().fleet.lease_ms);
    let mut world = World::new(with_defaults(1, true), Vec::new());
    wait_for(&mut world, "the group is healthy", 10, is_healthy);
    set_round_trips(&mut world, Distant::Everything, 400);
    wait_for(&mut world, "leases are longer", 15, |world| longest(world) >= Some(2000) && is_healthy(world));
    set_round_trips(&mut world, Distant::Everything, 0);
    wait_for(&mut world, "leases are short again", 20, |world| longest(world) == Some(500));
    finish(world, "latency that comes and goes");
}

pub fn run_with_faults(seed: u64) -> Outcome {
    let plan = Plan { down_after_ms: 5000, lease_ms: 500, chaos_ms: 40_000, ..Plan::from_seed(seed) };
    let (distant, round_trip_ms) = (LAYOUTS[seed as usize % 4], [400, 150, 0][seed as usize % 3]);
    let mut faults = schedule::draw(&plan);
    // Below two round trips, every distant server counts as down. The manual asks for five.
    faults.retain(|fault| down_after_set_by(fault).is_none_or(|ms| ms >= 2 * round_trip_ms));
    let mut world = World::new(plan.clone(), faults);
    set_round_trips(&mut world, distant, round_trip_ms);
    let slow = world.rng.usize(0..=plan.sentinels);
    slow_down(&mut world, 0..slow, if round_trip_ms == 0 { 400 } else { 50 });
    world.trace.push((0, format!("{distant:?} at {round_trip_ms} ms, {slow} slow disks")));
    play(&mut world);
    outcome(world)
}

fn down_after_set_by(fault: &Fault) -> Option<u64> {
    let (option, value) = (fault.kind == Kind::Set).then(|| setting_of(fault))?;
    value.parse().ok().filter(|_| option == "down-after-milliseconds")
}

#[test]
fn invariants_hold_under_faults_with_latency_and_slow_disks() {
    sweep("latency", seeds(0..12));
}
