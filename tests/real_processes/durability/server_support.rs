//! A real master for which the test plays the sentinel and the replicas, so that it controls every commit.

use crate::replication::info;
use crate::support::{Process, Wire, eventually};
use std::time::Duration;
use vedette::base::resp::Reply;

/// Sends two leases of 60 s, because the first one has no stamp to echo. `terms` starts with the quorum.
#[track_caller]
pub fn grant(wire: &mut Wire, group: &str, epoch: u64, terms: &str) {
    let mut stamp = 0;
    for _ in 0..2 {
        let reply = wire.line(&format!("VEDETTE LEASE {group} {epoch} 60000 {stamp} {terms}"));
        stamp =
            reply.as_array().and_then(|items| items[0].as_integer()).unwrap_or_else(|| panic!("{reply:?}"));
    }
}

pub fn number(wire: &mut Wire, field: &str) -> u64 {
    info(wire, field).and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("INFO has no {field}"))
}

/// A replica that reads nothing and acknowledges what the test says. Its address is `127.0.0.1:<port>`.
pub struct MockReplica(Wire);

impl MockReplica {
    pub fn attach(master: &Process, port: u16, epoch: u64) -> MockReplica {
        let mut wire = master.connect();
        let (replid, offset) =
            (info(&mut wire, "master_replid").unwrap(), number(&mut wire, "master_repl_offset"));
        assert!(wire.line(&format!("REPLCONF listening-port {port}")).is_ok());
        assert_eq!(wire.line(&format!("REPLCONF vedette-epoch {epoch}")).error(), None);
        assert_eq!(wire.line(&format!("PSYNC {replid} {}", offset + 1)).as_str(), Some("CONTINUE"));
        MockReplica(wire)
    }

    pub fn acknowledge(&mut self, offset: u64) {
        self.0.send(&["REPLCONF", "ACK", &offset.to_string()]);
    }

    pub fn acknowledge_fsync(&mut self, offset: u64, fsynced: u64) {
        self.0.send(&["REPLCONF", "ACK", &offset.to_string(), "FACK", &fsynced.to_string()]);
    }
}

/// The master of group `g`, whose sync set has the members on ports 1 and 2.
pub struct Master {
    pub process: Process,
    pub sentinel: Wire,
    pub replicas: [MockReplica; 2],
    version: u64,
    pub epoch: u64,
    pub down_after_ms: u64,
}

impl Master {
    pub fn start(mode: &str, directives: &[&str]) -> Master {
        let process = Process::vedette(&[&["--enable-debug-command", "yes"], directives].concat());
        let mut sentinel = process.connect();
        grant(&mut sentinel, "g", 1, "1 1 127.0.0.1:1,127.0.0.1:2");
        let replicas = [1, 2].map(|port| MockReplica::attach(&process, port, 1));
        let mut master = Master { process, sentinel, replicas, version: 1, epoch: 1, down_after_ms: 600_000 };
        master.set_terms(mode, 1);
        master
    }

    /// Sends the next version of the sync set.
    pub fn set_terms(&mut self, mode: &str, acks: usize) {
        self.version += 1;
        let Master { version, down_after_ms, .. } = self;
        let quorum = acks.max(1);
        let terms = format!(
            "{quorum} {version} 127.0.0.1:1,127.0.0.1:2 DURABILITY {mode} ACKS {acks} DOWNAFTER {down_after_ms}"
        );
        grant(&mut self.sentinel, "g", self.epoch, &terms);
    }

    pub fn connect(&self) -> Wire {
        self.process.connect()
    }

    pub fn offset(&mut self) -> u64 {
        number(&mut self.sentinel, "master_repl_offset")
    }

    /// Acknowledges everything that has been executed.
    pub fn commit(&mut self) {
        let offset = self.offset();
        self.replicas[0].acknowledge_fsync(offset, offset);
    }

    /// Sends a write and returns once it is executed. Its reply is left unread.
    pub fn execute(&mut self, client: &mut Wire, args: &[&str]) {
        let before = number(&mut self.sentinel, "vedette_wrote");
        client.send(args);
        eventually("the write is executed", || number(&mut self.sentinel, "vedette_wrote") > before);
    }

    /// Runs a write to completion.
    pub fn write(&mut self, line: &str) -> Reply {
        let mut client = self.connect();
        self.execute(&mut client, &line.split(' ').collect::<Vec<_>>());
        self.commit();
        client.next().expect("a reply")
    }

    pub fn await_state(&mut self, state: &str) {
        eventually(state, || info(&mut self.sentinel, "vedette_commit_state").as_deref() == Some(state));
    }
}

#[track_caller]
pub fn assert_silent<'a>(clients: impl IntoIterator<Item = &'a mut Wire>) {
    let mut wait = Duration::from_millis(150);
    for (index, client) in clients.into_iter().enumerate() {
        assert!(client.is_silent_for(wait), "client {index} got {:?}", client.next());
        wait = Duration::from_millis(1);
    }
}

#[track_caller]
pub fn assert_error(reply: &Reply, prefix: &str) {
    assert!(reply.error().is_some_and(|error| error.starts_with(prefix)), "expected {prefix}, got {reply:?}");
}
