//! The `no-majority` alert of a sentinel that has not joined a fleet. It does not know the fleet's id, which is part of
//! every dedup key, so it uses a name of its own instead.

use crate::base::model::alert::{Alert, LocalAlert, NO_MAJORITY};
use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant, Now};

/// A new fleet is ready within this time.
const ALERT_AFTER: Duration = Duration::from_secs(10);
/// Alertmanager lets the alert expire.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct UnjoinedAlert {
    name: String,
    due: Instant,
    is_sent: bool,
}

impl UnjoinedAlert {
    pub(super) fn new(now: Instant, name: String) -> Self {
        UnjoinedAlert { name, due: now + ALERT_AFTER, is_sent: false }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    pub(super) fn trigger_if_due(&mut self, now: Now) -> Option<LocalAlert> {
        if now.mono < self.due {
            return None;
        }
        self.due = now.mono + REPEAT_INTERVAL;
        let alert = Alert {
            evidence: format!(
                "The sentinel {} has not joined a fleet, so it names no master and cannot fail over.",
                self.name
            ),
            remedy: "Start the missing sentinels, or repair the network. The log of this sentinel says what it waits for."
                .to_owned(),
            ..Alert::critical(NO_MAJORITY)
        };
        let is_repetition = std::mem::replace(&mut self.is_sent, true);
        Some(alert.local(EventKind::Problem, now, &self.name, is_repetition))
    }

    /// Needed even if this process sent no alert, because the one before a restart may have.
    pub(super) fn resolve(&self, now: Now) -> LocalAlert {
        Alert::critical(NO_MAJORITY).local(EventKind::ProblemEnd, now, &self.name, false)
    }
}
