//! What happens to a client's remaining requests when it leaves, or when the proxy drains it.
//!
//! A client that closes late has probably timed out and retried elsewhere. Its requests are therefore dropped if
//! they are refused, if the link fails, or if the master changes or is down.

use super::Client;
use super::reader::RequestReader;
use crate::base::stdx::time::{Duration, Instant};
use crate::proxy::commands::Class;
use crate::proxy::link::Link;
use crate::proxy::{CloseReason, Input, Outcome};

/// A client that half-closes, or wants no reply, closes right after its request. A later close means that it gave up.
const HALF_CLOSE_WINDOW: Duration = Duration::from_millis(10);
/// The same for a request that only waits for its first connection, which a busy proxy can delay.
const CONNECT_WINDOW: Duration = Duration::from_millis(100);
/// A client that shares its connection among callers keeps sending until it gives up, so its oldest request counts too.
const OLDEST_REQUEST_WINDOW: Duration = Duration::from_millis(500);
/// How long the reply to a cancelled command may take after the client's end of file.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a drain waits for a silent client to finish its request or transaction, and for a WAIT.
const DRAIN_SILENCE_MAX: Duration = Duration::from_secs(2);
/// A drain closes a connection after a pause of this length, because a client often sends a request right after a
/// reply. It would get an error for that request, whereas a pool silently replaces a connection that was closed while idle.
const DRAIN_PAUSE: Duration = Duration::from_millis(20);
/// How long a drain serves a connection that makes no such pause. It is short, because the closed clients cannot reconnect
/// meanwhile.
pub(in crate::proxy) const DRAIN_BUSY_MAX: Duration = Duration::from_millis(100);
/// How long a drain follows a pipeline whose input never stops at the end of a request or transaction.
const DRAIN_PIPELINE_MAX: Duration = Duration::from_secs(2);

impl Client {
    /// Precedes a drain. A command that waits for an element is cancelled, and a further one closes the client. All
    /// other requests are still served.
    pub(in crate::proxy) fn cancel_blocking_commands(&mut self, now: Instant) {
        self.dispatcher.refuse_blocking();
        self.handle(now, Input::Timer);
    }

    /// Whether a blocking command may still return an element.
    pub(in crate::proxy) fn awaits_element(&self) -> bool {
        !self.is_closed
            && self
                .links
                .iter()
                .filter_map(Link::oldest_request)
                .any(|it| it.command.class.waits_for_element())
    }

    /// A server runs the requests that it has received from a client that has closed.
    pub(super) fn on_client_failed(&mut self) {
        self.eof_at.get_or_insert(self.cx.now);
        self.is_gone = true;
        // A server would also have stopped taking the requests of a client that does not read.
        if self.cx.replies.output().len() >= self.flow.bytes_max() {
            self.reader = RequestReader::default();
        }
    }

    /// A client that gave up may have retried elsewhere, and its old request could overwrite the new one.
    pub(super) fn check_abandoned(&self) -> Outcome {
        let Some(eof_at) = self.eof_at else { return Ok(()) };
        let is_abandoned = |link: &Link| {
            let window = if link.is_interrupted() { HALF_CLOSE_WINDOW } else { CONNECT_WINDOW };
            let has_waited =
                link.oldest_request().is_some_and(|it| eof_at >= it.received_at + OLDEST_REQUEST_WINDOW);
            link.is_delayed() && (has_waited || eof_at >= self.last_input_at + window)
        };
        let lacks_topology = !self.cx.topology.is_known() && eof_at >= self.last_input_at + CONNECT_WINDOW;
        if lacks_topology || self.links.iter().any(is_abandoned) {
            Err(CloseReason::ClientLeft)
        } else {
            Ok(())
        }
    }

    /// Cancels a blocked command, or closes the client, if that is due.
    #[inline]
    pub(super) fn check_finished(&mut self) -> Outcome {
        let reason = match (self.eof_at, self.drain) {
            (None, None) if self.dispatcher.refuses_blocking() => CloseReason::Drained,
            (None, None) => return Ok(()),
            (None, Some((reason, _))) => reason,
            (Some(_), _) => CloseReason::ClientLeft,
        };
        if self.cancel_deadline().is_some_and(|at| self.cx.now >= at) {
            self.links.iter_mut().for_each(|link| link.cancel_blocked(reason));
        }
        let has_left = self.eof_at.is_some() && self.cx.replies.output().len() == 0;
        let is_finished = self.is_answered() && (has_left || self.refuses_requests());
        if is_finished || self.close_deadline().is_some_and(|at| self.cx.now >= at) {
            Err(reason)
        } else {
            Ok(())
        }
    }

    fn is_answered(&self) -> bool {
        self.cx.replies.is_empty() && (self.reader.is_empty() || self.reader.is_incomplete())
    }

    /// When a drain stops taking new requests.
    pub(super) fn requests_end_at(&self) -> Option<Instant> {
        let (reason, since) = self.drain?;
        let latest = if reason == CloseReason::Drained { since + DRAIN_BUSY_MAX } else { since };
        let is_idle = self.is_answered() && self.cx.replies.output().len() == 0;
        Some(if is_idle {
            latest.min(self.last_input_at.max(self.last_output_at) + DRAIN_PAUSE)
        } else {
            latest
        })
    }

    /// At its end, a drain reads only the rest of a request or transaction. It also watches a blocked client, so that no
    /// element is popped for one that has left.
    pub(super) fn refuses_requests(&self) -> bool {
        self.requests_end_at().is_some_and(|at| self.cx.now >= at)
            && !self.dispatcher.needs_input(&self.reader)
            && self.links.iter().all(|link| link.blocked_at().is_none())
    }

