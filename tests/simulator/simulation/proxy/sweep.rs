//! The seed sweep of proxy worlds.

use super::application::{Role, USUAL_ROLES};
use crate::simulation::run;
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::seeds::seeds;
use crate::simulation::sweep::sweep;
use vedette::proxy::Counter;

/// In a replay, `VEDETTE_CLIENT=N` traces the bytes of one client.
#[test]
fn clients_notice_faults_only_as_pauses() {
    let totals = sweep("proxy", seeds(1..13));
    let seeds = totals.seeds;
    let (failovers, moves) = (totals.durability.checked_failovers, totals.cluster.moves_committed);
    let counts = totals.proxy;
    println!("{seeds} seeds, {failovers} changes of master, {moves} slot moves, {counts:?}");
    assert!(failovers > 2 * seeds && moves > seeds, "too few changes of master or slot moves");
    let of_proxy = [
        Counter::SessionsResumed,
        Counter::RepliesRecovered,
        Counter::RequestsRepeated,
        Counter::Refusals,
        Counter::WatchAborts,
        Counter::WaitTimeouts,
        Counter::PlainLinks,
    ];
    let of_world = [
        "cut_requests",
        "cut_replies",
        "late_deliveries",
        "back_pressure",
        "delayed_writes",
        "rejoins",
        "spare_sessions",
        "cache_flushes",
        "home_changes",
        "waits_for_freed_records",
        "justified_closes",
        "announced_pauses",
        "late_replies",
    ];
    for name in [&of_proxy.map(Counter::name)[..], &of_world, &USUAL_ROLES.map(Role::counter)].concat() {
        assert!(counts.get(name) > 0, "no world has {name}");
    }
}

/// In the first, a transaction moves while it is being restored. In the second, a move and held writes await a commit together.
/// In the next three, a shard changes its master while it redirects a request. In the last, a master restarts before it
/// has replicated the end of a session.
#[test]
fn seeds_with_rare_coincidences_pass() {
    for plan in [139, 695, 79, 187, 999, 77].map(Plan::proxy) {
        assert_eq!(run(plan.clone(), draw(&plan)).failure, None, "seed {}", plan.seed);
    }
}

#[test]
fn same_seed_gives_same_digest() {
    for seed in [1, 2] {
        let plan = Plan { chaos_ms: 1_500, ..Plan::proxy(seed) };
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {seed} is not deterministic");
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..50).map(Plan::proxy) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
