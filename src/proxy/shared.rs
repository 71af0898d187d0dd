//! What all clients of one proxy share: settings, tables, the memory budget and counters.

use super::budget::Budget;
use super::commands::{CommandTable, ScriptCache};
use super::masters::Masters;
use crate::base::stdx::time::Duration;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const SCRIPT_BYTES_MAX: usize = 16 << 20;
/// Keeps the record of a write with a short reply below 300 bytes.
const RECORDED_READ_BYTES: usize = 160;

#[derive(Clone, Debug)]
pub struct Settings {
    /// The group or cluster. Unless this is empty, the proxy does not use a server of another group.
    pub name: String,
    /// How long a request waits for a master.
    pub wait: Duration,
    pub splits_cross_slot: bool,
    /// Back-pressure starts at this size of a client's unanswered requests, or of its unwritten replies.
    pub client_bytes_max: usize,
    pub client_requests_max: usize,
    pub total_bytes_max: usize,
    pub bugs: InjectedBugs,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            name: String::new(),
            wait: Duration::from_secs(10),
            splits_cross_slot: true,
            client_bytes_max: 1 << 20,
            client_requests_max: 1024,
            total_bytes_max: 256 << 20,
            bugs: InjectedBugs::default(),
        }
    }
}

/// Known bugs that prove that the simulator's checkers work. No configuration or command can enable them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    /// A write in doubt follows its slot to a shard that does not have its record.
    pub resolves_at_new_owner: bool,
    /// Replies are confirmed before they have arrived.
    pub acks_unanswered: bool,
    /// A write in doubt is sent again.
    pub repeats_without_resume: bool,
    /// EXEC runs although its WATCH was lost.
    pub forgets_watch: bool,
}

pub struct Shared {
    pub(super) settings: Settings,
    pub(super) commands: CommandTable,
    pub(super) scripts: ScriptCache,
    pub(super) budget: Arc<Budget>,
    pub(super) masters: Masters,
    /// A write waits for the delivery of more read replies than this, instead of replicating them.
    pub(super) recorded_read_bytes: usize,
    server_login: Mutex<Option<(String, String)>>,
    counters: [AtomicU64; Counter::ALL.len()],
}

impl Shared {
    pub fn new(settings: Settings) -> Self {
        Shared {
            commands: CommandTable::new(),
            scripts: ScriptCache::new(SCRIPT_BYTES_MAX),
            budget: Arc::new(Budget::new(settings.total_bytes_max)),
            masters: Masters::default(),
            recorded_read_bytes: RECORDED_READ_BYTES,
            server_login: Mutex::default(),
            counters: Default::default(),
            settings,
        }
    }

    /// Sets the user and password with which new links pass on their client's address.
    pub(crate) fn set_server_login(&self, login: Option<(String, String)>) {
        *self.server_login.lock() = login;
    }

    pub(super) fn server_login(&self) -> Option<(String, String)> {
        self.server_login.lock().clone()
    }

    pub fn count(&self, counter: Counter) -> u64 {
        self.counters[counter as usize].load(Relaxed)
    }

    pub(super) fn add(&self, counter: Counter, amount: u64) {
        if amount > 0 {
            self.counters[counter as usize].fetch_add(amount, Relaxed);
        }
    }

    pub fn buffered_bytes(&self) -> usize {
        self.budget.total_bytes()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Counter {
    Requests,
    Reconnects,
    SessionsOpened,
    SessionsResumed,
    RepliesRecovered,
    RequestsRepeated,
    Refusals,
    WaitTimeouts,
    PlainLinks,
    WatchAborts,
    SubscriptionGaps,
    RejectedServerLogins,
}

impl Counter {
    pub const ALL: [Self; 12] = [
        Self::Requests,
        Self::Reconnects,
        Self::SessionsOpened,
        Self::SessionsResumed,
        Self::RepliesRecovered,
        Self::RequestsRepeated,
        Self::Refusals,
        Self::WaitTimeouts,
        Self::PlainLinks,
        Self::WatchAborts,
        Self::SubscriptionGaps,
        Self::RejectedServerLogins,
    ];

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Reconnects => "reconnects",
            Self::SessionsOpened => "sessions_opened",
            Self::SessionsResumed => "sessions_resumed",
            Self::RepliesRecovered => "replies_recovered",
            Self::RequestsRepeated => "requests_repeated",
            Self::Refusals => "refusals",
            Self::WaitTimeouts => "wait_timeouts",
            Self::PlainLinks => "plain_links",
            Self::WatchAborts => "watch_aborts",
            Self::SubscriptionGaps => "subscription_gaps",
            Self::RejectedServerLogins => "rejected_server_logins",
        }
    }

    pub(crate) fn help(self) -> &'static str {
        match self {
            Self::Requests => "Requests received from clients.",
            Self::Reconnects => "Server connections that replaced an earlier one.",
            Self::SessionsOpened => "Sessions opened for clients that write.",
            Self::SessionsResumed => "Sessions resumed on a new server connection.",
            Self::RepliesRecovered => "Replies recovered from completion records.",
            Self::RequestsRepeated => "Requests queued again because they had had no effect.",
            Self::Refusals => "Temporary refusals by servers that were hidden from clients.",
            Self::WaitTimeouts => {
                "Requests that found no usable master in time, and got MASTERDOWN or a closed connection."
            }
            Self::PlainLinks => "Connections to servers that keep no completion records.",
            Self::WatchAborts => "Transactions aborted because their WATCH was lost.",
            Self::SubscriptionGaps => "Subscribers that were closed because they may have missed messages.",
            Self::RejectedServerLogins => "Connections on which the server rejected the proxy's own login.",
        }
    }
}