    /// A bulk load would otherwise last until the process ends, which leaves executed writes unanswered. Only new
    /// input triggers this, so that the requests that wait for a master are still served.
    #[inline]
    pub(super) fn limit_pipeline(&mut self) {
        if self.drain.is_some_and(|(_, since)| self.cx.now >= since + DRAIN_PIPELINE_MAX) {
            self.dispatcher.end_after_current_request();
        }
    }

    pub(super) fn cancel_deadline(&self) -> Option<Instant> {
        if self.eof_at.is_none() && self.drain.is_none() && !self.dispatcher.refuses_blocking() {
            return None;
        }
        self.links.iter().filter(|link| !link.is_cancelled()).find_map(|link| {
            let delay = match link.oldest_request()?.command.class {
                _ if self.eof_at.is_some() => Duration::ZERO,
                Class::Wait => self.drain.map(|_| DRAIN_SILENCE_MAX)?,
                _ => Duration::ZERO,
            };
            Some(link.blocked_at()? + delay)
        })
    }

    pub(super) fn close_deadline(&self) -> Option<Instant> {
        if let Some(eof_at) = self.eof_at {
            return self.links.iter().find_map(Link::blocked_at).map(|at| at.max(eof_at) + CANCEL_TIMEOUT);
        }
        let (_, since) = self.drain.filter(|_| self.is_answered())?;
        Some(since.max(self.last_input_at).max(self.last_output_at) + DRAIN_SILENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::proxy::{Action, Settings, Shared, Socket, Topology};
    use std::sync::Arc;

    #[test]
    fn a_stopping_proxy_serves_every_request_but_one_that_waits_for_an_element() {
        for (request, is_served) in [
            ("HSET unacked job 1", true),
            ("WAIT 1 0", true),
            ("BRPOP jobs 0", false),
            ("XREAD BLOCK 0 STREAMS s $", false),
        ] {
            let (shared, now) = (Arc::new(Shared::new(Settings::default())), Instant::ZERO);
            let topology = Arc::new(Topology::group(Some(Address::new("master", 1)), 1));
            let mut client = Client::new(shared, "127.0.0.1:1".parse().unwrap(), [0; 16], topology, now);
            client.cancel_blocking_commands(now);
            assert_eq!(client.poll_action(), None);
            client.handle(now, Input::Received(Socket::Client, format!("{request}\r\n").as_bytes()));
            let actions = Vec::from_iter(std::iter::from_fn(|| client.poll_action()));
            assert_eq!(actions.iter().any(|it| matches!(it, Action::Connect { .. })), is_served, "{request}");
            assert_eq!(actions.contains(&Action::Close(CloseReason::Drained)), !is_served, "{request}");
        }
    }

    #[test]
    fn a_drain_ends_a_pipeline_that_is_always_within_a_request_and_answers_all_that_it_took() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let shared = Arc::new(Shared::new(Settings::default()));
        let topology = Arc::new(Topology::group(Some(Address::new("master", 1)), 1));
        let mut client = Client::new(shared, "127.0.0.1:1".parse().unwrap(), [0; 16], topology, at(0));
        // The proxy answers SYNC itself.
        client.handle(at(0), Input::Received(Socket::Client, b"SY"));
        client.handle(at(0), Input::Drain);
        let closed_ms = (100..10_000).step_by(100).find(|&ms| {
            assert!(client.wants_read(Socket::Client));
            client.handle(at(ms), Input::Received(Socket::Client, b"NC\r\nSY"));
            let reply = client.output(Socket::Client).to_vec();
            assert_eq!(reply.iter().filter(|&&byte| byte == b'\n').count(), 1, "at {ms} ms");
            client.handle(at(ms), Input::Written(Socket::Client, reply.len()));
            std::iter::from_fn(|| client.poll_action()).any(|it| it == Action::Close(CloseReason::Drained))
        });
        assert_eq!(closed_ms, Some(2000));
    }

    #[test]
    fn a_drain_closes_a_client_in_a_pause_or_when_it_has_stayed_busy() {
        // The drain starts at 1000 ms. The proxy answers SYNC itself.
        let always = Vec::from_iter((990..2000).step_by(15));
        for (requests_ms, closes_ms) in
            [(&[500][..], 1000), (&[990], 1010), (&[990, 1005, 1020], 1040), (&always, 1100)]
        {
            let at = |ms| Instant::ZERO + Duration::from_millis(ms);
            let shared = Arc::new(Shared::new(Settings::default()));
            let topology = Arc::new(Topology::group(Some(Address::new("master", 1)), 1));
            let mut client = Client::new(shared, "127.0.0.1:1".parse().unwrap(), [0; 16], topology, at(0));
            let closed_ms = (0..2000).find(|&ms| {
                if requests_ms.contains(&ms) {
                    assert!(client.wants_read(Socket::Client));
                    client.handle(at(ms), Input::Received(Socket::Client, b"SYNC\r\n"));
                }
                if ms == 1000 {
                    client.handle(at(ms), Input::Drain);
                }
                if client.deadline().is_some_and(|deadline| deadline <= at(ms)) {
                    client.handle(at(ms), Input::Timer);
                }
                if let count @ 1.. = client.output(Socket::Client).len() {
                    client.handle(at(ms), Input::Written(Socket::Client, count));
                }
                std::iter::from_fn(|| client.poll_action())
                    .any(|it| it == Action::Close(CloseReason::Drained))
            });
            assert_eq!(closed_ms, Some(closes_ms), "{requests_ms:?}");
        }
    }
}
