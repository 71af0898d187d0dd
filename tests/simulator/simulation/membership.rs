//! Simulates sentinels that run as pods: they lose their directories, scale up and move, while the usual
//! faults continue.

use super::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use super::seeds::seeds;
use super::tally::Tally;
use super::world::{Event, MS, World};
use super::{QUIET_US, SECOND};
use vedette::base::stdx::Rng;

fn fault(at_ms: u64, for_ms: u64, kind: Kind, who: Who, size: i64) -> Fault {
    Fault { when: When::At, at_ms, for_ms, kind, who, with: Who::Nobody, size }
}

fn draw(plan: &Plan) -> Vec<Fault> {
    let mut rng = Rng::with_seed(plan.seed);
    let mut faults = if rng.u32(0..4) == 0 { Vec::new() } else { draw_timed(plan, &mut rng, 500, 3_000) };
    faults.retain(|fault| !matches!(fault.kind, Kind::DiskLies | Kind::Add | Kind::Replace | Kind::Remove));
    let mut at_ms = 0;
    while at_ms < plan.chaos_ms {
        let any_sentinel = Who::Sentinel(rng.usize(0..plan.sentinels + plan.spares));
        let down_ms = rng.u64(1..1_500);
        faults.push(match rng.u32(0..20) {
            0 => fault(at_ms, down_ms, Kind::Relocate, Who::Nobody, 0),
            1..=2 => fault(at_ms, down_ms, Kind::Join, Who::Nobody, rng.i64(0..2)),
            3..=8 => fault(at_ms, down_ms, Kind::Wipe, Who::Leader, rng.i64(0..2)),
            _ => fault(at_ms, down_ms, Kind::Wipe, any_sentinel, rng.i64(0..2)),
        });
        at_ms += rng.u64(50..1_200);
    }
    faults.retain(|fault| fault.at_ms < plan.chaos_ms);
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

pub fn draw_world(seed: u64) -> (Plan, Vec<Fault>) {
    let plan = Plan { spares: 2, core: false, chaos_ms: 15_000, ..Plan::from_seed(seed) };
    let faults = draw(&plan);
    (plan, faults)
}

#[test]
fn guarantees_hold_while_sentinels_lose_directories_join_and_move() {
    let seeds = seeds(1..13);
    // In the first seed a non-voter loses its directory and moves while an operator gives it a vote. In the second,
    // all sentinels move, and one that joined later becomes the leader of another that did.
    let known_hard = [28, 2867756724];
    let (mut rejoined, mut tally) = (0, Tally::new("membership"));
    for seed in seeds.clone().chain(known_hard) {
        let outcome = tally.kind.run(seed);
        rejoined += outcome.trace.iter().filter(|(_, line)| line.contains("+sentinel-voter")).count() as u64;
        tally.record(seed, &outcome.violations);
    }
    tally.assert_passes();
    assert!(rejoined > seeds.end - seeds.start, "only {rejoined} sentinels got their vote back");
}

/// Runs the faults without the final healing.
fn run_faults(plan: Plan, faults: Vec<Fault>, seconds: u64) -> World {
    let mut world = World::new(plan, faults);
    for index in 0..world.faults.len() {
        world.schedule(QUIET_US + world.faults[index].at_ms * MS, Event::InjectFault { index });
    }
    run_on(&mut world, seconds);
    world
}

fn run_on(world: &mut World, seconds: u64) {
    world.run_until(world.now_us.max(QUIET_US) + seconds * SECOND);
    assert_eq!(world.checkers.failure(), None);
}

fn members(world: &World) -> Vec<(u64, bool)> {
    let leader = world.resolve_target(Who::Leader).expect("a leader");
    let members = &world.sentinels[leader].core.as_ref().unwrap().ledger().membership.members;
    members.iter().map(|(id, member)| (*id, member.learner)).collect()
}

#[test]
fn two_wiped_sentinels_never_bootstrap_a_new_fleet() {
    let faults = vec![
        fault(0, 10, Kind::Wipe, Who::Sentinel(1), 2),
        fault(0, 10, Kind::Wipe, Who::Sentinel(2), 2),
        fault(5_000, 60_000, Kind::Kill, Who::Sentinel(0), 0),
    ];
    let world = run_faults(Plan::calm(1), faults, 12);
    for host in &world.sentinels[1..] {
        assert_eq!(host.core.as_ref().unwrap().term(), 0, "it took part in an election");
    }
}

#[test]
fn a_sentinel_that_joins_an_old_leader_is_admitted_once() {
    let faults = vec![fault(33_000, 0, Kind::Join, Who::Nobody, 0)];
    let world = run_faults(Plan { spares: 1, ..Plan::calm(1) }, faults, 38);
    assert_eq!(members(&world).last(), Some(&(4, true)));
    assert_eq!(world.trace.iter().find(|(_, line)| line.contains(" -sentinel ")), None);
}

#[test]
fn an_unreachable_non_voter_expires_and_returns_with_its_directory() {
    let faults =
        vec![fault(0, 0, Kind::Join, Who::Nobody, 0), fault(3_000, 35_000, Kind::Kill, Who::Sentinel(3), 0)];
    let mut world = run_faults(Plan { spares: 1, ..Plan::calm(1) }, faults, 10);
    let all = [(1, false), (2, false), (3, false), (4, true)];
    assert_eq!(members(&world), all);
    run_on(&mut world, 26);
    assert_eq!(members(&world), all[..3]);
    run_on(&mut world, 6);
    assert_eq!(members(&world), all);
    assert!(world.answer(3).is_some());
}

/// The returning sentinel's log contains none of the other sentinels' current directory UUIDs.
#[test]
fn a_sentinel_that_missed_a_rolling_restart_catches_up() {
    let mut faults = vec![fault(0, 16_000, Kind::Kill, Who::Sentinel(4), 0)];
    faults.extend((0..4).map(|at| fault(1_000 + at as u64 * 3_500, 10, Kind::Wipe, Who::Sentinel(at), 0)));
    let world = run_faults(Plan { sentinels: 5, ..Plan::calm(1) }, faults, 20);
    assert!((0..4).all(|at| world.joining.directory(at) == 1), "a restart was skipped");
    assert_eq!(world.voters(), Ok(vec![0, 1, 2, 3, 4]));
}
