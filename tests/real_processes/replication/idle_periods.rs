//! Scheduling of full sync and save slices in virtual time: in idle periods after serving clients, or on
//! ticks.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use vedette::base::config::server::ServerConfig;
use vedette::base::resp::{Batch, Limits, Parser};
use vedette::base::session::{Outbox, SessionId};
use vedette::base::stdx::time::{Duration, Now};
use vedette::server::{Action, Input, Server};

/// A master with 20 MB of data that has started a full sync or a save.
struct Master {
    server: Server,
    now: Now,
    client: SessionId,
    to_replica: Arc<Outbox>,
}

impl Master {
    fn syncing(directives: &str) -> Self {
        Master::with_requests(directives, "REPLCONF capa eof capa psync2\r\nPSYNC ? -1\r\n")
    }

    fn with_requests(directives: &str, requests: &str) -> Self {
        let (mut config, now) = (ServerConfig::default(), Now::at_millis(1_700_000_000_000));
        config.apply_text(directives, "test").unwrap();
        let (mut server, to_replica) = (Server::new(config, 7, now), Arc::new(Outbox::default()));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 5));
        let [client, replica] = [Arc::default(), to_replica.clone()]
            .map(|outbox| server.open(now, address, address, outbox).unwrap().0);
        let mut master = Master { server, now, client, to_replica };
        master.write_kilobytes(20_000);
        master.run(replica, requests);
        master.sent_bytes();
        master
    }

    fn run(&mut self, session: SessionId, requests: &str) {
        let (mut batch, bytes, now) = (Batch::default(), requests.as_bytes(), self.now);
        batch.fill(&mut Parser::default(), bytes, &Limits::AFTER_AUTH, 2).unwrap();
        self.server.execute_batch(now, session, &batch, bytes, &|| now.mono, &mut Vec::new());
    }

    fn write_kilobytes(&mut self, count: usize) {
        (0..count).for_each(|key| self.run(self.client, &format!("SET {key} {}\r\n", "x".repeat(1000))));
    }

    fn sent_bytes(&self) -> usize {
        let mut sent = Vec::new();
        self.to_replica.drain_all(&mut sent);
        sent.len()
    }

    /// Bytes sent in idle periods and on ticks over `milliseconds`, with `idle_steps` idle steps per
    /// millisecond.
    fn pass(&mut self, milliseconds: usize, idle_steps: usize) -> (usize, usize) {
        let (mut when_idle, mut by_ticks) = (0, 0);
        for _ in 0..milliseconds {
            self.now.mono = self.now.mono + Duration::from_millis(1);
            for _ in 0..idle_steps {
                self.server.walk_while_idle(self.now);
                when_idle += self.sent_bytes();
            }
            self.server.handle(self.now, Input::Tick, &mut Vec::new());
            by_ticks += self.sent_bytes();
        }
        (when_idle, by_ticks)
    }
}

#[test]
fn idle_slices_are_paced_and_ticks_take_over() {
    let mut master = Master::syncing("");
    let (when_idle, by_ticks) = master.pass(50, 100);
    assert!((5_000_000..8_000_000).contains(&when_idle) && by_ticks == 0, "{when_idle} and {by_ticks}");
    assert!(master.pass(11, 0).1 > 0);
    master.pass(200, 3);
    assert!(!master.server.is_walking());
}

/// At the slower pace, a large sync would exceed the replica's buffer limit and restart forever.
#[test]
fn ticks_are_not_deferred_while_stream_buffer_is_large() {
    let narrow = "client-output-buffer-limit replica 2mb 0 0\n";
    for (directives, kilobytes, is_urgent) in [("", 800, false), ("", 3000, true), (narrow, 800, true)] {
        let mut master = Master::syncing(directives);
        master.pass(80, 3);
        master.write_kilobytes(kilobytes);
        assert_eq!(master.pass(15, 3).1 > 0, is_urgent, "{kilobytes} kB, {directives}");
    }
}

#[test]
fn long_idle_period_runs_few_slices() {
    let (when_idle, _) = Master::syncing("").pass(1, 100);
    assert!((100_000..300_000).contains(&when_idle), "{when_idle}");
}

#[test]
fn snapshot_does_not_run_ahead_of_stalled_replica() {
    let (mut master, mut slices) = (Master::syncing(""), 0);
    for _ in 0..100 {
        master.now.mono = master.now.mono + Duration::from_millis(1);
        slices += usize::from(master.server.walk_while_idle(master.now));
    }
    assert!((8..32).contains(&slices), "{slices}");
    master.pass(200, 3);
    assert!(!master.server.is_walking());
}

#[test]
fn sync_projected_to_exceed_limit_speeds_up_early() {
    for (limit, is_urgent) in [("3mb", true), ("6mb", false)] {
        let mut master = Master::syncing(&format!("client-output-buffer-limit replica {limit} 0 0\n"));
        // A fifth of the snapshot, and about a fifth of the lower limit.
        master.pass(30, 3);
        master.write_kilobytes(630);
        assert_eq!(master.pass(15, 3).1 > 0, is_urgent, "{limit}");
    }
}

/// Parts produced in idle periods and on ticks over `milliseconds`, with an instantaneous disk.
fn parts(master: &mut Master, milliseconds: usize, has_idle_periods: bool) -> (usize, usize) {
    let count =
        |actions: Vec<Action>| actions.iter().filter(|it| matches!(it, Action::SnapshotPart { .. })).count();
    let (mut when_idle, mut by_ticks) = (Vec::new(), Vec::new());
    for _ in 0..milliseconds {
        master.now.mono = master.now.mono + Duration::from_millis(1);
        if has_idle_periods {
            master.server.walk_while_idle(master.now);
            when_idle.extend(master.server.take_actions());
        }
        master.server.handle(master.now, Input::SnapshotPartWritten, &mut by_ticks);
    }
    (count(when_idle), count(by_ticks))
}

#[test]
fn bgsave_uses_idle_periods_and_finishes_without_them() {
    let mut master = Master::with_requests("", "BGSAVE\r\n");
    assert_eq!(parts(&mut master, 50, true), (50, 0));
    parts(&mut master, 300, false);
    assert!(!master.server.is_walking());
}

#[test]
fn idle_pacing_does_not_slow_blocking_save() {
    let (when_idle, by_ticks) = parts(&mut Master::with_requests("", "SAVE\r\n"), 50, true);
    assert!(when_idle == 0 && by_ticks > 0, "{when_idle} and {by_ticks}");
}

#[test]
fn idle_slices_do_not_outrun_disk() {
    let (mut master, mut slices) = (Master::with_requests("", "BGSAVE\r\n"), 0);
    for _ in 0..100 {
        master.now.mono = master.now.mono + Duration::from_millis(1);
        slices += usize::from(master.server.walk_while_idle(master.now));
    }
    assert_eq!(slices, 1);
}
