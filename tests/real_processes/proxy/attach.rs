//! The server's side of attached links. The test plays the proxy, and where needed the sentinel.

use crate::cluster::mock_sentinel::{MockCluster, await_blocked, key_in_slot, report};
use crate::support::{DEADLINE, Process, eventually};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use vedette::base::model::cluster::{ExportPhase, SlotSet};
use vedette::base::resp::proxy::{AddressTrust, AttachReply, Attached, scan_slot};

const LOCAL: &str = "127.0.0.1:7";
/// Only reported to servers, never connected to.
const REMOTE: &str = "192.0.2.1:7";

struct Link(BufReader<TcpStream>);

impl Link {
    fn connect(server: &Process) -> Link {
        let stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Link(BufReader::new(stream))
    }

    fn attach(server: &Process, args: &str) -> (Link, Attached) {
        let mut link = Link::connect(server);
        let line = link.send(&format!("VPROXY ATTACH 1 {args}")).line();
        let Some(AttachReply::Attached(facts)) = AttachReply::parse(line.as_bytes()) else {
            panic!("{line}")
        };
        (link, facts)
    }

    fn to(server: &Process) -> Link {
        Link::attach(server, LOCAL).0
    }

    /// Sends inline requests, which `; ` separates, in one write.
    fn send(&mut self, requests: &str) -> &mut Link {
        self.0.get_mut().write_all((requests.replace("; ", "\r\n") + "\r\n").as_bytes()).unwrap();
        self
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        if self.0.read_line(&mut line).unwrap() == 0 { "EOF".into() } else { line.trim_end().into() }
    }

    /// Each of the next lines must start with the words of one item.
    #[track_caller]
    fn gets(&mut self, items: &str) {
        for item in items.split("; ") {
            let line = self.line();
            assert!(format!("{line} ").starts_with(&format!("{item} ")), "{line:?} instead of {item:?}");
        }
    }

    fn bulk(&mut self) -> String {
        assert!(self.line().starts_with('$'));
        self.line()
    }

    fn bulks(&mut self) -> Vec<String> {
        let count: usize = self.line()[1..].parse().unwrap();
        (0..count).map(|_| self.bulk()).collect()
    }
}

#[track_caller]
fn run(server: &Process, line: &str) {
    assert_eq!(server.connect().line(line).error(), None, "{line}");
}

/// `rule` follows the sync set in `VEDETTE LEASE`.
fn lease(master: &Process, group: &str, replica: &Process, rule: &str) {
    let (mut wire, mut stamp, set) = (master.connect(), 0, replica.address());
    for _ in 0..2 {
        let reply = wire.line(&format!("VEDETTE LEASE {group} 1 60000 {stamp} 0 2 {set} {rule}"));
        stamp = reply.as_array().unwrap_or_else(|| panic!("{reply:?}"))[0].as_integer().unwrap();
    }
}

#[test]
fn address_is_trusted_only_with_the_right_and_never_makes_a_client_local() {
    let server = Process::vedette(&["--protected-mode", "yes", "--enable-debug-command", "local"]);
    Link::connect(&server).send(&format!("VPROXY ATTACH 1 {REMOTE}; SET k v")).gets("-DENIED; EOF");
    Link::connect(&server)
        .send("VPROXY ATTACH 2; VPROXY ATTACH 1 x; VPROXY CONTINUE")
        .gets("-NOPROTO; -ERR; -ERR");
    Link::to(&server)
        .send(&format!("VPROXY ATTACH 1 {LOCAL}; EXISTS k; DEBUG SLEEP 0"))
        .gets("-ERR; :0; +OK");

    let mut admin = server.connect();
    for rules in ["proxy on >secret +vedette|proxy", "app on >secret +@all -@admin", "default >secret"] {
        assert!(admin.line(&format!("ACL SETUSER {rules}")).is_ok());
    }
    for (login, trust) in [
        ("proxy secret", AddressTrust::Trusted),
        ("proxy wrong", AddressTrust::Rejected),
        ("app secret", AddressTrust::Rejected),
        ("", AddressTrust::Untrusted),
    ] {
        let (mut link, facts) = Link::attach(&server, &format!("{REMOTE} {login}"));
        assert_eq!((facts.address, facts.needs_login), (trust, true));
        link.send("GET k; AUTH secret; DEBUG SLEEP 0").gets("-NOAUTH; +OK; -ERR DEBUG");
        assert_eq!(link.send("CLIENT INFO").bulk().contains(REMOTE), trust == AddressTrust::Trusted);
    }

    for login in ["proxy secret", ""] {
        let mut link = Link::attach(&server, &format!("{REMOTE} {login}")).0;
        link.send("AUTH app secret").gets("+OK");
        let wrong = link.send("AUTH app wrong").line();
        assert!((0..100).any(|n| link.send(&format!("AUTH app wrong{n}")).line() != wrong), "not throttled");
        Link::attach(&server, "192.0.2.2:7 proxy secret").0.send("AUTH app secret").gets("+OK");
        run(&server, "AUTH app secret");
    }
}

