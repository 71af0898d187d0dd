//! Sessions and completion records. The tests speak the proxy's protocol to servers directly.

use super::support::sync_group;
use crate::support::bench::Bench;
use crate::support::fleet::info_field;
use crate::support::{DEADLINE, Process, eventually};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use vedette::base::resp::Reply;
use vedette::server::Action;

const ATTACH: &str = "VPROXY ATTACH 1 127.0.0.1:7";
const UNKNOWN: &str = "-NOSESSION no such session";
const FIXTURE: &[u8] = include_bytes!("../../released/level-8/sessions.resp");

pub(super) fn open(token: u32) -> String {
    format!("VPROXY OPEN {token:032x}")
}

pub(super) fn resume(token: u32, attempt: u32, answered: u64, established: u32) -> String {
    format!("VPROXY RESUME {token:032x} {attempt} {answered} {established}")
}

/// In requests and replies, `|` separates lines.
fn lines(text: &str) -> String {
    text.replace('|', "\r\n") + "\r\n"
}

pub(super) struct Link(BufReader<TcpStream>);

impl Link {
    pub(super) fn plain(port: u16) -> Link {
        let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        Link(BufReader::new(socket))
    }

    pub(super) fn attach(port: u16) -> Link {
        let mut link = Link::plain(port);
        assert!(link.send(ATTACH).line().starts_with("+OK"));
        link
    }

    fn open(port: u16, token: u32) -> Link {
        let mut link = Link::attach(port);
        assert!(link.send(&open(token)).line().starts_with("+OK"));
        link
    }

    pub(super) fn send(&mut self, requests: &str) -> &mut Self {
        self.0.get_mut().write_all(lines(requests).as_bytes()).unwrap();
        self
    }

    /// Empty at the end of the connection.
    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// The snapshot that a new replica gets.
    pub(super) fn full_sync(&mut self) -> Vec<u8> {
        self.send("PSYNC ? -1");
        let length = loop {
            assert!(!self.0.fill_buf().unwrap().is_empty(), "the server closed before its snapshot");
            if let Some(length) = self.line().strip_prefix('$') {
                break length.parse().unwrap();
            }
        };
        let mut snapshot = vec![0; length];
        self.0.read_exact(&mut snapshot).unwrap();
        snapshot
    }

    #[track_caller]
    pub(super) fn expect(&mut self, replies: &str) -> &mut Self {
        for expected in replies.split('|') {
            assert_eq!(self.line(), expected, "in {replies}");
        }
        self
    }
}

pub(super) fn await_field(port: u16, field: &str, value: &str) {
    eventually(&format!("{field} is {value}"), || info_field(port, field).as_deref() == Some(value));
}

pub(super) fn follow(replica: &Process, master: &Process) {
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    await_field(replica.port, "master_link_status", "up");
}

pub(super) fn promote(replica: &Process) {
    assert!(replica.connect().line("REPLICAOF NO ONE").is_ok());
}

pub(super) fn pair(directives: &[&str]) -> (Process, Process) {
    let (master, replica) = (Process::vedette(directives), Process::vedette(directives));
    follow(&replica, &master);
    (master, replica)
}

pub(super) fn await_replica(master: &Process) {
    Link::plain(master.port).send("WAIT 1 0").expect(":1");
}

pub(super) fn ask(bench: &mut Bench, requests: &str) -> String {
    String::from_utf8(bench.feed(lines(requests).as_bytes())).unwrap().trim_end().replace("\r\n", "|")
}

pub(super) fn ask_on_new_link(bench: &mut Bench, requests: &str) -> String {
    bench.reconnect();
    assert!(ask(bench, ATTACH).starts_with("+OK"));
    ask(bench, requests)
}

fn stat(bench: &mut Bench, name: &str) -> usize {
    let info = ask_on_new_link(bench, "INFO stats");
    info.split('|').find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
}

pub(super) fn promoted_after(stream: &[u8]) -> Bench {
    let mut bench = Bench::new();
    ask(&mut bench, "REPLICAOF 127.0.0.1 9");
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    bench.server.link_stream(bench.now, generation.unwrap(), stream).unwrap();
    ask(&mut bench, "REPLICAOF NO ONE");
    bench
}

