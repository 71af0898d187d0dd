//! Scheduled switchovers. Each is committed in advance and started once by the leader at that time, or
//! refused with an event if the group is not ready.
//!
//! Invariant: starting a switchover and removing it from the schedule are one log entry, so it runs once
//! across leader changes. Uses the wall clock, because operators give wall-clock times.

use super::admission::{Guard, Starter, admit, replica_obstacles};
use crate::base::model::Address;
use crate::base::model::message::Message;
use crate::base::model::named::Name;
use crate::base::model::situation::Situation;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::{Duration, Wall};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::rule::{GroupView, Output};

/// A switchover that is later than this is skipped, because operators no longer expect it.
const LATE_MAX_MS: u64 = 60_000;

/// Rejects a past time in the reply, because a caller that gets OK does not watch for a refusal event.
pub(crate) fn past_schedule_error(now_ms: u64, at_ms: u64) -> Option<String> {
    (now_ms.saturating_sub(at_ms) > LATE_MAX_MS).then(|| {
        let [then, here] = [at_ms, now_ms].map(|ms| rfc3339(Wall(ms)));
        Message::TimeHasPassed { time: &then, now: &here }.to_string()
    })
}

pub(crate) fn run_scheduled_switchover(
    view: &GroupView,
    out: &mut Output,
    situation: Situation,
    verdict: Verdict,
) {
    let Some(scheduled) = &view.group.scheduled else { return };
    let now_ms = view.wall_ms;
    if now_ms < scheduled.at_ms {
        // The wall clock may jump, so the wait is recomputed at every check.
        let wait = Duration::from_millis(scheduled.at_ms - now_ms);
        out.check_again_at(view.now + wait);
        return;
    }
    let late_ms = now_ms - scheduled.at_ms;
    let target = scheduled.target.as_ref();
    let admitted = if late_ms > LATE_MAX_MS {
        Err(format!(
            "there was no leader at the scheduled time; skipped because it is {} s overdue",
            late_ms / 1000
        ))
    } else {
        admit(view, verdict, Starter::Schedule, target)
            .map_err(|guard| refusal(view, situation, guard, target))
    };
    let refused = admitted.as_ref().err().cloned();
    out.propose(Decision::Unschedule { group: view.group.name.clone(), at_ms: scheduled.at_ms, refused });
    if let Ok(admitted) = admitted {
        admitted.begin(view, out, scheduled.timeout_ms);
    }
}

fn refusal(view: &GroupView, situation: Situation, guard: Guard, target: Option<&Address>) -> String {
    let obstacles = Vec::from_iter(
        replica_obstacles(view, Starter::Schedule, target)
            .filter_map(|(address, obstacle)| Some(format!("{address} {}", obstacle?))),
    );
    match (guard, target) {
        (Guard::NoOpenFailover | Guard::MasterConfirmed, _) => "a failover was under way".to_owned(),
        (Guard::EligibleReplica, _) if !obstacles.is_empty() => {
            format!("no replica could take over: {}", obstacles.join("; "))
        }
        (Guard::EligibleReplica, Some(target)) => format!("{target} is no longer a replica"),
        (Guard::EligibleReplica, None) => "there was no replica".to_owned(),
        _ => format!("the group was not healthy ({})", situation.name()),
    }
}
