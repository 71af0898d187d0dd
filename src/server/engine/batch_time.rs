//! The time during a batch of requests. It advances between requests, so that an expiry time or a timeout counts from
//! its own command, and not from the start of a slow command before it. Within a transaction or a script it stands still.

use crate::base::stdx::time::{Duration, Instant, Now};

/// Takes the time from the stopwatch reading that the command statistics need in any case.
pub(super) struct BatchTime<'a> {
    began: Now,
    last_reading: Instant,
    stopwatch: &'a dyn Fn() -> Instant,
}

impl<'a> BatchTime<'a> {
    pub(super) fn new(now: Now, stopwatch: &'a dyn Fn() -> Instant) -> Self {
        BatchTime { began: now, last_reading: now.mono, stopwatch }
    }

    /// The time at which the last command ended.
    #[inline]
    pub(super) fn now(&self) -> Now {
        // Counted from the start, because commands shorter than a millisecond would otherwise never add up.
        self.began.advanced_to(self.last_reading)
    }

    /// Call after each command. Returns how long it took.
    #[inline]
    pub(super) fn lap(&mut self) -> Duration {
        let started = std::mem::replace(&mut self.last_reading, (self.stopwatch)());
        self.last_reading.since(started)
    }
}

#[cfg(test)]
mod tests {
    use crate::base::config::server::ServerConfig;
    use crate::base::model::Address;
    use crate::base::resp::{Batch, Limits, Parser, encode};
    use crate::base::session::Outbox;
    use crate::base::stdx::time::{Instant, Now};
    use crate::server::Server;
    use std::cell::Cell;
    use std::sync::Arc;

    const START: Now = Now::at_millis(1000);

    /// Runs `requests` as one batch of a new session. The stopwatch advances by `step_us` on each reading.
    fn run(server: &mut Server, requests: &str, step_us: u64) -> Arc<Outbox> {
        let (outbox, mut batch) = (Arc::new(Outbox::default()), Batch::default());
        let id = server.open_unix(START, &"socket".into(), outbox.clone()).unwrap().0;
        batch.fill(&mut Parser::default(), requests.as_bytes(), &Limits::AFTER_AUTH, usize::MAX).unwrap();
        let us = Cell::new(START.mono.as_micros());
        let stopwatch = || Instant::from_micros(us.replace(us.get() + step_us) + step_us);
        server.execute_batch(START, id, &batch, requests.as_bytes(), &stopwatch, &mut Vec::new());
        outbox
    }

    fn expiry_after_start_ms(server: &Server, key: &str) -> u64 {
        server.cx.keyspace.entry(0, key.as_bytes()).unwrap().expire_at_ms().unwrap() - START.wall.as_millis()
    }

    fn after_a_slow_command() -> Instant {
        Instant::from_millis(START.mono.as_millis() + 800)
    }

    #[test]
    fn expiry_counts_from_its_own_request() {
        for (earlier, step_us, want_ms) in [(0, 800_000, 500), (1, 800_000, 1300), (100, 900, 590)] {
            let mut server = Server::new(ServerConfig::default(), 1, START);
            run(&mut server, &("PING\r\n".repeat(earlier) + "SET lock a PX 500\r\n"), step_us);
            assert_eq!(expiry_after_start_ms(&server, "lock"), want_ms);
        }
    }

    #[test]
    fn timeout_counts_from_its_own_request() {
        let mut server = Server::new(ServerConfig::default(), 1, START);
        run(&mut server, "PING\r\nBLPOP jobs 0.5\r\n", 800_000);
        assert_eq!(server.blocking.next_deadline(), Some(Instant::from_millis(2300)));
    }

    #[test]
    fn woken_client_runs_after_the_command_that_woke_it() {
        let mut server = Server::new(ServerConfig::default(), 1, START);
        let worker = run(&mut server, "BLPOP jobs 0\r\n", 0);
        server.set_script_clock(after_a_slow_command);
        run(&mut server, "MULTI\r\nRPUSH jobs expired\r\nPEXPIRE jobs 500\r\nEXEC\r\n", 0);
        assert_eq!((worker.take().0, server.blocking.len()), ("".into(), 1));
    }

    /// Masters before Redis 7.0 replicate relative expiry times.
    #[test]
    fn time_advances_in_the_replication_stream_but_not_in_its_transactions() {
        let mut server = Server::new(ServerConfig::default(), 1, START);
        server.become_replica(START, Address::new("127.0.0.1", 1), false);
        server.set_script_clock(after_a_slow_command);
        let mut stream = Vec::new();
        for line in ["MULTI", "SET slow 1", "SET inside 1 PX 5000", "EXEC", "SET behind 1 PX 5000"] {
            encode::command(&mut stream, &line.split(' ').collect::<Vec<_>>());
        }
        server.link_stream(START, server.replication.generation(), &stream).unwrap();
        assert_eq!(["inside", "behind"].map(|key| expiry_after_start_ms(&server, key)), [5000, 5800]);
    }
}
