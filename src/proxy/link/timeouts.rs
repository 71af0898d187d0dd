//! Gives up on whatever has been without a working master for `--wait`.
//!
//! Once an outage has lasted that long, new requests fail at once. Each would otherwise hold its connection, and the
//! replies behind it, for another `--wait`.
//!
//! The same holds earlier for a shard whose failover was refused, if requests for other shards wait behind it.
//!
//! The outage is measured across all clients, because a client with a short timeout disconnects before `--wait` has
//! passed.

use super::Link;
use super::connection::Stage;
use super::table::{Progress, RequestKind, Treatment, treatment};
use crate::base::resp::spec::WRITE;
use crate::base::stdx::time::Instant;
use crate::proxy::context::{Context, Source, WAIT_MIN};
use crate::proxy::request::{Delivery, Route, Step};
use crate::proxy::topology::Downtime;
use crate::proxy::{CloseReason, Outcome};

impl Link {
    pub(super) fn enforce_wait(&mut self, cx: &mut Context, has_pushes: bool) -> Outcome {
        let (since, wait) = (self.outage.begin(cx.now), cx.wait());
        let (is_overdue, stalls) = (self.downtime == Some(Downtime::Overdue), self.stalls_other_shards(cx));
        if self.queue.sent_count() == 0
            && let Some(received_at) = self.next_received_at()
        {
            if let Some(refusing_since) = self.outage.refusing_since {
                return self.expire_refused(cx, refusing_since.min(since.max(received_at)) + wait);
            }
            // The proxy may reach a master that the sentinels do not, so it still makes an attempt.
            if (is_overdue || stalls) && self.is_due(cx.now, since + WAIT_MIN) {
                while self.expire_next(cx)?.is_some() {}
            }
        }
        let wait = if (is_overdue && cx.push_request.is_some()) || (stalls && !self.queue.is_empty()) {
            WAIT_MIN
        } else {
            wait
        };
        if !self.is_due(cx.now, since + wait) {
            return Ok(());
        }
        if let Some(reason) = self.rejection {
            return Err(reason);
        }
        if self.queue.sent_count() > 0 {
            return if self.connection.stage == Stage::Ready {
                Ok(())
            } else {
                Err(CloseReason::OutcomeUnknown)
            };
        }
        if has_pushes && self.is_due(cx.now, cx.pushes_wait_from + wait) {
            (cx.pushes_wait_from, cx.needs_another_pass) = (cx.now, true);
            if cx.pushes.on_wait_expired()? {
                self.close_unless_error_is_due(cx, RequestKind::Read)?;
                cx.answer_push_request(&cx.timeout_reply(self.cause()));
            }
        }
        while self.next_received_at().is_some_and(|at| self.is_due(cx.now, at + wait)) {
            self.expire_next(cx)?;
        }
        Ok(())
    }

    /// Whether requests wait for a shard whose failover was refused, and the client has others that wait with them.
    /// A client that has none loses nothing by waiting for the master to come back.
    pub(super) fn stalls_other_shards(&self, cx: &Context) -> bool {
        self.downtime >= Some(Downtime::FailoverRefused) && cx.topology.serves_keys_without(self.shard) && {
            let own = self.queue.iter().count();
            // Requests without keys are about to move to another shard.
            own > 0
                && (cx.replies.len() > own || cx.has_undispatched_input)
                && self.queue.iter().all(|request| request.route != Route::Home)
        }
    }

    fn next_received_at(&self) -> Option<Instant> {
        self.queue.next_unsent().map(|request| request.received_at)
    }

    /// Fails only the refused request and the writes directly behind it, because the master may serve the reads.
    fn expire_refused(&mut self, cx: &mut Context, deadline: Instant) -> Outcome {
        if !self.is_due(cx.now, deadline) {
            return Ok(());
        }
        if self.next_treatment(cx, Progress::Expired) == Some(Treatment::SendAsRead) {
            self.try_next_as_read(cx);
        } else {
            while self.expire_next(cx)? == Some(Delivery::Dropped) {}
            while self.queue.next_unsent().is_some_and(|request| request.command.has_flag(WRITE)) {
                self.expire_next(cx)?;
            }
        }
        self.outage.end();
        Ok(())
    }

