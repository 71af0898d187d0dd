//! The check before a drill starts: returns the group's status, or the reason why the drill cannot start.

use super::keys::Keys;
use super::runner::DrillPlan;
use super::{DrillTarget, POLL, observer};
use crate::base::model::drill::Scorecard;
use crate::base::model::situation::Situation;
use crate::base::model::status::GroupStatus;
use crate::base::stdx::time::{Instant, Now};
use crate::io::process::clock;
use std::time::Duration;

const READY_WITHIN: Duration = Duration::from_secs(10);

/// Waits until a sentinel with quorum contact reports the group as healthy. Returns that status, and keys
/// that the group serves.
pub(super) async fn wait_for_healthy_group(
    target: &DrillTarget,
    id: u64,
    began: Instant,
) -> Result<(GroupStatus, Keys), String> {
    let mut why = "no sentinel with quorum contact answers".to_owned();
    while clock::mono().since(began) < READY_WITHIN {
        if let Some(status) = observer::fresh_status(target).await {
            match observer::group(target, &status) {
                None => return Err(format!("no group is named '{}'", target.group)),
                Some(group) if group.situation != Situation::Ok => {
                    why = format!("the group is not healthy: {}", group.summary);
                }
                Some(group) => return Ok((group.clone(), Keys::choose(id, &status, &target.group)?)),
            }
        }
        tokio::time::sleep(POLL).await;
    }
    Err(why)
}

/// The scorecard of a drill that never started. It has no master and no results.
pub(super) fn not_started_scorecard(
    target: &DrillTarget,
    plan: &DrillPlan,
    began: Now,
    why: &str,
) -> Scorecard {
    Scorecard {
        name: plan.name.clone(),
        live: plan.live,
        slo_gap_ms: plan.slo_gap_ms,
        started_ms: began.wall.as_millis(),
        ended_ms: clock::now().wall.as_millis(),
        sentinels: target.sentinels.len(),
        ..Scorecard::aborted(&target.group, plan.scenario, plan.id, why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::drill::{Scenario, Scorecard, Verdict};
    use crate::ops::drill::run::runner::{FaultInjector, run_drill};
    use tokio::sync::{mpsc, watch};

    struct Idle;

    impl FaultInjector for Idle {
        async fn fault(&mut self, _: &Address) -> Result<String, String> {
            Err("nothing may be done".to_owned())
        }

        async fn heal(&mut self) -> Result<(), String> {
            Ok(())
        }
    }

    /// A placeholder master with port 0 would make the Raft log entry undecodable.
    #[tokio::test]
    async fn unstarted_drill_has_no_master_and_can_be_encoded() {
        let plan = DrillPlan {
            id: 1,
            name: "weekly".to_owned(),
            scenario: Scenario::Kill,
            live: true,
            slo_gap_ms: None,
            pace: Duration::ZERO,
            go_back: true,
        };
        let target = DrillTarget::open("m", &[Address::new("127.0.0.1", 1)]);
        let (progress, _lines) = mpsc::unbounded_channel();
        let (_abort, abort_reason) = watch::channel(Some("it is late".to_owned()));
        let card = run_drill(&target, &plan, &mut Idle, &progress, abort_reason).await;
        assert_eq!((card.verdict, &card.old_master), (Verdict::Aborted, &None));
        assert!(card.summary.contains("it is late") && card.live, "{card:?}");
        serde_json::from_slice::<Scorecard>(&serde_json::to_vec(&card).unwrap()).unwrap();
    }
}
