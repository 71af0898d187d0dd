//! The status of running, scheduled and finished drills.

use super::schedule::skip_reason;
use crate::base::model::drill::{DrillRun, DrillSchedule, DrillsStatus};
use crate::base::stdx::time::Now;
use crate::sentinel::fleet::view::NodeView;

pub(crate) fn status(node: &NodeView<'_>, now: Now) -> DrillsStatus {
    let drills = &node.ledger.drills;
    let now_ms = now.wall.as_millis();
    let started_ms = now_ms.saturating_sub(now.mono.since(node.local.started_at()).as_millis() as u64);
    DrillsStatus {
        running: drills.running.as_ref().map(|drill| DrillRun {
            id: drill.id,
            name: drill.plan.name.clone(),
            group: drill.plan.group.clone(),
            scenario: drill.plan.scenario,
            by: drill.plan.by,
            started_ms: drill.started_ms,
            slo_gap_ms: drill.plan.slo_gap_ms,
        }),
        scheduled: node
            .config
            .drills
            .iter()
            .filter_map(|drill| {
                Some(DrillSchedule {
                    name: drill.name.clone(),
                    group: drill.group.clone(),
                    scenario: drill.scenario()?,
                    schedule: drill.schedule.clone(),
                    next_ms: drill.next_after(now_ms),
                    skipped: skip_reason(drill, drills, started_ms, now_ms),
                })
            })
            .collect(),
        results: drills.cards.iter().map(Into::into).collect(),
    }
}
