//! Notes on a group's maintenance and planned switchovers.

use crate::base::model::policy::PauseStatus;
use crate::base::model::status::GroupStatus;
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::view::{Element, el};

fn date_time(ms: u64) -> String {
    calendar::rfc3339(Wall(ms)).replace('T', " ").chars().take(16).collect()
}

fn until(ms: Option<u64>) -> String {
    ms.map_or("until it is resumed".to_owned(), |ms| format!("until {}", date_time(ms)))
}

/// `what`, followed by the end, the owner and the reason of the maintenance.
pub(super) fn describe(what: &str, pause: &PauseStatus) -> String {
    let mut text = format!("{what} {}", until(pause.until_ms));
    if !pause.owner.is_empty() {
        text.push_str(&format!(", by {}", pause.owner));
    }
    if !pause.reason.is_empty() {
        text.push_str(&format!(": {}", pause.reason));
    }
    format!("{text}.")
}

fn paused(what: &str, pause: &PauseStatus) -> Element {
    el("p", "note").text(describe(what, pause))
}

/// The notes shown under a group's heading.
pub(super) fn notes(group: &GroupStatus) -> Vec<Element> {
    let policy = &group.policy;
    let mut notes = Vec::new();
    if let Some(pause) = &policy.paused {
        notes.push(paused("In maintenance: no automatic failover", pause));
    }
    notes.extend(group.servers().filter_map(|instance| {
        let pause = instance.paused.as_ref()?;
        Some(paused(&format!("{} is in maintenance", instance.address), pause))
    }));
    if let Some(to) = &policy.handover_to {
        notes.push(el("p", "note").text(format!("The master role moves to {to} once it has caught up.")));
    }
    if let Some(at) = group.scheduled_ms {
        notes.push(el("p", "note").text(format!("A switchover is scheduled for {} UTC.", date_time(at))));
    }
    notes
}