#[test]
fn version_1_is_read_and_written() {
    let bench = &mut promoted_after(FIXTURE);
    assert_eq!(ask_on_new_link(bench, &resume(1, 1, 0, 0)), "+RESUMED 3 async|$-1|@W|:1|@W|:2");
    assert!(ask_on_new_link(bench, &resume(2, 2, 300, 1)).starts_with("-ENDED"));
    assert_eq!(ask_on_new_link(bench, &resume(3, 1, 0, 0)), UNKNOWN);
    assert_eq!(ask_on_new_link(bench, &resume(4, 3, 297, 2)), "+RESUMED 300 async|@L|@L|@W|+OK");

    let master = Process::vedette(&["--repl-ping-replica-period", "3600"]);
    let mut replica = Link::plain(master.port);
    replica.send("SYNC");
    let header = (0..100).map(|_| replica.line()).find(|line| !line.is_empty()).unwrap();
    replica.0.read_exact(&mut vec![0; header[1..].parse().unwrap()]).unwrap();
    Link::open(master.port, 1).send("GET n|INCR n|INCR n|GET n").expect("$-1|@W|:1|@W|:2|$1|2");
    let mut stream = vec![0; FIXTURE.windows(4).position(|it| it == b"EXEC").unwrap()];
    replica.0.read_exact(&mut stream).unwrap();
    assert_eq!(stream, FIXTURE[..stream.len()]);
}

#[test]
fn successor_has_the_reply_of_every_kind_of_write() {
    let (master, replica) = pair(&["--save", "3600 1"]);
    let stock = Process::redis(&[]);
    follow(&stock, &master);
    let mut monitor = replica.connect();
    assert!(monitor.line("MONITOR").is_ok());
    let (mut worker, mut client) = (Link::open(master.port, 1), Link::open(master.port, 2));
    worker.send("BLPOP jobs 0.01").expect("*-1").send("BLPOP jobs 0");
    await_field(master.port, "blocked_clients", "1");
    let replies = "@W|+OK|@W|+OK|$1|v|@W|:1|:0|+OK|+QUEUED|+QUEUED|@W|*2|:1|:2|@W|:4|@W|:1|@W|:5";
    client
        .send("SET k v|FLUSHALL")
        .expect("@W|+OK|@W|+OK")
        .send(
            "SET k v|GET k|DEL k|DEL k|MULTI|INCR n|INCR n|EXEC|\
             EVAL \"redis.call('incr','n') return redis.call('incr','n')\" 0|RPUSH jobs a|INCR n|GET n",
        )
        .expect(&replies["@W|+OK|".len()..])
        .expect("$1|5");
    worker.expect("@W|*2|$4|jobs|$1|a");
    Link::plain(master.port).send("SET last 1|WAIT 2 0").expect("+OK|:2");
    Link::plain(stock.port).send("GET n|EXISTS jobs k").expect("$1|5|:0");
    assert!(
        !String::from_utf8_lossy(&monitor.bytes_until(b"\"last\" \"1\"\r\n")).contains("vedette-session")
    );

    assert!(Link::attach(replica.port).send(&resume(2, 1, 1, 0)).line().starts_with("@R READONLY"));
    promote(&replica);
    Link::attach(replica.port).send(&resume(1, 1, 0, 0)).expect("+RESUMED 2 async|*-1|@W|*2|$4|jobs|$1|a");
    let mut client = Link::attach(replica.port);
    client.send(&resume(2, 2, 1, 0)).expect("+RESUMED 13 async").expect(replies);
    client.send("WAIT 1 1|INCR n").expect(":0|@W|:6");
    // The old master has not seen that resume, so its numbers may belong to other requests.
    Link::attach(master.port).send(&resume(2, 3, 13, 2)).expect(UNKNOWN);

    let synced = Process::vedette(&[]);
    follow(&synced, &replica);
    client.send("WAIT 1 0").expect(":1");
    promote(&synced);
    Link::attach(synced.port).send(&resume(2, 4, 13, 2)).expect("+RESUMED 15 async|:0|@W|:6");
}

#[test]
fn long_script_is_recorded_after_its_link_has_closed() {
    let (master, replica) = pair(&["--busy-reply-threshold", "1"]);
    let script =
        "EVAL \"redis.call('incr','n') local t = os.clock() while os.clock() < t + 0.2 do end return 7\" 0";
    let transaction = format!("MULTI|INCR n|{script}|{script}|EXEC");
    let replies = ["+RESUMED 1 async|@W|:7", "+RESUMED 5 async|+OK|+QUEUED|+QUEUED|+QUEUED|@W|*3|:2|:7|:7"];
    for (token, requests, count) in [(0, script, 1), (1, transaction.as_str(), 4)] {
        Link::open(master.port, token).send(requests);
        eventually("the script ends", || master.connect().line("DECRBY n 0") == Reply::Integer(count));
    }
    Link::open(master.port, 2).send(script).expect("@W|:7");
    await_replica(&master);
    promote(&replica);
    for (token, replies) in (0..).zip(replies) {
        Link::attach(replica.port).send(&resume(token, 1, 0, 0)).expect(replies);
    }
}

