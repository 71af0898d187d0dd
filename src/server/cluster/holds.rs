//! Requests that wait until this server can run or redirect them. Most cluster clients follow only MOVED, so
//! waiting for the successor of a master serves them better than an error.
//!
//! A held request stays in its connection's input buffer and is admitted again when its session is resumed.

use crate::server::Server;
use crate::session::SessionId;
use crate::stdx::time::{Duration, Instant, Now};
use bytes::Bytes;
use std::collections::BTreeMap;

const HOLD_TIMEOUT_MIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// An entry survives retries of its request, so that they do not extend the deadline.
    requests: BTreeMap<SessionId, HeldRequest>,
    /// Set while clients are blocked on keys that this server can neither serve nor redirect.
    pub(crate) blocked_deadline: Option<Instant>,
}

#[derive(Debug)]
struct HeldRequest {
    deadline: Instant,
    is_resumed: bool,
}

impl Holds {
    pub(crate) fn count(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn has_waiting_clients(&self) -> bool {
        !self.requests.is_empty() || self.blocked_deadline.is_some()
    }

    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.requests.contains_key(&id)
    }

    #[inline]
    pub(crate) fn forget(&mut self, id: SessionId) {
        if !self.requests.is_empty() {
            self.requests.remove(&id);
        }
    }
}

impl Server {
    /// Long enough for a failover to be detected and completed.
    pub(crate) fn hold_timeout(&self) -> Duration {
        self.replication.supervision.down_after.saturating_mul(2).max(HOLD_TIMEOUT_MIN)
    }

    /// Holds the session's current request. Returns false if the request has already waited too long.
    pub(crate) fn hold_request(&mut self, now: Instant, id: SessionId) -> bool {
        let new = HeldRequest { deadline: now + self.hold_timeout(), is_resumed: false };
        let request = self.cluster.holds.requests.entry(id).or_insert(new);
        request.is_resumed = false;
        now < request.deadline
    }

    /// Routes held requests and blocked clients again.
    pub(super) fn retry_waiting_clients(&mut self, now: Now) {
        self.resume_held_requests(None);
        // A master that waits for its lease may learn of its successor from the map first.
        self.resume_held_writes(false);
        self.reroute_blocked(now.mono);
    }

    /// Ends holds that have timed out, and those that waited for the write lease. Runs before the write hold's
    /// tick, which resets its timeout.
    pub(crate) fn tick_holds(&mut self, now: Now) {
        if self.replication.write_hold.has_timed_out() && !self.lacks_lease(now.mono) {
            return self.retry_waiting_clients(now);
        }
        self.resume_held_requests(Some(now.mono));
        if self.cluster.holds.blocked_deadline.is_some_and(|deadline| deadline <= now.mono) {
            self.reroute_blocked(now.mono);
        }
    }

    /// Resumes the requests whose deadline has passed at `due`, or all of them.
    fn resume_held_requests(&mut self, due: Option<Instant>) {
        for (id, request) in &mut self.cluster.holds.requests {
            if !request.is_resumed
                && due.is_none_or(|now| request.deadline <= now)
                && let Some(session) = self.cx.hub.session(*id)
            {
                request.is_resumed = true;
                session.outbox.resume(Bytes::new(), None);
            }
        }
    }
}
