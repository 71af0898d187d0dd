//! Back-pressure: which of a client's sockets may be read, given its buffers and the budget of all clients.

use super::links::Links;
use super::reader::RequestReader;
use super::transaction::Transaction;
use crate::base::stdx::time::{Duration, Instant};
use crate::proxy::budget::Reservation;
use crate::proxy::context::Context;
use crate::proxy::link::Link;
use crate::proxy::{CloseReason, Outcome, Shared};

/// What a client may buffer even when the budget is used up, so that others cannot stop it.
const GUARANTEED_BYTES: usize = 32 << 10;
/// Nothing signals that another client has freed memory.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A client that needs more memory to make progress is closed after this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// While the budget is used up, a client that has read nothing for this long is closed to make room for the others.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a subscriber, from half of the budget on.
const UNREAD_MESSAGES_TIMEOUT: Duration = Duration::from_secs(60);
/// The output may grow to this many times its limit, so that a write runs although its client reads late.
const DELAYED_WRITE_FACTOR: usize = 16;
/// The end of a client's input can be behind unread requests. To notice a client that gives up, the proxy reads this
/// many times its limit once a request has been unanswered for `READ_AHEAD_DELAY`.
const READ_AHEAD_FACTOR: usize = 16;
const READ_AHEAD_DELAY: Duration = Duration::from_millis(20);
const UNREAD_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct FlowControl {
    reservation: Reservation,
    /// The present limit on unanswered requests, and on unwritten replies.
    bytes_max: usize,
    reads_client: bool,
    /// Whether replies that cannot be forwarded yet may grow.
    reads_links: bool,
    stalled_since: Option<Instant>,
    /// Since when the output has been full, and the client has read none of it.
    unread_since: Option<Instant>,
    deadline: Option<Instant>,
}

impl FlowControl {
    pub(super) fn new(shared: &Shared) -> Self {
        FlowControl {
            reservation: Reservation::new(shared.budget.clone()),
            bytes_max: shared.settings.client_bytes_max,
            reads_client: true,
            reads_links: true,
            stalled_since: None,
            unread_since: None,
            deadline: None,
        }
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn reads_client(&self) -> bool {
        self.reads_client
    }

    pub(super) fn reads_link(&self, cx: &Context, links: &Links, link: &Link) -> bool {
        // These replies would be lost with the connection.
        if link.is_master_replaced() && cx.shared.budget.has_room() {
            return true;
        }
        let output_bytes = cx.replies.output().len();
        if output_bytes >= self.bytes_max
            && !(output_bytes < DELAYED_WRITE_FACTOR * self.bytes_max
                && !cx.shared.budget.is_half_used()
                && link.may_delay_write())
        {
            return link.is_in_handshake();
        }
        if cx.replies.held_bytes() + link.input_bytes() < self.bytes_max && cx.parts.is_empty() {
            return true;
        }
        let is_next = link
            .oldest_request()
            .map_or(cx.replies.held_bytes() == 0, |request| cx.replies.is_next(request.sequence));
        // An earlier request may be waiting for the new slot map, which waits for this link's replies.
        link.is_in_handshake() || (self.reads_links && (is_next || links.is_rerouting()))
    }

    /// The client has read some of its replies.
    pub(super) fn note_progress(&mut self) {
        (self.stalled_since, self.unread_since) = (None, None);
    }

    pub(super) fn update(
        &mut self,
        cx: &Context,
        reader: &RequestReader,
        links: &Links,
        transaction: &Transaction,
    ) -> Outcome {
        let (settings, replies) = (&cx.shared.settings, &cx.replies);
        let partial_bytes = links.iter().map(Link::input_bytes).sum::<usize>()
            + cx.parts.iter().map(|part| part.reply.len()).sum::<usize>();
        let held_bytes = partial_bytes + replies.held_bytes();
        let request_bytes =
            reader.bytes() + replies.request_bytes() + transaction.bytes() + cx.pushes.heap_bytes();
        let bytes = request_bytes + held_bytes + replies.output().len();
        self.reservation.resize(bytes);
        let guaranteed = GUARANTEED_BYTES.min(settings.client_bytes_max);
        let is_trusted = cx.requires_login.is_some() && !cx.lacks_login();
        let needs_more_input = reader.is_incomplete() || transaction.is_open();
        // Clients that do not read must leave room for the large requests and replies of the others.
        self.bytes_max = if cx.shared.budget.is_half_used() { guaranteed } else { settings.client_bytes_max };
        let is_output_full = replies.output().len() >= self.bytes_max;
        if bytes < settings.client_bytes_max {
            self.reservation.release_exemption();
        }
        if bytes >= guaranteed
            && !self.reservation.may_grow()
            && is_trusted
            && (needs_more_input || (held_bytes > 0 && !is_output_full))
        {
            self.reservation.request_exemption();
        }
        let may_grow = bytes < guaranteed || self.reservation.may_grow();
        self.reads_links = may_grow || held_bytes < 4 * settings.client_bytes_max.max(GUARANTEED_BYTES);

        let may_read_ahead =
            reader.bytes() >= guaranteed && !cx.lacks_login() && !cx.shared.budget.is_half_used();
        let oldest = links.iter().take_while(|_| may_read_ahead).filter_map(Link::oldest_request);
        let read_ahead_at = oldest.map(|request| request.received_at + READ_AHEAD_DELAY).min();
        // Many clients write a whole pipeline before they read. Refusing their input would be a deadlock.
        let input_max = match (reader.is_incomplete(), is_output_full && is_trusted) {
            (true, _) => usize::MAX,
            (false, true) => settings.total_bytes_max / 2,
            (false, false) if read_ahead_at.is_some_and(|at| cx.now >= at) => {
                READ_AHEAD_FACTOR * settings.client_bytes_max
            }
            (false, false) => guaranteed,
        };
        self.reads_client = reader.bytes() < input_max && (may_grow || request_bytes < guaranteed);

        let is_stalled = !self.reads_links
            || (!self.reads_client && (is_output_full || (replies.is_empty() && !may_grow)));
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(cx.now));
        let stall_deadline = self.stalled_since.map(|since| since + STALL_TIMEOUT);
        self.unread_since = is_output_full.then(|| self.unread_since.unwrap_or(cx.now));
        let is_evicted = self.unread_since.is_some_and(|since| {
            let (budget, unread_for) = (&cx.shared.budget, cx.now.since(since));
            (unread_for >= UNREAD_TIMEOUT && !budget.has_room())
                || (unread_for >= UNREAD_MESSAGES_TIMEOUT
                    && budget.is_half_used()
                    && cx.pushes.is_subscribed())
        });
        self.deadline = match (may_grow, is_output_full) {
            (false, _) => Some(cx.now + BUDGET_POLL_INTERVAL),
            (true, true) => Some(cx.now + UNREAD_POLL_INTERVAL),
            (true, false) => read_ahead_at.filter(|&at| cx.now < at).or(stall_deadline),
        };
        if is_evicted || stall_deadline.is_some_and(|at| cx.now >= at) {
            Err(CloseReason::BufferLimit)
        } else {
            Ok(())
        }
    }
}
