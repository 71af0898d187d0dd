//! Minimizes a failing schedule: fewer faults, shorter faults, then fewer hosts, as long as it fails for the
//! same reason.

use super::check::{Check, Class};
use super::schedule::{Fault, Plan, When};
use super::{Outcome, sweep::run_catching_panics};

/// Maximum runs per minimization.
const RUNS_MAX: usize = 300;

struct Shrink {
    plan: Plan,
    faults: Vec<Fault>,
    reason: (Check, Class),
    runs: usize,
}

fn reason(outcome: &Outcome) -> Option<(Check, Class)> {
    outcome.failure.as_ref().map(|failure| (failure.check, failure.class))
}

/// The smallest failing schedule found, or `None` if the input passes.
pub fn shrink(plan: &Plan, faults: &[Fault]) -> Option<(Plan, Vec<Fault>)> {
    let reason = reason(&run_catching_panics(plan, faults.to_vec()))?;
    let mut this = Shrink { plan: plan.clone(), faults: faults.to_vec(), reason, runs: 0 };
    this.end_sooner();
    this.drop_faults();
    this.shorten();
    this.end_sooner();
    this.smaller_world();
    this.drop_faults();
    Some((this.plan, this.faults))
}

impl Shrink {
    fn fails(&mut self, plan: &Plan, faults: &[Fault]) -> bool {
        self.runs += 1;
        self.runs <= RUNS_MAX && reason(&run_catching_panics(plan, faults.to_vec())) == Some(self.reason)
    }

    /// Drops the part of the run after the failure.
    fn end_sooner(&mut self) {
        let mut sooner = self.plan.chaos_ms / 2;
        while sooner >= 500 {
            let plan = Plan { chaos_ms: self.plan.chaos_ms - sooner, ..self.plan.clone() };
            if self.fails(&plan, &self.faults.clone()) {
                self.plan = plan;
            }
            sooner = (sooner / 2).min(self.plan.chaos_ms / 2);
        }
        let (chaos_ms, mut after) = (self.plan.chaos_ms, 0);
        let mut fewer = self.faults.clone();
        fewer.retain(|fault| fault.when != When::At || fault.at_ms < chaos_ms);
        // A failover takes over 100 ms, so later chained faults would never be injected.
        fewer.retain(|fault| {
            after += u64::from(!matches!(fault.when, When::At | When::Lasting));
            after <= chaos_ms / 100 + 1
        });
        if self.fails(&self.plan.clone(), &fewer) {
            self.faults = fewer;
        }
    }

    /// Tries to remove half of the faults at a time, then a quarter, down to single faults.
    fn drop_faults(&mut self) {
        let mut size = self.faults.len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < self.faults.len() {
                let mut fewer = self.faults.clone();
                fewer.drain(from..(from + size).min(fewer.len()));
                if self.fails(&self.plan.clone(), &fewer) {
                    self.faults = fewer;
                } else {
                    from += size;
                }
            }
            size = if size == 1 { 0 } else { size / 2 };
        }
    }

    fn shorten(&mut self) {
        for index in 0..self.faults.len() {
            let mut shorter = self.faults.clone();
            while shorter[index].for_ms > 100 {
                shorter[index].for_ms /= 2;
                if !self.fails(&self.plan.clone(), &shorter) {
                    break;
                }
                self.faults.clone_from(&shorter);
            }
        }
        if let Some(last) = self.faults.last().filter(|_| !self.plan.dense) {
            let plan = Plan { chaos_ms: last.at_ms + last.for_ms, ..self.plan.clone() };
            if plan.chaos_ms < self.plan.chaos_ms && self.fails(&plan, &self.faults.clone()) {
                self.plan = plan;
            }
        }
    }

    fn smaller_world(&mut self) {
        for smaller in [
            Plan { core: false, ..self.plan.clone() },
            Plan { spares: 0, ..self.plan.clone() },
            Plan { sentinels: 3, ..self.plan.clone() },
            Plan { nodes: 3.min(self.plan.nodes), ..self.plan.clone() },
            Plan { nodes: 2, ..self.plan.clone() },
        ] {
            let merged = Plan {
                core: self.plan.core && smaller.core,
                spares: self.plan.spares.min(smaller.spares),
                sentinels: self.plan.sentinels.min(smaller.sentinels),
                nodes: self.plan.nodes.min(smaller.nodes),
                ..self.plan.clone()
            };
            // The number of servers in a cluster world follows from its groups.
            let is_valid = self.plan.cluster.is_none() || merged.nodes == self.plan.nodes;
            if is_valid && merged != self.plan && self.fails(&merged, &self.faults.clone()) {
                self.plan = merged;
            }
        }
    }
}

/// With an injected bug, a long schedule shrinks to a few faults that still expose it.
#[test]
fn failing_schedule_is_minimized() {
    let bugs = vedette::sentinel::InjectedBugs { restarted_master_kept: true, ..Default::default() };
    let failing = (1..200).find_map(|seed| {
        let plan = Plan { bugs, ..Plan::from_seed(seed) };
        let faults = super::schedule::draw(&plan);
        (faults.len() > 4 && run_catching_panics(&plan, faults.clone()).failure.is_some())
            .then_some((plan, faults))
    });
    let (plan, faults) = failing.expect("the injected bug restarted_master_kept is caught within 200 seeds");
    let (smaller_plan, smaller) = shrink(&plan, &faults).expect("it fails");
    assert!(smaller.len() < faults.len() && smaller.len() <= 4, "{} of {}", smaller.len(), faults.len());
    assert!(run_catching_panics(&smaller_plan, smaller).failure.is_some(), "what is left still fails");
}