#[test]
fn refusal_halts_the_link_and_cannot_come_from_a_script() {
    let server = Process::vedette(&[]);
    let mut link = Link::to(&server);
    link.send("EVAL \"return {err='READONLY x'}\" 0; NOSUCH; PING").gets("-READONLY; -ERR; +PONG");
    link.send("WATCH k; MULTI; INCR k").gets("+OK; +OK; +QUEUED");
    run(&server, "CONFIG SET min-replicas-to-write 1");
    for request in ["EXEC", "INCR k", "EVAL \"redis.pcall('INCR','k')\" 0", "FUNCTION FLUSH", "BLPOP k 0"] {
        link.send(&format!("{request}; PING; VPROXY CONTINUE; EXISTS k")).gets("@R NOREPLICAS; :0");
    }
    run(&server, "CONFIG SET min-replicas-to-write 0");
    link.send("INCR k; MULTI; INCR k; EXEC").gets(":1; +OK; +QUEUED; *1; :2");
}

#[test]
fn demotion_refuses_blocked_and_paused_requests_without_pushes_or_redirects() {
    let [master, successor] = [(); 2].map(|()| Process::vedette(&[]));
    let mut sentinel = master.connect();
    sentinel.line("CLIENT SETNAME sentinel-1-cmd");
    sentinel.line("VEDETTE PROMOTE group 1");
    lease(&master, "group", &successor, "");
    let facts = Link::attach(&master, LOCAL).1;
    assert!(facts.is_other_group("other", None) && !facts.is_other_group("group", None));

    run(&master, "XADD stream 5-1 f v");
    let [mut pop, mut read, mut wait, mut write] = [(); 4].map(|()| Link::to(&master));
    pop.send("BLPOP list 0; PING");
    read.send("XREAD BLOCK 0 STREAMS stream none other $ $ 3").gets("@B 5-1 0-0 3");
    wait.send("WAIT 1 0");
    write.send("HELLO 3; PING");
    while write.line() != "+PONG" {}
    write.send("CLIENT MAINT_NOTIFICATIONS ON; CLIENT CAPA redirect").gets("+OK; +OK");
    await_blocked(&master, 3);
    assert!(sentinel.line("CLIENT PAUSE 600000 WRITE").is_ok());
    write.send("INCR k; PING");
    await_blocked(&master, 4);
    assert_eq!(sentinel.line("VEDETTE FENCE group 2").error(), None);
    [pop, read, wait].iter_mut().for_each(|link| link.gets("@R UNBLOCKED; EOF"));
    write.gets("@R READONLY");
    run(&successor, "VEDETTE PROMOTE group 2");
    sentinel.line(&format!("VEDETTE FOLLOW group 2 127.0.0.1 {}", successor.port));
    write.gets("EOF");

    let mut link = Link::to(&master);
    for request in ["GET k", "AUTH nobody x", "SUBSCRIBE c", "EVAL_RO \"return 1\" 0", "SCRIPT FLUSH"] {
        link.send(&format!("{request}; VPROXY CONTINUE")).gets("@R READONLY");
    }
}

