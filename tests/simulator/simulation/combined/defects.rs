//! Shows that the checks of P16 and P17 notice wrong output. These defects falsify what the sentinels report.

use super::CombinedPlan;
use crate::simulation::schedule::{Plan, read};
use crate::simulation::world::node_address;
use crate::simulation::{report, run};
use vedette::base::model::problems::{Problem, Severity};
use vedette::base::model::remedy::Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    NoProblems,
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
    pub fn apply(self, problems: &mut Vec<Problem>) {
        match self {
            Defect::NoProblems => problems.clear(),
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

fn assert_are_caught(faults: &str, defects: &[(Defect, &str)]) {
    assert_are_caught_in(PLAN, faults, defects);
}

pub(super) fn assert_are_caught_in(plan: &str, faults: &str, defects: &[(Defect, &str)]) {
    let (plan, faults) = read(&format!("{plan}\n{faults}")).expect("the schedule is valid");
    let outcome = run(plan.clone(), faults.clone());
    assert!(outcome.failure.is_none(), "it fails without a defect\n{}", report(&plan, &outcome));
    for &(defect, invariant) in defects {
        let combined =
            plan.combined.clone().map(|combined| CombinedPlan { defect: Some(defect), ..combined });
        let outcome = run(Plan { combined, ..plan.clone() }, faults.clone());
        let is_caught = outcome.failure.as_ref().is_some_and(|failure| failure.starts_with(invariant));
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
