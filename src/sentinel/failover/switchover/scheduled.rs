//! Scheduled switchovers. Each is committed in advance and started once by the leader at that time, or
//! refused with an event if the group is not ready.
//!
//! Invariant: starting a switchover and removing it from the schedule are one log entry, so it runs once
//! across leader changes. Uses the wall clock, because operators give wall-clock times.

use super::standby::check_eligibility;
use crate::base::model::Address;
use crate::base::model::message::Message;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::{Duration, Wall};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::situation::Situation;
use crate::sentinel::rule::{GroupView, Output};

/// A switchover that is later than this is skipped, because operators no longer expect it.
const LATE_MAX_MS: u64 = 60_000;
/// Maximum age of replica INFO that counts as current.
const INFO_AGE_MAX: Duration = Duration::from_secs(3);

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
    situation: &Situation,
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
    let obstacle = if late_ms > LATE_MAX_MS {
        Some(format!(
            "there was no leader at the scheduled time; skipped because it is {} s overdue",
            late_ms / 1000
        ))
    } else {
        switchover_obstacle(view, situation, verdict, scheduled.target.as_ref())
    };
    let (group, at_ms) = (view.group.name.clone(), scheduled.at_ms);
    match obstacle {
        Some(reason) => out.propose(Decision::Unschedule { group, at_ms, refused: Some(reason) }),
        None => {
            let begin = Decision::Begin {
                group: group.clone(),
                after: view.group.last_epoch,
                cause: Cause::Manual,
                target: scheduled.target.clone(),
                timeout_ms: scheduled.timeout_ms,
            };
            out.propose(Decision::Unschedule { group, at_ms, refused: None });
            out.propose(begin);
        }
    }
}

/// Why a switchover cannot start now, if so.
pub(super) fn switchover_obstacle(
    view: &GroupView,
    situation: &Situation,
    verdict: Verdict,
    target: Option<&Address>,
) -> Option<String> {
    if view.group.failover.is_some() || view.group.confirm {
        return Some("a failover was under way".to_owned());
    }
    if verdict != Verdict::Well || !view.master_matches_ledger() {
        return Some(format!("the group was not healthy ({})", situation.name()));
    }
    let earlier = view.now.earlier_by(INFO_AGE_MAX);
    let mut obstacles = Vec::new();
    for address in view.group.replicas.iter().filter(|a| target.is_none_or(|target| target == *a)) {
        match check_eligibility(view, address, earlier, target.is_some()) {
            Ok(_) => return None,
            Err(obstacle) => obstacles.push(format!("{address} {obstacle}")),
        }
    }
    Some(match (obstacles.is_empty(), target) {
        (false, _) => format!("no replica could take over: {}", obstacles.join("; ")),
        (true, Some(target)) => format!("{target} is no longer a replica"),
        (true, None) => "there was no replica".to_owned(),
    })
}