#[test]
fn only_closes_that_concern_the_client_are_announced() {
    let mut server = Process::vedette(&[]);
    let killed_id = || Link::attach(&server, LOCAL).1.killed_id;
    let mut link = Link::to(&server);
    Link::connect(&server).send("CLIENT SETNAME sentinel-1-cmd; CLIENT KILL TYPE normal").gets("+OK");
    link.gets("EOF");
    assert_eq!(killed_id(), None);

    run(&server, "ACL SETUSER app on nopass +@all &*");
    for (request, replies, cause) in [
        ("PING", "+PONG", "CLIENT KILL ADDR 127.0.0.1:7"),
        ("AUTH app x; SUBSCRIBE c", "+OK", "ACL SETUSER app resetchannels"),
        ("AUTH app x", "+OK", "ACL DELUSER app"),
        ("PING", "+PONG", "CONFIG SET timeout 1"),
    ] {
        let (mut link, facts) = Link::attach(&server, LOCAL);
        link.send(request).gets(replies);
        run(&server, cause);
        let lines = std::iter::repeat_with(|| link.line()).take_while(|line| line != "EOF");
        assert_eq!(lines.last().as_deref(), Some("@K"), "{cause}");
        assert_eq!(killed_id(), Some(facts.client_id));
    }
    run(&server, "CONFIG SET timeout 0");
    Link::to(&server).send("CLIENT KILL 127.0.0.1:7").gets("+OK; @K; EOF");
    Link::to(&server).send("*1; $x").gets("-ERR Protocol; @K; EOF");
    server.connect().ask(&["CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0"]);
    Link::to(&server).send("SETRANGE huge 2000000 x; GET huge").gets(":2000001; @K; EOF");

    // This link does not read, so it has no room for the notice.
    let (mut full, facts) = Link::attach(&server, LOCAL);
    full.send(&["GETRANGE huge 0 500000"; 200].join("; "));
    eventually("the kill is reported at the next attach", || killed_id() == Some(facts.client_id));

    let mut link = Link::to(&server);
    server.terminate();
    link.gets("EOF");
}

fn await_export(cluster: &MockCluster) -> ExportPhase {
    let phase = || report(cluster.master(0)).export.unwrap().phase;
    eventually("the export ends", || matches!(phase(), ExportPhase::Sealed | ExportPhase::Failed));
    phase()
}

fn scan_page(cluster: &MockCluster, cursor: &mut u64, count: usize) -> Vec<String> {
    let owner = cluster.map.shards.iter().position(|shard| shard.slots.contains(scan_slot(*cursor))).unwrap();
    let request = format!("SCAN {cursor} COUNT {count}");
    Link::to(cluster.master(1 - owner)).send(&request).gets("@R MOVED");
    let mut link = Link::to(cluster.master(owner));
    link.send(&request).gets("*2");
    *cursor = link.bulk().parse().unwrap();
    link.bulks()
}

