//! Every loss of the master role, against every state of a client: the connection closes, without an error or a write.

use crate::base::config::server::ServerConfig;
use crate::base::resp::{Batch, Limits, Parser};
use crate::base::session::{Outbox, SessionId, Stop};
use crate::base::stdx::time::Now;
use crate::server::{Action, Input, Server};
use std::sync::Arc;

const SENTINEL: usize = 0;
const FENCE: &str = "VEDETTE FENCE g 2";
const FOLLOW: &str = "VEDETTE FOLLOW g 2 127.0.0.1 1";

#[derive(Default)]
struct Connection {
    id: SessionId,
    outbox: Arc<Outbox>,
    input: Vec<u8>,
    output: Vec<u8>,
    is_blocked: bool,
    is_closed: bool,
}

impl Connection {
    fn run(&mut self, server: &mut Server, now: Now) {
        while !self.is_closed {
            let drained = self.outbox.drain_all(&mut self.output);
            self.is_blocked &= !drained.resumed;
            self.is_closed = drained.close.is_some();
            if self.is_closed || self.is_blocked || self.input.is_empty() {
                return;
            }
            let mut batch = Batch::default();
            batch.fill(&mut Parser::default(), &self.input, &Limits::AFTER_AUTH, usize::MAX).unwrap();
            let turn =
                server.execute_batch(now, self.id, &batch, &self.input, &|| now.mono, &mut self.output);
            self.input.drain(..batch.bytes_of(turn.executed));
            (self.is_blocked, self.is_closed) = (turn.stop == Stop::Blocked, turn.stop == Stop::Close);
        }
    }
}

/// A master with a lease of 100 ms and a down-after of 300 ms.
struct Master {
    server: Server,
    ms: u64,
    connections: Vec<Connection>,
}

impl Master {
    fn new(members: &str, durability: &str) -> Self {
        let server = Server::new(ServerConfig::default(), 1, Now::at_millis(1000));
        let mut master = Master { server, ms: 1000, connections: Vec::new() };
        master.connect();
        master.order(&format!("VEDETTE LEASE g 1 100 0 1 1 {members} {durability} DOWNAFTER 300"));
        master
    }

    fn connect(&mut self) -> usize {
        let outbox = Arc::new(Outbox::default());
        let id = self.server.open_unix(Now::at_millis(self.ms), &"socket".into(), outbox.clone()).unwrap().0;
        self.connections.push(Connection { id, outbox, ..Connection::default() });
        self.connections.len() - 1
    }

    /// Sends requests that `;` separates.
    fn send(&mut self, client: usize, requests: &str) {
        for request in requests.split(';').filter(|request| !request.is_empty()) {
            self.connections[client].input.extend(format!("{request}\r\n").bytes());
        }
        self.settle();
    }

    fn order(&mut self, request: &str) {
        self.send(SENTINEL, request);
        assert!(
            !self.output(SENTINEL).contains("\n-") && !self.output(SENTINEL).starts_with('-'),
            "{request}"
        );
    }

    fn settle(&mut self) {
        let now = Now::at_millis(self.ms);
        self.connections.iter_mut().for_each(|connection| connection.run(&mut self.server, now));
        for action in self.server.take_actions() {
            if let Action::Keep { ticket, .. } = action {
                self.server.handle(now, Input::Kept { ticket, result: Ok(()) }, &mut Vec::new());
            }
        }
        self.connections.iter_mut().for_each(|connection| connection.run(&mut self.server, now));
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.ms += 50;
            let (now, mut actions) = (Now::at_millis(self.ms), Vec::new());
            self.server.handle(now, Input::Tick, &mut actions);
            for action in actions {
                if let Action::Keep { ticket, .. } = action {
                    self.server.handle(now, Input::Kept { ticket, result: Ok(()) }, &mut Vec::new());
                }
            }
            self.settle();
        }
    }

    fn output(&self, client: usize) -> String {
        String::from_utf8_lossy(&self.connections[client].output).into_owned()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    /// Also the first part of a clean shutdown.
    Switchover,
    AbandonedSwitchover,
    Fence,
    Demotion,
    Isolation,
    /// No replica could have replaced the master, so it refuses only writes.
    LostLease,
}

impl Change {
    /// From here on, writes wait.
    fn begin(self, master: &mut Master) {
        match self {
            Change::Switchover | Change::AbandonedSwitchover => master.order("CLIENT PAUSE 60000 WRITE"),
            _ => master.pass(150),
        }
    }

