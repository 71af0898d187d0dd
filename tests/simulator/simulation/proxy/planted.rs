//! Plants bugs in the production proxy and server, to prove that proxy worlds detect them.

use super::ProxyPlan;
use super::every_byte::{Recovery, cut_each_byte};
use super::link::Direction;
use super::run::Run;
use crate::simulation::schedule::{Fault, Plan};
use crate::simulation::world::World;
use crate::simulation::{report, run};
use vedette::base::model::Durability;
use vedette::proxy::InjectedBugs;
use vedette::server::CompletionBugs;

/// Timing decides whether a request meets the bug, so several seeds are tried.
const SEEDS: u64 = 30;
const CRASH: &[&str] = &["at 300 for 700 kill master - 0"];
/// All keys of the first shard move to the second, and back.
const MOVES: &[&str] = &["at 100 for 0 move-slots n4 - 6", "at 700 for 0 move-slots n1 - 12"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    RecordNotReplicated,
    RecordDroppedEarly,
    /// A request in doubt goes to the slot's new owner, which lacks its record.
    RecordLeftBehind,
    AcksUnanswered,
    RepeatsWithoutResume,
    ForgetsWatch,
}

impl ProxyPlan {
    pub fn server_bugs(&self) -> CompletionBugs {
        CompletionBugs {
            record_not_replicated: self.bug == Some(Bug::RecordNotReplicated),
            record_dropped_early: self.bug == Some(Bug::RecordDroppedEarly),
        }
    }

    pub(super) fn proxy_bugs(&self) -> InjectedBugs {
        InjectedBugs {
            resolves_at_new_owner: self.bug == Some(Bug::RecordLeftBehind),
            acks_unanswered: self.bug == Some(Bug::AcksUnanswered),
            repeats_without_resume: self.bug == Some(Bug::RepeatsWithoutResume),
            forgets_watch: self.bug == Some(Bug::ForgetsWatch),
        }
    }
}

/// Some seed must violate one of the `invariants` with the bug, and pass without it.
fn assert_caught(bug: Bug, shards: usize, schedule: &[&str], invariants: &[&str]) {
    let faults: Vec<Fault> = schedule.iter().map(|line| line.parse().unwrap()).collect();
    let plan = |seed, bug| {
        let proxy = ProxyPlan { cut_period_ms: 10, bug, ..ProxyPlan::default() };
        Plan { chaos_ms: 1_500, ..Plan::with_proxy(seed, Durability::Sync, shards, proxy) }
    };
    let caught = (1..=SEEDS).find_map(|seed| {
        let failure = run(plan(seed, Some(bug)), faults.clone()).failure?;
        println!("{bug:?}, seed {seed}: {failure}");
        invariants.iter().any(|invariant| failure.starts_with(invariant)).then(|| plan(seed, None))
    });
    let plan = caught.unwrap_or_else(|| panic!("no seed violates {invariants:?}"));
    let outcome = run(plan.clone(), faults);
    assert!(outcome.failure.is_none(), "without the bug: {}", report(&plan, &outcome));
}

#[test]
fn record_not_replicated() {
    assert_caught(Bug::RecordNotReplicated, 0, CRASH, &["I44", "I45"]);
}

#[test]
fn record_dropped_early() {
    assert_caught(Bug::RecordDroppedEarly, 0, CRASH, &["I44", "I45"]);
}

#[test]
fn record_left_behind_by_a_slot_move() {
    assert_caught(Bug::RecordLeftBehind, 2, MOVES, &["I44", "I46"]);
}

/// `every_byte` shows that the conversation passes without a bug.
#[test]
fn cuts_of_one_conversation_reveal_bugs_of_the_proxy() {
    for (bug, invariant) in
        [(Bug::AcksUnanswered, "I45"), (Bug::RepeatsWithoutResume, "I44"), (Bug::ForgetsWatch, "I44")]
    {
        let plan =
            Plan::with_proxy(1, Durability::Sync, 0, ProxyPlan { bug: Some(bug), ..ProxyPlan::default() });
        let mut world = World::new(plan, Vec::new());
        let result = cut_each_byte(&mut Run::start(&mut world), Direction::ToProxy, Recovery::SameMaster);
        assert!(result.as_ref().is_err_and(|failure| failure.starts_with(invariant)), "{bug:?}: {result:?}");
    }
}