#[test]
fn commands_for_all_keys_cover_each_slot_during_a_move() {
    let mut cluster = MockCluster::start(2, 1);
    let mut keys = BTreeSet::new();
    for (slot, count) in [(0, 1), (100, 200), (101, 1), (8191, 1), (8192, 1), (16383, 1)] {
        let tag = key_in_slot(slot);
        let names: Vec<_> = (0..count).map(|n| format!("{tag}{n}")).collect();
        run(cluster.master(usize::from(slot / 8192)), &format!("MSET {} v", names.join(" v ")));
        keys.extend(names);
    }
    let mut cursor = 0;
    assert_eq!([(); 2].map(|()| scan_page(&cluster, &mut cursor, 1000).len()), [203, 2]);
    assert_eq!(cursor, 0, "one call for each shard");
    let mut found = BTreeSet::from_iter(scan_page(&cluster, &mut cursor, 100));
    assert_eq!(scan_slot(cursor), 100);

    let moving = SlotSet::range(100, 100);
    let [mut pop, mut size, mut flush, mut scan] = [(); 4].map(|()| Link::to(cluster.master(0)));
    pop.send(&format!("BLPOP {} 0; PING", key_in_slot(100)));
    await_blocked(cluster.master(0), 1);
    cluster.add_attempt(moving.clone(), 0, 1, 0);
    cluster.publish();
    assert_eq!(await_export(&cluster), ExportPhase::Sealed);
    size.send("VPROXY SLOTS 0-8191; DBSIZE");
    flush.send("VPROXY SLOTS 0-8191; FLUSHALL");
    scan.send(&format!("SCAN {cursor}"));
    await_blocked(cluster.master(0), 4);
    cluster.assign_slots(&moving, 1);
    cluster.publish();
    [&mut pop, &mut size, &mut flush, &mut scan].into_iter().for_each(|link| link.gets("@R MOVED 100"));
    pop.send("VPROXY CONTINUE; VPROXY SLOTS 0-99,101-8191; DBSIZE").gets(":3");
    let mut target = Link::to(cluster.master(1));
    assert_eq!(target.send("VPROXY SLOTS 8192-16383; KEYS *").bulks().len(), 2);
    target.send("VPROXY SLOTS 100; DBSIZE; DBSIZE; VPROXY SLOTS 16384").gets(":200; :202; -ERR");
    while cursor != 0 {
        found.extend(scan_page(&cluster, &mut cursor, 20));
    }
    assert_eq!(found, keys);
    target.send(&format!("VPROXY OPEN {:032}; VPROXY SLOTS 100; FLUSHALL NOW", 1)).gets("+OK; -ERR");
    target.send("VPROXY SLOTS 100; FLUSHALL; DBSIZE").gets("@W; +OK; :2");
    target.send("WAIT 1 0").gets(":1");
    Link::connect(cluster.replica(1, 0)).send("DBSIZE").gets(":2");
    target.send("ACL SETUSER default -scan; SCAN 0").gets("+OK; -NOPERM");
}

#[test]
fn uncommitted_write_gets_no_reply_and_keeps_its_slot_from_moving() {
    let mut cluster = MockCluster::start(2, 1);
    let (slots, key) = (SlotSet::range(0, 0), key_in_slot(0));
    // `publish` would make the shard asynchronous again.
    let start_move = |cluster: &mut MockCluster| {
        cluster.map.moves.clear();
        cluster.add_attempt(slots.clone(), 0, 1, 0);
        cluster.map.version.revision += 1;
        [1, 0].into_iter().for_each(|shard| assert!(cluster.send_map(shard, cluster.master(shard)).is_ok()));
    };
    lease(cluster.master(0), "shard-0", cluster.replica(0, 0), "DURABILITY sync ACKS 1 DOWNAFTER 2000");
    let mut link = Link::to(cluster.master(0));
    link.send(&format!("INCR {key}")).gets(":1");
    run(cluster.replica(0, 0), "CLIENT PAUSE 600000 WRITE");
    // The replica may be waiting for one more part of the stream before it pauses.
    let first_other = std::iter::repeat_with(|| link.send(&format!("INCR {key}")).line())
        .find(|line| !line.starts_with(':'));
    assert_eq!(first_other.unwrap(), "EOF");
    start_move(&mut cluster);
    assert_eq!(await_export(&cluster), ExportPhase::Failed);
    assert!(report(cluster.master(0)).export.unwrap().error.unwrap().contains("cannot commit"));

    run(cluster.replica(0, 0), "CLIENT UNPAUSE");
    eventually("the write is committed", || cluster.master(0).connect().line("DBSIZE").error().is_none());
    start_move(&mut cluster);
    assert_eq!(await_export(&cluster), ExportPhase::Sealed);
}

#[test]
fn demoted_shard_refuses_waits_but_not_a_script_that_has_started() {
    let cluster = MockCluster::start_with(1, 0, &["--busy-reply-threshold", "10"]);
    let master = cluster.master(0);
    let [mut wait, mut pop, mut script] = [(); 3].map(|()| Link::to(master));
    wait.send("WAIT 1 0");
    pop.send("BLPOP list 0");
    await_blocked(master, 2);
    let until_demoted =
        "repeat for n = 1, 10000 do end until redis.call('INFO', 'replication'):find('role:slave')";
    script.send(&format!("EVAL \"{until_demoted} return redis.call('INCR', KEYS[1])\" 1 k"));
    eventually("the script is running", || master.connect().line("PING").error().is_some());
    run(master, "VEDETTE FENCE shard-0 2");
    wait.gets("@R READONLY");
    pop.gets("@R READONLY");
    script.gets("EOF");
}