#[test]
fn demotion_inside_a_transaction_ends_the_session() {
    let (master, other) = pair(&[]);
    let requests = format!("MULTI|INCR n|REPLICAOF 127.0.0.1 {}|REPLICAOF NO ONE|EXEC", other.port);
    Link::open(master.port, 1).send(&requests).expect("+OK|+QUEUED|+QUEUED|+QUEUED|@W|*3|:1");
    Link::attach(master.port).send(&resume(1, 1, 0, 0)).expect(UNKNOWN);
}

#[test]
fn only_the_owners_newest_link_has_the_session() {
    let server = Process::vedette(&[]);
    let mut admin = Link::plain(server.port);
    admin.send("ACL SETUSER other on >pw +@all ~*").expect("+OK");
    let mut first = Link::open(server.port, 1);
    first.send("INCR n|BLPOP jobs 0|INCR n").expect("@W|:1");
    Link::attach(server.port).send("AUTH other pw").expect("+OK").send(&resume(1, 9, 0, 0)).expect(UNKNOWN);
    Link::attach(server.port).send(&open(1)).expect(UNKNOWN);

    let mut second = Link::attach(server.port);
    second.send(&format!("{}|RPUSH jobs a", resume(1, 2, 0, 0))).expect("+RESUMED 1 async|@W|:1|@W|:1");
    Link::attach(server.port).send(&resume(1, 1, 0, 0)).expect(UNKNOWN);
    first.expect("");
    second.send("LLEN jobs|GET n").expect(":1|$1|1");

    admin.send("CLIENT KILL TYPE normal").line();
    await_field(server.port, "proxy_sessions_detached", "1");
    assert!(Link::attach(server.port).send(&resume(1, 3, 0, 2)).line().starts_with("-ENDED"));
}

