//! Disconnects the clients of a stock master in a planned switchover. `CLIENT KILL` discards unsent replies, so a
//! client that is still reading is spared for a while. The others are disconnected at once, by ID.

use crate::base::model::Address;
use crate::base::model::safeguard::Safeguard;
use crate::base::resp::Reply;
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

const LIST_INTERVAL: Duration = Duration::from_millis(100);
/// Leaves room for probes among the outstanding requests of the link.
const KILLS_AT_ONCE: usize = 32;

#[derive(Debug)]
pub(super) struct ClientDrain {
    deadline: Instant,
    next_list: Instant,
    /// `None` until the first list has arrived.
    has_slow_readers: Option<bool>,
    /// Listed clients that have all their replies. They are disconnected from the end.
    finished: Vec<u64>,
}

impl ClientDrain {
    /// `None` if the request for the client list cannot be sent.
    pub(super) fn begin(view: &GroupView, out: &mut Output, address: &Address) -> Option<Self> {
        let is_listing =
            Safeguard::SwitchoverReplies.is_enabled() && out.send(view, address, Request::ListClientOutput);
        is_listing.then(|| ClientDrain {
            deadline: view.now + GRACEFUL_CLOSE_MAX,
            next_list: view.now + LIST_INTERVAL,
            has_slow_readers: None,
            finished: Vec::new(),
        })
    }

    /// An error, such as a missing permission, counts as an empty list. The link shortens a long list, but keeps
    /// clients of both kinds.
    pub(super) fn on_client_list(&mut self, reply: &Reply) {
        let mut has_slow_readers = false;
        let mut blocked = Vec::new();
        self.finished.clear();
        for line in reply.as_str().unwrap_or_default().lines() {
            let field =
                |name: &str| line.split(' ').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
            // The server waits for a socket to become writable only when its output did not fit.
            if field("events=").contains('w') {
                has_slow_readers = true;
            } else if field("flags=").contains('b') {
                blocked.extend(field("id=").parse::<u64>());
            } else if !field("name=").starts_with("sentinel-") {
                self.finished.extend(field("id=").parse::<u64>());
            }
        }
        // Time may run out, and an idle client gets an error only if it writes before the next close.
        self.finished.extend(blocked);
        self.has_slow_readers = Some(has_slow_readers);
    }

    pub(super) fn has_slow_readers(&self) -> bool {
        self.has_slow_readers == Some(true)
    }

    pub(super) fn has_finished_clients(&self) -> bool {
        !self.finished.is_empty()
    }

    pub(super) fn has_list(&self) -> bool {
        self.has_slow_readers.is_some()
    }

    /// Returns whether all remaining clients may be disconnected.
    pub(super) fn advance(&mut self, view: &GroupView, out: &mut Output, address: &Address) -> bool {
        if self.has_slow_readers == Some(false) || view.now >= self.deadline {
            return true;
        }
        out.check_again_at(view.now + LIST_INTERVAL);
        if self.disconnect_finished(view, out, address) && view.now >= self.next_list {
            self.next_list = view.now + LIST_INTERVAL;
            out.send(view, address, Request::ListClientOutput);
        }
        false
    }

    /// Sends the next batch, once the previous one is answered. Returns whether the list is used up.
    pub(super) fn disconnect_finished(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
    ) -> bool {
        let is_own =
            |request: &Request| matches!(request, Request::ListClientOutput | Request::KillClient { .. });
        if view.registry.get(address).is_none_or(|server| server.awaits(is_own)) {
            return false;
        }
        for id in self.finished.drain(self.finished.len().saturating_sub(KILLS_AT_ONCE)..) {
            out.send(view, address, Request::KillClient { id });
        }
        self.finished.is_empty()
    }
}
