//! Yields each committed event once. Event IDs are consecutive, so remembering the last ID is enough.

use super::event::Event;
use super::status::Status;

/// Tracks the ID of the last reported event.
#[derive(Debug, Default)]
pub(crate) struct EventCursor {
    last_id: u64,
}

impl EventCursor {
    /// Skips the events that are already in `status`.
    pub(crate) fn from_now(status: &Status) -> Self {
        EventCursor { last_id: newest(status) }
    }

    /// Skips the events before `at_ms`.
    pub(crate) fn since(status: &Status, at_ms: u64) -> Self {
        let old = status.events.iter().filter(|event| event.at_ms < at_ms);
        EventCursor { last_id: old.map(|event| event.id).max().unwrap_or(0) }
    }

    /// Returns unreported events, oldest first. A sentinel that lags behind the previously queried one yields
    /// none.
    pub(crate) fn take_new<'a>(&mut self, status: &'a Status) -> Vec<&'a Event> {
        let last_id = self.last_id;
        self.last_id = last_id.max(newest(status));
        status.events.iter().filter(|event| event.id > last_id).collect()
    }
}

fn newest(status: &Status) -> u64 {
    status.events.iter().map(|event| event.id).max().unwrap_or(0)
}