#[test]
fn restart_keeps_sessions_unless_records_may_be_missing() {
    let (mut server, _replica) = pair(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut link = Link::open(server.port, 1);
    link.send("ECHO private|INCR n").expect("$7|private|@W|:1");
    server.connect().line("BGREWRITEAOF");
    await_field(server.port, "aof_rewrite_scheduled", "0");
    await_field(server.port, "aof_rewrite_in_progress", "0");
    link.send("INCR n").expect("@W|:2");
    assert!(server.connect().line("SAVE").is_ok());
    let snapshot = fs::read(server.path("dump.rdb")).unwrap();
    assert!(!String::from_utf8_lossy(&snapshot).contains("private"));
    let replies = "+RESUMED 3 async|$7|private|@W|:1|@W|:2";
    server.kill();
    server.restart();
    Link::attach(server.port).send(&resume(1, 1, 0, 0)).expect(replies);

    // What an earlier release appends as a replica.
    let offset: u64 = info_field(server.port, "master_repl_offset").unwrap().parse().unwrap();
    server.kill();
    let files = fs::read_dir(server.path("appendonlydir")).unwrap().map(|file| file.unwrap().path());
    let log = files.filter(|path| path.to_string_lossy().ends_with("incr.aof")).max().unwrap();
    let tail = lines(&format!("*2|$4|INCR|$1|n|#P:{}:0", offset + 150));
    fs::File::options().append(true).open(log).unwrap().write_all(tail.as_bytes()).unwrap();
    server.restart();
    Link::attach(server.port).send(&resume(1, 2, 3, 1)).expect(UNKNOWN).send("GET n").expect("$1|3");

    let mut backup = Vec::new();
    vedette::data::backup::copy_snapshot(snapshot.as_slice(), None, &mut backup, || ()).unwrap();
    for (file, replies) in [(snapshot, replies), (backup, UNKNOWN)] {
        server.kill();
        fs::write(server.path("dump.rdb"), file).unwrap();
        server.restart_with(&["--appendonly", "no"]);
        Link::attach(server.port).send(&resume(1, 1, 0, 0)).expect(replies).send("GET n").expect("$1|2");
    }
}

#[test]
fn replicas_free_confirmed_replies_and_ended_sessions() {
    let (master, replica) = pair(&[]);
    let mut link = Link::open(master.port, 1);
    let text = "x".repeat(2000);
    link.send(&format!("ECHO {text}|INCR n|WAIT 1 0")).expect(&format!("$2000|{text}|@W|:1|:1"));
    assert_ne!(info_field(replica.port, "proxy_reply_bytes").unwrap(), "0");
    link.send("VPROXY ACK 3");
    await_field(replica.port, "proxy_reply_bytes", "0");
    await_field(master.port, "proxy_reply_bytes", "0");
    link.send("VPROXY END");
    await_field(replica.port, "proxy_sessions", "0");
}

#[test]
fn replies_and_sessions_are_bounded() {
    let bench = &mut Bench::new();
    ask(
        bench,
        "SETRANGE large 17000000 x|SETRANGE page 2000000 x|SETRANGE medium 900000 x|CONFIG SET maxclients 40",
    );
    ask_on_new_link(bench, &format!("{}|GETDEL large|GETEX page EX 9999|INCR n", open(0)));
    assert_eq!(ask_on_new_link(bench, &resume(0, 1, 0, 0)), "+RESUMED 3 async|@L|@L|@W|:1");
    for token in 1..=20 {
        ask_on_new_link(bench, &open(token));
        (0..25).for_each(|_| drop(bench.feed(b"GET medium\r\nINCR n\r\n")));
        assert!(stat(bench, "proxy_reply_bytes") < (20 * token as usize).min(266) << 20);
    }
    assert_eq!(ask_on_new_link(bench, &resume(20, 1, 49, 0)), "+RESUMED 50 async|@W|:501");

    (21..200).for_each(|token| assert_eq!(ask_on_new_link(bench, &open(token)), "+OK async"));
    assert!((40..=80).contains(&stat(bench, "proxy_sessions")));
    (0..590).for_each(|_| drop(bench.tick()));
    assert_eq!(ask_on_new_link(bench, &resume(199, 1, 0, 0)), "+RESUMED 0 async");
    (0..700).for_each(|_| drop(bench.tick()));
    assert_eq!((stat(bench, "proxy_sessions"), stat(bench, "proxy_reply_bytes")), (1, 0));
}

#[test]
fn synchronous_master_answers_open_and_resume_after_their_commit() {
    let fleet = sync_group();
    let master = fleet.master().unwrap();
    Link::open(master, 1).send("INCR n").expect("@W|:1");
    let mut links = [Link::attach(master), Link::attach(master)];
    let replicas = || fleet.data.iter().filter(|server| server.port != master);
    replicas().for_each(|replica| replica.stop());
    for (link, request) in links.iter_mut().zip([open(2), resume(1, 1, 0, 0)]) {
        let socket = link.send(&request).0.get_ref();
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert!(socket.peek(&mut [0]).is_err(), "{request} was answered without a replica");
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
    }
    replicas().for_each(|replica| replica.resume());
    links[0].expect("+OK sync");
    links[1].expect("+RESUMED 1 sync|@W|:1");
}

#[test]
fn a_string_that_is_sent_without_a_copy_counts_as_a_large_read() {
    let fleet = super::support::group("async").nodes(1).start();
    let (port, large) = (fleet.data[0].port, "v".repeat(2 << 20));
    assert!(crate::support::Wire::connect(port).ask(&["SET", "large", &large]).is_ok());
    let mut link = Link::attach(port);
    link.send("VPROXY DELAY 160").send(&open(1)).expect("+OK async");
    link.send("GET large|INCR n").expect(&format!("${}|{large}|@A", large.len()));
    link.send("VPROXY ACK 1").expect("@W|:1");
}

#[test]
fn a_write_waits_for_the_ack_of_a_large_read_and_rejoin_needs_every_reply() {
    let fleet = super::support::group("async").nodes(1).start();
    let (port, large) = (fleet.data[0].port, "v".repeat(200));
    let mut link = Link::attach(port);
    link.send("VPROXY DELAY 160").send(&open(1)).expect("+OK async");
    link.send(&format!("ECHO small|INCR n|ECHO {large}|INCR n|GET n"));
    link.expect(&format!("$5|small|@W|:1|$200|{large}|@A"));
    link.send("VPROXY ACK 2").expect("@A");
    Link::plain(port).send("GET n").expect("$1|1");
    link.send("INCR n|VPROXY ACK 3").expect("@W|:2|$1|2|@W|:3");

    let rejoin = |answered| resume(1, 1, answered, 0).replace("RESUME", "REJOIN") + "|INCR n";
    Link::attach(port).send(&rejoin(5)).expect("@R NOSESSION");
    Link::attach(port).send(&rejoin(6)).expect("+RESUMED 6 async|@W|:4");
    assert_eq!(link.line(), "");
}
