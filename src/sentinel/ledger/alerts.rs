//! The open alerts. They are replicated so that any later leader can resolve them.

use super::Ledger;
use super::events::EventWriter;
use crate::base::model::alert::{Alert, NO_MAJORITY};
use crate::base::model::event::{Event, EventKind};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenAlert {
    pub alert: Alert,
    event_id: u64,
    pub at_ms: u64,
}

impl Ledger {
    pub(super) fn apply_alerts(&mut self, opened: &[Alert], ended: &[String], writer: &mut EventWriter<'_>) {
        for alert in opened {
            match self.alerts.get(&alert.key).map(|open| &open.alert) {
                Some(known) if known == alert => continue,
                // Receivers identify an alert by these fields, so the old one would stay open.
                Some(known)
                    if (known.severity, &known.shares, &known.group)
                        != (alert.severity, &alert.shares, &alert.group) =>
                {
                    self.emit_alert(EventKind::ProblemEnd, known, writer);
                }
                _ => {}
            }
            self.emit_alert(EventKind::Problem, alert, writer);
            let open = OpenAlert { alert: alert.clone(), event_id: *writer.last_id, at_ms: writer.at_ms };
            self.alerts.insert(alert.key.clone(), open);
        }
        for key in ended {
            // The start of a lost majority cannot be committed, only its end.
            let uncommitted = || (key == NO_MAJORITY).then(|| Alert::critical(NO_MAJORITY));
            if let Some(alert) = self.alerts.remove(key).map(|open| open.alert).or_else(uncommitted) {
                self.emit_alert(EventKind::ProblemEnd, &alert, writer);
            }
        }
    }

    /// The events that opened the open alerts, with their original ids.
    pub(super) fn alert_events(&self) -> impl Iterator<Item = Event> {
        let event =
            |open: &OpenAlert| self.alert_event(EventKind::Problem, &open.alert, open.event_id, open.at_ms);
        self.alerts.values().map(event)
    }

    fn emit_alert(&self, kind: EventKind, alert: &Alert, writer: &mut EventWriter<'_>) {
        *writer.last_id += 1;
        writer.out.push(self.alert_event(kind, alert, *writer.last_id, writer.at_ms));
    }

    fn alert_event(&self, kind: EventKind, alert: &Alert, id: u64, at_ms: u64) -> Event {
        let epoch = self.group(&alert.group).map_or(0, |group| group.epoch);
        Event { epoch, ..alert.event(kind, id, at_ms) }
    }
}
