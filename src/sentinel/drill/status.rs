//! The status of running, scheduled and finished drills.

use crate::base::model::drill::{DrillRun, DrillSchedule, DrillsStatus};
use crate::base::stdx::time::Now;
use crate::sentinel::fleet::view::NodeView;

pub(crate) fn status(node: &NodeView<'_>, now: Now) -> DrillsStatus {
    let drills = &node.ledger.drills;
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
                    next_ms: drill.next_after(now.wall.as_millis()),
                    skipped: drills
                        .considered
                        .get(&drill.name)
                        .map(|c| c.skipped.clone())
                        .unwrap_or_default(),
                })
            })
            .collect(),
        results: drills.cards.iter().map(Into::into).collect(),
    }
}
