//! Injects known bugs one at a time to show that the checkers detect them. Each bug has a seed limit within
//! which it must be caught.

use super::check::Violation;
use super::schedule::{Plan, draw, read};
use super::sweep::{for_each_seed, number, run_catching_panics};
use super::{kinds, report, run};
use std::ops::ControlFlow;
use std::path::Path;

struct Planted {
    name: &'static str,
    plant: fn(&mut Plan),
    seeds_max: u64,
    /// Builds the plans that expose the bug.
    shape: fn(u64) -> Plan,
}

macro_rules! planted {
    ($($place:ident . $name:ident within $seeds:literal $($shape:ident)?,)*) => {
        &[$(Planted {
            name: stringify!($name),
            plant: |plan| plan.$place.$name = true,
            seeds_max: $seeds,
            shape: planted!(@ $($shape)?),
        },)*]
    };
    (@ $shape:ident) => { Plan::$shape };
    (@) => { Plan::from_seed };
}

const BUGS: &[Planted] = planted![
    bugs.old_master_competes within 200,
    bugs.lease_not_awaited within 150,
    bugs.stale_answers within 150,
    bugs.restarted_master_kept within 200,
    bugs.one_vote_is_enough within 100,
    bugs.strays_left_alone within 60,
    bugs.event_number_reused within 80,
    bugs.dated_by_own_clock within 20,
    bugs.handover_not_fenced within 60,
    node_bugs.fence_is_talk within 400,
    node_bugs.boots_as_master within 100,
    node_bugs.lease_from_receipt within 80,
    node_bugs.acknowledges_when_fenced within 150,
    node_bugs.second_offset_ignored within 80,
    node_bugs.acknowledges_too_much within 150,
    node_bugs.replicas_vouch_for_ever within 200,
    node_bugs.gaps_unnoticed within 200,
    node_bugs.history_kept within 200,
    node_bugs.lease_ignored within 200,
    node_bugs.wait_counts_links within 200,
    node_bugs.resync_is_short within 200,
    shell_bugs.forgets_votes within 20,
    shell_bugs.forgets_entries within 20,
    bugs.offsets_before_freeze within 40 dense,
    bugs.least_is_chosen within 20 dense,
    bugs.rule_ignored within 100 dense,
    bugs.unsynced_is_eligible within 30 dense,
    bugs.any_history_counts within 30 dense,
    bugs.old_leases_forgotten within 40 dense,
    node_bugs.unchecked_replies within 20 dense,
    node_bugs.takes_any_resync within 20 dense,
    shell_bugs.keeps_replaced_entries within 30 dense,
    node_bugs.skips_failed_commands within 30 operations,
];

/// Bugs too rare for a few hundred seeds to catch. Half have a schedule in `planted` that triggers them.
/// Seeds are searched only for the one named in `VEDETTE_BUG=name`.
const SOUGHT: &[Planted] = planted![
    // A server with a role ignores a fence of the same epoch, so such a failover makes no progress.
    bugs.epoch_reused within 5000,
    bugs.restarted_members_count within 5000,
    bugs.any_stamp_counts within 5000 dense,
    bugs.lease_never_shortened within 5000,
    bugs.behind_is_fresh within 5000,
    bugs.acts_unconfirmed within 5000,
    bugs.sets_settle_at_once within 5000,
    bugs.witnesses_ignored within 5000,
    bugs.told_before_agreed within 5000,
    bugs.handover_not_awaited within 5000,
    bugs.states_not_compared within 5000 dense,
    node_bugs.counts_strangers within 5000 dense,
    node_bugs.counts_old_epochs within 5000,
    // A restarted server waits for its role and takes a new replication ID, so this rarely has an effect.
    node_bugs.epoch_in_memory within 5000 dense,
    node_bugs.obeys_the_past within 5000,
    shell_bugs.sends_before_sync within 5000,
];

/// A plan that can expose the bug: bundled servers in safe mode, where the guarantees apply.
fn shape(seed: u64, bug: &Planted) -> Plan {
    let chosen = kinds::from_environment().and_then(|kind| kind.schedule(seed));
    let drawn = chosen.map_or_else(|| (bug.shape)(seed), |(plan, _)| plan);
    let mut plan = Plan { bundled: true, safe: true, spares: 0, core: false, ..drawn };
    (bug.plant)(&mut plan);
    plan
}

