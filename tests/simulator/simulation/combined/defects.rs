//! Shows that the checks of P16 and P17 notice wrong output. These defects falsify what the sentinels report.

use super::CombinedPlan;
use crate::simulation::check::{Check, Class};
use crate::simulation::schedule::{Fault, Plan, read};
use crate::simulation::world::node_address;
use crate::simulation::{Outcome, report, run};
use vedette::base::model::problems::{Problem, Severity};
use vedette::base::model::remedy::Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    NoProblems,
    /// The problems appear once their deadline has passed.
    LateProblems,
    /// The master then also loses its keys.
    LossAfterLateProblems,
    NothingCritical,
    EndlessProblem,
    NoTriggers,
    NoResolves,
    /// The checker does not learn of the lasting faults, so their alerts have no cause.
    PagesWithoutFault,
    NoCommands,
    MisspelledCommands,
    NoServersNamed,
    /// The only remedy for a problem of the third server is to promote it.
    HarmfulCommand,
    /// For I50: the sentinels record no fsyncs, so they wait for every disk.
    FsyncsNotRecorded,
    /// For I66 to I68: the server ignores this command of its agent.
    AgentNeverPauses,
    AgentNeverUnpauses,
}

impl Defect {
    pub fn apply(self, problems: &mut Vec<Problem>, is_deadline_missed: bool) {
        match self {
            Defect::NoProblems => problems.clear(),
            Defect::LateProblems | Defect::LossAfterLateProblems if !is_deadline_missed => problems.clear(),
            Defect::EndlessProblem => problems.push(Problem::default()),
            _ => {}
        }
        for problem in problems {
            match self {
                Defect::NothingCritical => problem.severity = Severity::Warning,
                Defect::NoCommands => problem.steps.iter_mut().for_each(|step| step.commands.clear()),
                Defect::MisspelledCommands => {
                    let commands = problem.steps.iter_mut().flat_map(|step| &mut step.commands);
                    commands.for_each(|arguments| arguments.push("--now".to_owned()))
                }
                Defect::NoServersNamed => {
                    problem.servers.clear();
                    problem.steps.iter_mut().for_each(|step| step.servers.clear());
                }
                Defect::HarmfulCommand => {
                    let third = node_address(2);
                    let mut promote = Step::default();
                    let line = format!("failover mymaster --force --to {third}");
                    promote.commands = vec![line.split(' ').map(str::to_owned).collect()];
                    problem.steps = Vec::from_iter(problem.servers.contains(&third).then_some(promote));
                    problem.servers.clear();
                }
                _ => {}
            }
        }
    }
}

const PLAN: &str = "plan seed=1 nodes=3 down-after=500 lease=500 chaos=0 group-size=3 shards=0 keys=6 real-servers=true \
                    file-mode=sync operator=commands";

fn run_with(defect: Defect, plan: &Plan, faults: &[Fault]) -> Outcome {
    let combined = plan.combined.clone().map(|combined| CombinedPlan { defect: Some(defect), ..combined });
    run(Plan { combined, ..plan.clone() }, faults.to_vec())
}

fn assert_are_caught(faults: &str, defects: &[(Defect, &str)]) {
    assert_are_caught_in(PLAN, faults, defects);
}

pub(super) fn assert_are_caught_in(plan: &str, faults: &str, defects: &[(Defect, &str)]) {
    let (plan, faults) = read(&format!("{plan}\n{faults}")).expect("the schedule is valid");
    let outcome = run(plan.clone(), faults.clone());
    assert!(outcome.failure.is_none(), "it fails without a defect\n{}", report(&plan, &outcome));
    for &(defect, invariant) in defects {
        let outcome = run_with(defect, &plan, &faults);
        let is_caught = outcome.violations.iter().any(|violation| violation.starts_with(invariant));
        assert!(is_caught, "{defect:?} does not violate {invariant}\n{}", report(&plan, &outcome));
    }
}

#[test]
fn wrong_reports_of_an_outage_are_caught() {
    let defects = [
        (Defect::NoProblems, "I38"),
        (Defect::NothingCritical, "I38"),
        (Defect::NoTriggers, "I39"),
        (Defect::EndlessProblem, "I40"),
        (Defect::NoResolves, "I40"),
        (Defect::PagesWithoutFault, "I41"),
    ];
    assert_are_caught("lasting 100 for 0 maxmemory master - 0", &defects);
}

#[test]
fn missing_commands_are_caught() {
    let faults = "lasting 100 for 0 destroy n1 - 0\nlasting 100 for 0 destroy n2 - 0";
    assert_are_caught(faults, &[(Defect::NoCommands, "I42"), (Defect::MisspelledCommands, "I42")]);
}

#[test]
fn vague_and_harmful_remedies_are_caught() {
    assert_are_caught(
        "lasting 100 for 0 cut-sentinels n3 - 0",
        &[(Defect::NoProblems, "I38"), (Defect::NoServersNamed, "I42")],
    );
    assert_are_caught("lasting 100 for 0 cut-replication n3 - 0", &[(Defect::HarmfulCommand, "I43")]);
}

/// Asserts the checks that fail, in order, while a replica is cut off from the sentinels.
fn assert_violations(defect: Defect, expected: &[(Check, Class)]) {
    let (plan, faults) =
        read(&format!("{PLAN}\nlasting 100 for 0 cut-sentinels n3 - 0")).expect("it is valid");
    let outcome = run_with(defect, &plan, &faults);
    let found = Vec::from_iter(outcome.violations.iter().map(|violation| (violation.check, violation.class)));
    assert_eq!(found, expected, "{}", report(&plan, &outcome));
    assert_eq!(outcome.failure.map(|failure| (failure.check, failure.class)).as_ref(), expected.last());
}

#[test]
fn a_loss_after_a_late_report_is_reported() {
    let late = (Check::I38, Class::Promptness);
    assert_violations(Defect::LateProblems, &[late]);
    assert_violations(Defect::LossAfterLateProblems, &[late, (Check::I32, Class::Safety)]);
}

#[test]
fn an_alert_that_never_comes_is_a_progress_failure() {
    assert_violations(Defect::NoTriggers, &[(Check::I39, Class::Promptness), (Check::I39, Class::Progress)]);
}
