//! The line that describes a failover, from a status snapshot.

use super::Naming;
use crate::base::model::event::EventKind;
use crate::base::model::incident::Incident;
use crate::base::model::incident_summary::{SummaryContext, summarize};
use crate::base::model::status::Status;

/// `6380 died; 6379 took over after 0.4 s; no confirmed write lost`. `None` while the outcome is open.
pub(crate) fn outcome(incident: &Incident, status: &Status, naming: Naming) -> Option<String> {
    let is_safe = status.groups.iter().any(|group| group.name == incident.group && group.mode == "safe");
    summarize(incident, SummaryContext { naming, is_safe, reported_risk: reported_risk(incident, status) })
}

fn reported_risk<'a>(incident: &Incident, status: &'a Status) -> Option<&'a str> {
    // The event has the new epoch that the kept master was given.
    let later = status.incidents.iter().filter(|i| i.group == incident.group && i.epoch > incident.epoch);
    let epochs = incident.epoch..later.map(|i| i.epoch).min().unwrap_or(u64::MAX);
    let risk = status.events.iter().find(|event| {
        event.kind == EventKind::DataLossRisk
            && event.group == incident.group
            && epochs.contains(&event.epoch)
    });
    risk?.detail("reason")
}