    fn finish(self, master: &mut Master) {
        match self {
            Change::Switchover => [FENCE, FOLLOW].into_iter().for_each(|order| master.order(order)),
            Change::AbandonedSwitchover | Change::Fence => master.order(FENCE),
            Change::Demotion => master.order(FOLLOW),
            Change::Isolation | Change::LostLease => master.pass(2000),
        }
    }
}

/// When the client sends its last request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Timing {
    During,
    After,
    OnNewConnection,
}

/// What a client sends before the change, its last request, and how its output must end.
type Client = (&'static str, &'static str, &'static str);

const WRITERS: [Client; 8] = [
    ("", "SET k 1", ""),
    ("", "PING;SET k 1;PING", ""),
    ("", "BLPOP jobs 0", ""),
    ("MULTI", "SET k 1;EXEC", ""),
    ("", "EVAL \"return redis.call('SET','k',1)\" 0", ""),
    ("", "EVAL \"redis.pcall('SET','k',1) return 1\" 0", ""),
    ("", "MULTI;EVAL \"return redis.call('SET','k',1)\" 0;EXEC", ""),
    ("", "FUNCTION FLUSH", ""),
];

const OTHERS: [Client; 6] = [
    ("BLPOP jobs 0", "", ""),
    ("SUBSCRIBE news", "", ":1\r\n"),
    ("WAIT 1 0", "", ":0\r\n"),
    ("WAITAOF 0 1 0", "", "*2\r\n:0\r\n:0\r\n"),
    ("", "WAIT 1 0", ""),
    ("", "PUBLISH news 1", ""),
];

fn check(change: Change, durability: &str, (setup, request, end): Client, timing: Timing) {
    let mut master =
        Master::new(if change == Change::LostLease { "\"\"" } else { "127.0.0.1:1" }, durability);
    let mut client = master.connect();
    master.send(client, setup);
    change.begin(&mut master);
    if timing == Timing::During {
        master.send(client, request);
    }
    change.finish(&mut master);
    if timing == Timing::OnNewConnection {
        client = master.connect();
        master.send(client, setup);
    }
    if timing != Timing::During {
        master.send(client, request);
    }
    master.pass(1100);
    let output = master.output(client);
    let case = format!("{change:?} {durability} {setup:?} {request:?} {timing:?}: {output:?}");
    assert!(master.connections[client].is_closed, "{case}");
    assert!(!output.lines().any(|line| line.starts_with('-')) && output.ends_with(end), "{case}");
    assert!(master.server.cx.keyspace.is_empty(), "{case}");
    // These would answer the refused request or a later one.
    let has_late_reply = match request {
        "WAIT 1 0" => output.contains(":1"),
        "PING;SET k 1;PING" => output.matches("PONG").count() > 1,
        _ => setup.is_empty() && !request.contains(';') && !output.is_empty(),
    };
    assert!(!has_late_reply, "{case}");
}

#[test]
fn a_master_that_loses_its_role_closes_every_kind_of_client_without_an_error() {
    use Change::*;
    for change in [Switchover, AbandonedSwitchover, Fence, Demotion, Isolation, LostLease] {
        let others = if change == LostLease { &[][..] } else { &OTHERS };
        for durability in ["", "DURABILITY sync ACKS 1"] {
            for &client in WRITERS.iter().chain(others) {
                for timing in [Timing::During, Timing::After, Timing::OnNewConnection] {
                    let is_passive = client.1.is_empty();
                    // A message needs no lease, so the master still delivers it.
                    let is_served = client.1.starts_with("PUBLISH")
                        && timing == Timing::During
                        && !matches!(change, Switchover | AbandonedSwitchover);
                    if !is_served && (!is_passive || timing == Timing::During) {
                        check(change, durability, client, timing);
                    }
                }
            }
        }
    }
}

#[test]
fn a_sentinel_and_a_client_that_chose_a_replica_get_readonly() {
    let mut master = Master::new("127.0.0.1:1", "");
    master.order(FOLLOW);
    master.pass(1100);
    for client in [SENTINEL, master.connect()] {
        master.send(client, "SET k 1");
        assert!(
            master.output(client).ends_with("-READONLY You can't write against a read only replica.\r\n")
        );
        assert!(!master.connections[client].is_closed);
    }
}

#[test]
fn an_operator_can_ask_a_master_without_a_lease_for_its_state() {
    let mut master = Master::new("127.0.0.1:1", "");
    master.pass(2000);
    let operator = master.connect();
    master.send(operator, "ROLE;INFO");
    let output = master.output(operator);
    assert!(output.starts_with("*3\r\n$6\r\nmaster") && output.contains("vedette_vouched:no"), "{output}");
    assert!(!master.connections[operator].is_closed);
}

#[test]
fn a_master_without_a_lease_writes_a_timestamp_for_a_write_but_not_for_a_message() {
    let mut master = Master::new("\"\"", "");
    master.order("REPLCONF vedette-timestamps 1");
    master.pass(200);
    let start = master.server.replication.stream().offset();
    let appended = |master: &Master| {
        let backlog = master.server.replication.stream().backlog().unwrap();
        String::from_utf8_lossy(&backlog.copy_after(start).unwrap()).into_owned()
    };
    master.order("PUBLISH news 1");
    master.pass(50);
    let stream = appended(&master);
    assert!(stream.contains("news") && !stream.contains("vedette-time:"), "{stream:?}");

    // The deletion of moved slots needs no lease.
    master.server.replication.feed(0, &[b"DEL", b"k"]);
    master.pass(50);
    let stream = appended(&master);
    let [now, last_write] = [1300, 1000].map(|ms| Now::at_millis(ms).wall.as_millis());
    assert!(stream.contains(&format!("vedette-time:{now}:{last_write}:")), "{stream:?}");
}

#[test]
fn a_client_that_connects_well_into_an_outage_gets_the_error() {
    for (change, members, is_closed) in [
        (Change::Fence, "127.0.0.1:1", true),
        (Change::Isolation, "127.0.0.1:1", true),
        (Change::LostLease, "\"\"", false),
    ] {
        let mut master = Master::new(members, "");
        let early = master.connect();
        change.finish(&mut master);
        master.pass(6000);
        let late = master.connect();
        [early, late].into_iter().for_each(|client| master.send(client, "SET k 1"));
        assert_eq!(
            (master.output(early).as_str(), master.connections[early].is_closed),
            ("", true),
            "{change:?}"
        );
        assert!(master.output(late).starts_with("-READONLY"), "{change:?}");
        assert_eq!(master.connections[late].is_closed, is_closed, "{change:?}");
    }
}

const READS: [&str; 5] = [
    "GET token",
    "KEYS *",
    "MULTI;GET token;EXEC",
    "EVAL \"return redis.call('GET','token')\" 0",
    "EVAL_RO \"return redis.call('GET','token')\" 0",
];

/// A master with the key `token`. Its lease, with this sync set and these options, has just expired.
fn master_without_lease(members: &str, options: &str) -> Master {
    let mut master = Master::new(members, "");
    master.order(&format!("VEDETTE LEASE g 1 100 1000 1 1 {members} {options} DOWNAFTER 300"));
    master.order("SET token token");
    master.pass(150);
    master
}

#[test]
fn a_master_that_may_have_been_replaced_answers_no_read() {
    for (members, options) in [("127.0.0.1:1", ""), ("\"\"", "SERVERS 127.0.0.1:1")] {
        for read in READS {
            for (is_fenced, delay_ms) in [(false, 0), (false, 500), (false, 7000), (true, 0), (true, 7000)] {
                let mut master = master_without_lease(members, options);
                if is_fenced {
                    master.order(FENCE);
                }
                master.pass(delay_ms);
                let client = master.connect();
                master.send(client, read);
                master.pass(1100);
                let output = master.output(client);
                let case = format!("{members} {options} {read} {is_fenced} {delay_ms}: {output:?}");
                assert!(!output.contains("token") && master.connections[client].is_closed, "{case}");
            }
        }
    }
}

#[test]
fn a_read_waits_for_a_late_lease() {
    for read in READS {
        let mut master = master_without_lease("127.0.0.1:1", "");
        let client = master.connect();
        master.send(client, read);
        assert!(!master.output(client).contains("token"), "{read}");
        master.order(&format!("VEDETTE LEASE g 1 900 {} 1 1 127.0.0.1:1 DOWNAFTER 300", master.ms));
        master.pass(100);
        assert!(master.output(client).contains("token") && !master.connections[client].is_closed, "{read}");
    }
}

#[test]
fn the_only_server_of_a_group_answers_reads_without_a_lease() {
    for delay_ms in [0, 7000] {
        let mut master = master_without_lease("\"\"", "");
        master.pass(delay_ms);
        let client = master.connect();
        master.send(client, "GET token");
        assert_eq!(master.output(client), "$5\r\ntoken\r\n");
    }
}
