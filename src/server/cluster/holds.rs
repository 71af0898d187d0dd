//! Requests that wait until this server can run or redirect them. Most cluster clients follow only MOVED, so
//! waiting for the successor of a master serves them better than an error.
//!
//! A held request stays in its connection's input buffer and is admitted again when its session is resumed.

use super::Cluster;
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::context::Context;
use crate::server::replication::Replicator;
use bytes::Bytes;
use std::collections::BTreeMap;

const HOLD_TIMEOUT_MIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// An entry survives retries of its request, so that they do not extend the deadline.
    requests: BTreeMap<SessionId, HeldRequest>,
    /// Set while clients are blocked on keys that this server can neither serve nor redirect.
    blocked_deadline: Option<Instant>,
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
}

impl Cluster {
    /// Holds the session's current request. Returns false if the request has already waited too long.
    pub(crate) fn hold_request(&mut self, replication: &Replicator, now: Instant, id: SessionId) -> bool {
        let new = HeldRequest { deadline: now + hold_timeout(replication), is_resumed: false };
        let request = self.holds.requests.entry(id).or_insert(new);
        request.is_resumed = false;
        now < request.deadline
    }

    #[inline]
    pub(crate) fn end_hold(&mut self, id: SessionId) {
        if !self.holds.requests.is_empty() {
            self.holds.requests.remove(&id);
        }
    }

    /// Until when blocked clients may wait for a redirection.
    pub(crate) fn blocked_deadline(&self, replication: &Replicator, now: Instant) -> Instant {
        self.holds.blocked_deadline.unwrap_or(now + hold_timeout(replication))
    }

    pub(crate) fn set_blocked_deadline(&mut self, deadline: Option<Instant>) {
        self.holds.blocked_deadline = deadline;
    }

    pub(crate) fn have_blocked_clients_timed_out(&self, now: Instant) -> bool {
        self.holds.blocked_deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Resumes the requests whose deadline has passed at `due`, or all of them.
    pub(crate) fn resume_held_requests(&mut self, cx: &Context, due: Option<Instant>) {
        for (id, request) in &mut self.holds.requests {
            if !request.is_resumed
                && due.is_none_or(|now| request.deadline <= now)
                && let Some(session) = cx.hub.session(*id)
            {
                request.is_resumed = true;
                session.outbox.resume(Bytes::new(), None);
            }
        }
    }
}

/// Long enough for a failover to be detected and completed.
fn hold_timeout(replication: &Replicator) -> Duration {
    replication.supervision().down_after.saturating_mul(2).max(HOLD_TIMEOUT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_do_not_extend_a_hold() {
        let mut cx = Context::for_test();
        let replication = Replicator::new(&cx.config, &mut cx.rng, cx.gate.clone());
        let (mut cluster, start) = (Cluster::default(), cx.started.mono);
        let timeout = hold_timeout(&replication);
        let is_held = [start, start + timeout / 2, start + timeout]
            .map(|now| cluster.hold_request(&replication, now, 7));
        assert_eq!(is_held, [true, true, false]);
        cluster.end_hold(7);
        assert!(cluster.hold_request(&replication, start + timeout, 7));
    }
}