/// The lowest seed that fails with the bug.
fn first_failure(bug: &Planted, seeds: u64) -> Option<(u64, Violation)> {
    let mut failures = Vec::new();
    let run_seed = |seed| {
        let plan = shape(seed, bug);
        run_catching_panics(&plan, draw(&plan)).failure
    };
    for_each_seed(1..1 + seeds, run_seed, |seed, failure| {
        failures.extend(failure.map(|failure| (seed, failure)));
        if failures.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    failures.into_iter().min_by_key(|(seed, _)| *seed)
}

#[test]
fn every_planted_bug_is_caught() {
    let only = std::env::var("VEDETTE_BUG").ok();
    let mut missed = Vec::new();
    let chosen: Vec<&Planted> = match &only {
        Some(name) => vec![named(name)],
        None => BUGS.iter().collect(),
    };
    for bug in chosen {
        let most = bug.seeds_max.min(number("VEDETTE_SEEDS").unwrap_or(u64::MAX));
        match first_failure(bug, most) {
            Some((seed, text)) => {
                let plan = shape(seed, bug);
                // A seed that also fails without the bug proves nothing about the checkers.
                let without_bug = Plan {
                    bugs: Default::default(),
                    node_bugs: Default::default(),
                    shell_bugs: Default::default(),
                    ..plan.clone()
                };
                let same = run(without_bug.clone(), draw(&without_bug));
                assert!(same.failure.is_none(), "without {}:\n{}", bug.name, report(&without_bug, &same));
                println!("{}: caught at seed {}: {text}", bug.name, plan.seed);
            }
            None => {
                println!("{}: not caught in {} seeds", bug.name, most);
                missed.push(bug.name);
            }
        }
    }
    assert!(missed.is_empty(), "not caught: {}", missed.join(", "));
    assert!(BUGS.len() >= 25);
}

fn named(name: &str) -> &'static Planted {
    let mut known = BUGS.iter().chain(SOUGHT);
    known.find(|bug| bug.name == name).unwrap_or_else(|| {
        let names: Vec<&str> = BUGS.iter().chain(SOUGHT).map(|bug| bug.name).collect();
        panic!("no planted bug is called '{name}'; there are: {}", names.join(", "))
    })
}

/// Each schedule in `planted` triggers a rare bug, and must fail with the bug and pass without it. The timing
/// depends on the current timers, so a few seeds are tried.
#[test]
fn rare_bugs_are_caught_by_their_schedules() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/simulator/simulation/planted");
    let files = std::fs::read_dir(&folder).expect("tests/simulator/simulation/planted exists");
    let mut paths: Vec<_> = files.map(|entry| entry.expect("it can be read").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no schedules in {}", folder.display());
    for path in paths {
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        let bug = named(name);
        let text = std::fs::read_to_string(&path).expect("it can be read");
        let (plan, faults) = read(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let caught = (plan.seed..plan.seed + 30).find_map(|seed| {
            let plan = Plan { seed, ..plan.clone() };
            let without_bug = run(plan.clone(), faults.clone());
            assert!(
                without_bug.failure.is_none(),
                "{name}, without the bug:\n{}",
                report(&plan, &without_bug)
            );
            let mut plan = plan;
            (bug.plant)(&mut plan);
            run(plan, faults.clone()).failure.map(|failure| format!("seed {seed}: {failure}"))
        });
        println!("{name}: {}", caught.as_deref().unwrap_or("not caught"));
        assert!(caught.is_some(), "{name} is not caught any more");
    }
}

/// `VEDETTE_BUG=<name>` injects that bug into a replay. A seed gets a plan that can expose it; a schedule
/// keeps its own plan.
pub fn from_environment(plan: &mut Plan, scheduled: bool) {
    let Ok(name) = std::env::var("VEDETTE_BUG") else { return };
    if let Some((durability, bugs)) = plan.durability.as_mut().zip(super::durability::planted::named(&name)) {
        durability.bugs = bugs;
        return;
    }
    let bug = named(&name);
    if scheduled {
        (bug.plant)(plan);
    } else {
        *plan = shape(plan.seed, bug);
    }
}