    /// Answers the next unsent request, and returns where its reply went.
    fn expire_next(&mut self, cx: &mut Context) -> Outcome<Option<Delivery>> {
        let Some(request) = self.queue.pop_unsent() else { return Ok(None) };
        self.close_unless_error_is_due(cx, RequestKind::of(&request, self.connection.is_attached))?;
        let delivery = request.delivery;
        let reply = match request.step {
            // If MULTI failed, the rest of a pipelined transaction could run outside of it.
            Step::Multi | Step::Discard | Step::AbortedExec => b"+OK\r\n".to_vec(),
            _ if delivery == Delivery::Dropped => b"+QUEUED\r\n".to_vec(),
            _ if request.details().must_stay_on_shard => return Err(CloseReason::OutcomeUnknown),
            _ => cx.timeout_reply(self.cause()),
        };
        // The server's copy of the transaction would lack this request, and EXEC would run the others.
        if self.queue.is_in_multi(self.connection.generation) {
            self.disconnect(cx)?;
        }
        self.queue.answer(cx, self.shard, request, &reply, Source::Proxy)?;
        self.outage.clear_unanswered();
        cx.needs_another_pass = true;
        Ok(Some(delivery))
    }

    fn close_unless_error_is_due(&self, cx: &mut Context, kind: RequestKind) -> Outcome {
        let has_other_shards = cx.topology.serves_keys_without(self.shard);
        match treatment(kind, self.shard_state(cx), Progress::Expired, has_other_shards) {
            Treatment::Close => Err(cx.close_after_timeout(self.cause())),
            _ => Ok(()),
        }
    }

    fn cause(&self) -> &str {
        match self.master {
            Some(_) => self.outage.cause().unwrap_or("the master does not answer"),
            None => "no sentinel names a master",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::stdx::time::Duration;
    use crate::proxy::{Client, Input, Settings, Shard, Shared, Socket, Topology};
    use std::sync::Arc;

    #[test]
    fn a_lost_shard_fails_early_only_if_other_requests_wait_behind_it() {
        let shards = [("lost", "8192-16383"), ("healthy", "0-8191")].map(|(name, slots)| Shard {
            name: name.into(),
            master: Some(Address::new(name, 1)),
            epoch: 1,
            slots: slots.parse().unwrap(),
        });
        // The key `a` is on the lost shard, and `b` on the healthy one.
        for (downtime, requests, fails) in [
            (Downtime::FailoverRefused, "GET a\nGET b\n", true),
            (Downtime::FailoverRefused, "SET a 1\nMGET b c\n", true),
            (Downtime::FailoverRefused, "GET a\nGET a\n", false),
            (Downtime::FailoverRefused, "PING\nGET b\n", false),
            (Downtime::Recent, "GET a\nGET b\n", false),
            (Downtime::Overdue, "GET a\n", true),
        ] {
            let topology = Topology::cluster(shards.to_vec())
                .with_downtimes(|shard| (shard.name == "lost").then_some(downtime));
            let (shared, peer) = (Arc::new(Shared::new(Settings::default())), "127.0.0.1:9".parse().unwrap());
            let mut client = Client::new(shared, peer, [7; 16], Arc::new(topology), Instant::ZERO);
            client.handle(Instant::ZERO, Input::Received(Socket::Client, requests.as_bytes()));
            client.handle(Instant::ZERO + Duration::from_secs(1), Input::Timer);
            let has_failed = client.output(Socket::Client).starts_with(b"-MASTERDOWN ");
            assert_eq!(has_failed, fails, "{downtime:?}: {requests}");
        }
    }
}
