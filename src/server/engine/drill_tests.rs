//! A master injects a drill's fault only once its replicas have every write, and makes no further one by itself.

use crate::base::config::server::ServerConfig;
use crate::base::model::Address;
use crate::base::resp::{Batch, Limits, Parser};
use crate::base::session::{Outbox, SessionId};
use crate::base::stdx::time::Now;
use crate::server::{Action, Input, Server};
use std::sync::Arc;

struct Master {
    server: Server,
    now: Now,
    application: SessionId,
    sentinel: SessionId,
    replica: SessionId,
}

impl Master {
    /// With one write that the replica has not acknowledged.
    fn new() -> Self {
        let now = Now::at_millis(1000);
        let config = ServerConfig { enable_drill_command: "yes".into(), ..ServerConfig::default() };
        let mut server = Server::new(config, 1, now);
        let [application, sentinel, replica, first_replica] =
            [(); 4].map(|()| server.open_unix(now, &"socket".into(), Arc::new(Outbox::default())).unwrap().0);
        let mut master = Master { server, now, application, sentinel, replica };
        // This starts the backlog, so that the second replica is online without a snapshot.
        master.run(first_replica, "PSYNC ? -1");
        let stream = master.server.replication.stream();
        let resume = format!("PSYNC {} {}", stream.replid(), stream.offset() + 1);
        master.run(replica, &resume);
        let supervision = master.server.replication.supervision_mut();
        (supervision.group, supervision.set) = ("g".to_owned(), vec![Address::new("replica", 1)]);
        assert!(master.accepts_write());
        master
    }

    fn run(&mut self, session: SessionId, line: &str) -> String {
        let (request, mut batch, mut out) = (format!("{line}\r\n"), Batch::default(), Vec::new());
        batch.fill(&mut Parser::default(), request.as_bytes(), &Limits::AFTER_AUTH, usize::MAX).unwrap();
        let now = self.now;
        self.server.execute_batch(now, session, &batch, request.as_bytes(), &|| now.mono, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    fn accepts_write(&mut self) -> bool {
        self.run(self.application, "SET a 1") == "+OK\r\n"
    }

    fn acknowledge_all(&mut self) {
        let offset = self.server.replication.stream().offset();
        self.run(self.replica, &format!("REPLCONF ACK {offset}"));
    }

    fn injects_fault_at(&mut self, ms: u64) -> bool {
        let mut actions = Vec::new();
        self.now = Now::at_millis(ms);
        self.server.handle(self.now, Input::Tick, &mut actions);
        actions.iter().any(|action| matches!(action, Action::Crash | Action::Stall { .. }))
    }
}

#[test]
fn fault_waits_for_the_replicas_while_writes_are_paused() {
    for (fault, resumes) in [("CRASH", false), ("HANG 6000", true)] {
        let mut master = Master::new();
        assert_eq!(master.run(master.sentinel, &format!("VEDETTE DRILL g 0 {fault}")), "");
        assert_eq!(master.run(master.application, "CLIENT UNPAUSE"), "+OK\r\n");
        assert!(!master.injects_fault_at(1500) && !master.accepts_write(), "{fault}");
        master.acknowledge_all();
        assert!(master.injects_fault_at(1600), "{fault}");
        assert!(!master.injects_fault_at(7500) && !master.accepts_write(), "{fault}");
        assert!(!master.injects_fault_at(7600));
        assert_eq!(master.accepts_write(), resumes, "{fault}");
    }
}

#[test]
fn master_gives_up_by_itself_if_a_replica_stays_behind() {
    let mut master = Master::new();
    master.run(master.sentinel, "VEDETTE DRILL g 0 CRASH");
    assert!(master.run(master.application, "VEDETTE DRILL g 0 CRASH").contains("another drill"));
    assert!(!master.injects_fault_at(2900) && !master.accepts_write());
    assert!(!master.injects_fault_at(3000) && master.accepts_write());
    master.acknowledge_all();
    assert!(!master.injects_fault_at(3100));
}

#[test]
fn reads_after_a_hang_add_nothing_to_the_stream() {
    let mut master = Master::new();
    let client = master.application;
    master.run(client, "SET lock held PX 500");
    master.now = Now::at_millis(7000);
    master.server.gate().set_lease_end(Now::at_millis(3000).mono);
    let offset = master.server.replication.stream().offset();
    assert_eq!(master.run(client, "WATCH lock"), "+OK\r\n");
    assert_eq!(master.run(client, "MULTI\r\nGET lock\r\nEXEC"), "+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n");
    assert_eq!(master.server.replication.stream().offset(), offset);
    assert!(master.server.cx.keyspace.entry(0, b"lock").is_some());
}

#[test]
fn removal_of_a_watched_key_aborts_only_if_it_expired_after_the_watch() {
    for (watch_at_ms, reply) in [(1400, "*-1\r\n"), (1600, "*0\r\n")] {
        let mut master = Master::new();
        let client = master.application;
        master.run(client, "SET lock held PX 500");
        master.now = Now::at_millis(watch_at_ms);
        master.run(client, "WATCH lock");
        master.now = Now::at_millis(1700);
        assert_eq!(master.run(client, "GET lock\r\nMULTI"), "$-1\r\n+OK\r\n");
        assert!(master.server.cx.keyspace.entry(0, b"lock").is_none());
        assert_eq!(master.run(client, "EXEC"), reply);
    }
}
