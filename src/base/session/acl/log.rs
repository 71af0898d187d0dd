//! ACL LOG: denied requests, newest first. Repeats increment a counter.

use super::selector::Denied;
use crate::base::stdx::time::{Duration, Wall};
use std::collections::VecDeque;

/// Identical denials within this interval share one entry.
const GROUPING_WINDOW: Duration = Duration::from_secs(60);

const DATABASE_REASON: &str = "database";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Auth,
    Denied(Denied),
}

impl Reason {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Reason::Auth => "auth",
            Reason::Denied(Denied::Command) => "command",
            Reason::Denied(Denied::Key(_)) => "key",
            Reason::Denied(Denied::Channel(_)) => "channel",
            Reason::Denied(Denied::Database(_)) => DATABASE_REASON,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub count: u64,
    pub reason: &'static str,
    pub context: &'static str,
    pub object: Vec<u8>,
    pub user: String,
    pub at: Wall,
    pub client: String,
    /// Assigned by the log.
    pub id: u64,
    pub created: Wall,
}

#[derive(Debug)]
pub struct Log {
    pub entries: VecDeque<Entry>,
    pub entries_max: usize,
    /// Total denials by reason (auth, command, key, channel), including those no longer in the log.
    pub denied: [(&'static str, u64); 4],
    /// Total denials by database rules.
    pub denied_databases: u64,
    pub next_id: u64,
}

impl Default for Log {
    fn default() -> Self {
        Log {
            entries: VecDeque::new(),
            entries_max: 128,
            denied: ["auth", "command", "key", "channel"].map(|reason| (reason, 0)),
            denied_databases: 0,
            next_id: 0,
        }
    }
}

impl Log {
    pub(crate) fn note(&mut self, entry: Entry) {
        self.denied
            .iter_mut()
            .filter(|(reason, _)| *reason == entry.reason)
            .for_each(|(_, count)| *count += 1);
        self.denied_databases += u64::from(entry.reason == DATABASE_REASON);
        let same = |known: &Entry| {
            known.reason == entry.reason
                && known.context == entry.context
                && known.user == entry.user
                && known.object == entry.object
                && entry.at.as_millis().saturating_sub(known.at.as_millis())
                    < GROUPING_WINDOW.as_millis() as u64
        };
        if let Some(at) = self.entries.iter().position(same)
            && let Some(mut known) = self.entries.remove(at)
        {
            known.count += 1;
            known.at = entry.at;
            known.client = entry.client;
            self.entries.push_front(known);
            return;
        }
        self.entries.push_front(Entry { id: self.next_id, ..entry });
        self.next_id += 1;
        self.entries.truncate(self.entries_max);
    }
}
