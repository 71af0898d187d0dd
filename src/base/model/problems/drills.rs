//! The rule for drill schedules.

use super::{Problem, ProblemKind};
use crate::base::model::drill::{DrillSchedule, DrillsStatus, Verdict};
use crate::base::model::remedy::{Action, Step};

/// A notice, because the group may be sound. What a failed drill has damaged is a problem of its own.
pub(super) fn of_schedule(schedule: &DrillSchedule, drills: &DrillsStatus) -> Option<Problem> {
    let DrillSchedule { name, group, scenario, skipped, .. } = schedule;
    let outcome = if skipped.is_empty() {
        let last = drills.results.iter().rev().find(|result| result.name == *name)?;
        (last.verdict != Verdict::Passed).then(|| format!("did not pass: {}", last.summary))?
    } else {
        format!("was skipped: {skipped}")
    };
    let evidence = format!("The scheduled drill {name} on {group} {}.", outcome.trim_end_matches('.'));
    let step = Step::new(Action::Inspect, "Remove the cause before it is due again. To try it now, run");
    let problem = Problem::new(ProblemKind::ScheduledDrill, name, evidence);
    Some(problem.with_step(step.command(&["drill", scenario.name(), "--live", "--group", group])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::drill::{DrillResult, Scenario, Scorecard};
    use crate::base::model::problems::of_fleet;
    use crate::base::model::status::Status;

    fn problem(skipped: &str, results: &[(&str, Verdict)]) -> Option<Problem> {
        let schedule = DrillSchedule {
            name: "weekly".to_owned(),
            group: "m".to_owned(),
            scenario: Scenario::Kill,
            schedule: "0 3 * * 2".to_owned(),
            next_ms: None,
            skipped: skipped.to_owned(),
        };
        let result = |(name, verdict): &(&str, Verdict)| {
            let card = Scorecard::aborted("m", Scenario::Kill, 1, "the leader restarted");
            DrillResult::from(&Scorecard { name: (*name).to_owned(), verdict: *verdict, ..card })
        };
        let results = results.iter().map(result).collect();
        let drills = DrillsStatus { running: None, scheduled: vec![schedule], results };
        of_fleet(&Status { drills, ..Status::default() })
            .into_iter()
            .find(|it| it.is(ProblemKind::ScheduledDrill))
    }

    #[test]
    fn schedule_is_a_notice_until_its_last_drill_has_passed() {
        assert_eq!(problem("", &[]), None);
        assert_eq!(
            problem("", &[("weekly", Verdict::Failed), ("weekly", Verdict::Passed), ("", Verdict::Failed)]),
            None
        );
        let skipped = problem("the master refuses", &[("weekly", Verdict::Passed)]).unwrap();
        assert_eq!(skipped.evidence, "The scheduled drill weekly on m was skipped: the master refuses.");
        assert_eq!(skipped.commands, ["vedette drill kill --live --group m"]);
        assert!(!skipped.fails_status());
        for verdict in [Verdict::Aborted, Verdict::Failed, Verdict::SloMissed] {
            let found = problem("", &[("weekly", verdict), ("", Verdict::Passed)]).unwrap();
            assert!(found.evidence.contains("the leader restarted") && !found.fails_status(), "{found:?}");
        }
    }
}
