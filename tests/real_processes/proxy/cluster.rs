//! A cluster behind the proxy, as a client sees it that knows nothing of clusters.

use super::support::Proxy;
use crate::support::fleet::{CLUSTER, Cluster, field, info_field};
use crate::support::scan::{self, Scan};
use crate::support::{Wire, all_threads_stopped, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use vedette::base::resp::Reply;
use vedette::base::stdx::sha1;

/// Their slots are 3300, 7365 and 15495: one on each of three shards.
const KEYS: [&str; 3] = ["b", "c", "a"];
const INCREMENT: &str = "return redis.call('INCR',KEYS[1])";
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('name', function(keys) return keys[1] end)";

/// A reply in short: an error is only its code.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" ")),
        Reply::Error(text) => format!("-{}", text.split(' ').next().unwrap()),
        Reply::Integer(value) => value.to_string(),
        Reply::Null => "nil".to_owned(),
        other => other.as_str().unwrap_or_else(|| panic!("unexpected {other:?}")).to_owned(),
    }
}

/// Sends inline requests, separated by `; `, as one pipeline.
#[track_caller]
fn expect(wire: &mut Wire, requests: &str, expected: &str) {
    wire.send_raw(format!("{}\r\n", requests.replace("; ", "\r\n")).as_bytes());
    let replies: Vec<Reply> = requests.split("; ").map_while(|_| wire.next()).collect();
    assert_eq!(replies.iter().map(show).collect::<Vec<_>>().join("; "), expected, "{requests}: {replies:?}");
}

#[test]
fn a_cluster_answers_like_one_server() {
    let fleet = Cluster::start("--shards 3 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    check_keys(&proxy);
    check_reports(&proxy);
    check_transactions(&proxy);
    check_scripts(&proxy);
    check_scripts_for_all_keys(&proxy);
    check_order_across_shards(&fleet, &proxy);
    check_changed_password(&fleet, &proxy);
    check_users(&proxy);
    check_other_clients(&proxy);

    expect(&mut proxy.connect(), "CONFIG SET maxmemory 1gb", "OK");
    assert_eq!(info_field(proxy.port, "maxmemory_human").unwrap(), "3.00G");
    let strict = Proxy::start(CLUSTER, &fleet.sentinels, "--cross-slot refuse");
    expect(&mut strict.connect(), "MSET a 1 b 2; MSET a 1 {a}2 2", "-CROSSSLOT; OK");

    let [mut idle, mut admin] = [(); 2].map(|()| proxy.connect());
    expect(&mut idle, "PING", "PONG");
    expect(&mut admin, "CONFIG SET timeout 1", "OK");
    assert!(idle.rest().is_empty() && admin.rest().is_empty());
}

#[test]
fn requests_without_keys_leave_a_hung_shard() {
    let fleet = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    let [mut writer, mut subscriber] = [(); 2].map(|()| proxy.connect());
    expect(&mut writer, "MSET a 1 b 1; WAIT 1 0", "OK; 1");
    expect(&mut subscriber, "SUBSCRIBE news", "[subscribe news 1]");
    let mut reader = proxy.connect();
    expect(&mut reader, "GET b; SCRIPT LOAD return", &format!("1; {}", sha1::hex(b"return")));
    assert_eq!(show(&proxy.connect().ask(&["FUNCTION", "LOAD", LIBRARY])), "lib");
    let mut tracker = proxy.connect();
    expect(&mut tracker, "CLIENT TRACKING ON", "OK");
    let home = Some(fleet.layout().remove(0).0);
    let ports = fleet.servers.iter().filter(|&&port| info_field(port, "vedette_group") == home);
    let pids = Vec::from_iter(ports.map(|&port| info_field(port, "process_id").unwrap().parse().unwrap()));
    assert_eq!(pids.len(), 2);
    let signal =
        |signal| pids.iter().for_each(|&pid| kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap());
    signal(Signal::STOP);
    eventually("the shard is stopped", || {
        pids.iter().copied().map(i32::unsigned_abs).all(all_threads_stopped)
    });
    expect(&mut writer, "PING; INCR a", "PONG; 2");
    expect(&mut tracker, "PING", "PONG");
    expect(&mut tracker, "CLIENT TRACKING OFF; FCALL name 0", "OK; nil");
    expect(&mut reader, "SET {a}2 1; WAIT 1 0", "OK; 1");
    expect(&mut proxy.connect(), "CLIENT SETNAME new; GET a", "OK; 2");
    assert_eq!(subscriber.rest(), b"", "only a closed connection shows that messages may be missing");
    subscriber = proxy.connect();
    expect(&mut subscriber, "SUBSCRIBE news", "[subscribe news 1]");
    expect(&mut writer, "PUBLISH news 1", "1");
    assert_eq!(show(&subscriber.next().unwrap()), "[message news 1]");
    signal(Signal::CONT);
    expect(&mut writer, "INCR b", "2");

    // They also leave a shard that only refuses writes.
    let mut new_home = Wire::connect(fleet.master(&fleet.layout()[1].0));
    expect(&mut new_home, "CONFIG SET min-replicas-to-write 5", "OK");
    expect(&mut writer, "EVAL return(redis.call(unpack(ARGV))) 0 PUBLISH other 1", "0");
}

fn check_scripts_for_all_keys(proxy: &Proxy) {
    let (wire, call) = (&mut proxy.connect(), "EVAL return(redis.call(unpack(ARGV))) 1 a");
    for command in
        ["KEYS *", "KEYS *{a}*", "KEYS {b}*", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL"]
    {
        let reply = wire.line(&format!("{call} {command}"));
        assert!(reply.error().is_some_and(|text| text.contains("only one shard")), "{command}: {reply:?}");
    }
    expect(wire, &format!("SET x{{a}}1 1; {call} KEYS x{{a}}*; DEL x{{a}}1"), "OK; [x{a}1]; 1");
}

/// Any write waits while the client has no session on the paused shard. Afterwards, only a push does.
fn check_order_across_shards(fleet: &Cluster, proxy: &Proxy) {
    let mut paused = Wire::connect(fleet.master(&fleet.layout()[0].0));
    let mut client = proxy.connect();
    // Without recent clients, no spare session lets the first write leave at once.
    expect(&mut client, "DEL {a}next", "0");
    thread::sleep(std::time::Duration::from_millis(1100));
    for next in ["SADD {a}next 1", "RPUSH {a}next 1"] {
        assert!(paused.line("CLIENT PAUSE 60000 WRITE").is_ok());
        client.send_raw(format!("SET {{b}}job 1\r\n{next}\r\n").as_bytes());
        assert!(client.is_silent_for(std::time::Duration::from_millis(200)));
        expect(&mut proxy.connect(), "EXISTS {a}next", "0");
        assert!(paused.line("CLIENT UNPAUSE").is_ok());
        assert_eq!([(); 2].map(|()| show(&client.next().unwrap())), ["OK", "1"]);
        expect(&mut client, "DEL {a}next {b}job", "2");
    }
}

fn check_changed_password(fleet: &Cluster, proxy: &Proxy) {
    let (admin, client) = (&mut proxy.connect(), &mut proxy.connect());
    expect(admin, "ACL SETUSER rotated on >old ~* +@all", "OK");
    expect(client, "AUTH rotated old", "OK");
    for (shard, _) in fleet.layout() {
        let mut master = Wire::connect(fleet.master(&shard));
        eventually("the client is logged in", || show(&master.line("CLIENT LIST")).contains("user=rotated"));
    }
    expect(admin, "ACL SETUSER rotated resetpass >new", "OK");
    expect(client, "DEL {a}none {b}none {c}none", "0");
}

fn check_keys(proxy: &Proxy) {
    let wire = &mut proxy.connect();
    expect(wire, "RANDOMKEY; SET a 0; RANDOMKEY; KEYS *", "nil; OK; a; [a]");
    expect(wire, "MSET a 1 b 2 c 3 a 4; INCR b; MGET c a none b a; DBSIZE", "OK; 3; [3 4 nil 3 4]; 3");
    expect(
        wire,
        "EXISTS a b a none; RENAME a b; MSETNX x 1 y 2; MSET a 1 b",
        "3; -CROSSSLOT; -CROSSSLOT; -ERR",
    );
    expect(wire, "DEL a b none; WAIT 1 0; SELECT 0; SELECT 1", "2; 1; OK; -ERR");
    scan::fill(wire, "");
    let scan = Scan::new("SCAN", "").finish(&mut [proxy.connect(), proxy.connect()]);
    assert_eq!(scan.returned, scan::ELEMENTS);
    expect(wire, "SCAN x; FLUSHALL; DBSIZE; MSET c 1 a 1", "-ERR; OK; 0; OK");
}

fn check_reports(proxy: &Proxy) {
    let wire = &mut proxy.connect();
    assert_eq!(field(&wire.line("HELLO 2"), "mode").unwrap(), "standalone");
    assert_eq!(wire.line("CLUSTER SLOTS").error(), Some("ERR This instance has cluster support disabled"));
    let mut subscriber = proxy.connect();
    expect(&mut subscriber, "SUBSCRIBE __keyevent@0__:del", "[subscribe __keyevent@0__:del 1]");
    expect(wire, "PUBSUB NUMSUB __keyevent@0__:del none", "[__keyevent@0__:del 1 none 0]");
    expect(wire, "CONFIG GET cluster-enabled; HSET {a}h f v", "[cluster-enabled no]; 1");
    assert!(format!("{:?}", wire.line("HELLO 3")).starts_with("Map"));
    assert!(matches!(wire.line("HGETALL {a}h"), Reply::Map(_)), "an open link follows the protocol");
    let Reply::Text(info) = wire.line("INFO") else { panic!("INFO is not a verbatim string") };
    for line in ["redis_mode:standalone", "cluster_enabled:0", "role:master", "db0:keys=3,"] {
        assert!(info.contains(line), "{line} is missing: {info}");
    }
}

fn check_transactions(proxy: &Proxy) {
    let (wire, other) = (&mut proxy.connect(), &mut proxy.connect());
    expect(wire, "FLUSHDB; MULTI; EXEC", "OK; OK; []");
    for key in KEYS {
        expect(wire, &format!("MULTI; PING; INCR {key}; EXEC"), "OK; QUEUED; QUEUED; [PONG 1]");
        expect(wire, &format!("MULTI; WATCH {key}; DISCARD"), "OK; -ERR; OK");
        expect(wire, &format!("WATCH {key}"), "OK");
        expect(other, &format!("INCR {key}"), "2");
        expect(wire, &format!("MULTI; INCR {key}; EXEC"), "OK; QUEUED; nil");
    }
    expect(wire, "MULTI; INCR a; FLUSHALL; EXEC", "OK; QUEUED; -ERR; -EXECABORT");
    for lines in [["MULTI", "INCR a", "INCR b"], ["WATCH b", "MULTI", "INCR a"]] {
        let replies = lines.map(|line| wire.line(line));
        assert!(wire.line("EXEC").error().is_some(), "a transaction ran across shards: {replies:?}");
    }
    expect(wire, "MGET a b c", "[2 2 2]");
}

fn check_scripts(proxy: &Proxy) {
    let (wire, sha) = (&mut proxy.connect(), sha1::hex(INCREMENT.as_bytes()));
    expect(wire, &format!("FLUSHALL; EVAL \"{INCREMENT}\" 1 a; EVALSHA {sha} 1 b"), "OK; 1; 1");
    expect(
        wire,
        &format!("SCRIPT EXISTS {sha} 00; MULTI; EVALSHA {sha} 1 c; EXEC"),
        "[1 0]; OK; QUEUED; [1]",
    );
    expect(wire, &format!("SCRIPT FLUSH; EVALSHA {sha} 1 c"), "OK; -NOSCRIPT");
    assert_eq!(show(&wire.ask(&["FUNCTION", "LOAD", LIBRARY])), "lib");
    assert_eq!(show(&wire.ask(&["FUNCTION", "LOAD", LIBRARY])), "-ERR");
    expect(wire, "FCALL name 1 a; FCALL name 1 b; FCALL name 1 c", "a; b; c");
    expect(wire, "FUNCTION DELETE lib; FCALL name 1 a; FUNCTION DELETE lib", "OK; -ERR; -ERR");
}

fn check_users(proxy: &Proxy) {
    let (wire, sha) = (&mut proxy.connect(), sha1::hex(b"return 7"));
    expect(wire, "MSET a 1 b 2 c 3; EVAL 'return 7' 1 a", "OK; 7");
    let (caller, loaded) = (&mut proxy.connect(), show(&wire.line("SCRIPT LOAD return(8)")));
    expect(caller, "ACL SETUSER caller on >secret ~* +@transaction +evalsha; AUTH caller secret", "OK; OK");
    expect(caller, &format!("MULTI; EVALSHA {loaded} 1 c; EXEC"), "OK; QUEUED; [8]");
    expect(wire, "ACL SETUSER ada on >secret ~a ~b +@string; AUTH ada secret", "OK; OK");
    expect(
        wire,
        "MGET a b; GET c; MGET a c; FLUSHALL; SCRIPT FLUSH",
        "[1 2]; -NOPERM; -NOPERM; -NOPERM; -NOPERM",
    );
    expect(wire, "MSET a 5 c 6; RESET; MGET a c", "-PARTIAL; RESET; [5 3]");
    expect(wire, &format!("EVALSHA {sha} 1 c"), "7");
}

fn check_other_clients(proxy: &Proxy) {
    let (wire, other) = (&mut proxy.connect(), &mut proxy.connect());
    let id = show(&other.line("CLIENT ID"));
    other.send(&["BLPOP", "{a}list", "0"]).unwrap();
    eventually("the client is unblocked", || show(&wire.ask(&["CLIENT", "UNBLOCK", &id])) == "1");
    assert_eq!(other.next(), Some(Reply::Null));
    assert_eq!(show(&wire.line("CLIENT LIST")).matches(&format!("id={id} ")).count(), 1);
    expect(other, "SUBSCRIBE news; SSUBSCRIBE a", "[subscribe news 1]; [ssubscribe a 1]");
    expect(wire, "PUBSUB NUMSUB news; PUBSUB SHARDCHANNELS; PUBLISH news hello", "[news 1]; [a]; 1");
    assert_eq!(show(&other.next().unwrap()), "[message news hello]");
    expect(wire, &format!("CLIENT KILL ID {id}"), "1");
    assert_eq!(other.rest(), b"");
}

/// A client without retries that repeats one step, which gets the number of the round.
struct Worker {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn start(proxy: &Proxy, step: impl Fn(&mut Wire, u64) + Send + 'static) -> Worker {
        let (mut wire, stop) = (proxy.connect(), Arc::new(AtomicBool::new(false)));
        let is_stopped = stop.clone();
        step(&mut wire, 1);
        let thread = thread::spawn(move || {
            for round in 2.. {
                let is_last = is_stopped.load(Ordering::Relaxed);
                step(&mut wire, round);
                if is_last {
                    break;
                }
                thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        Worker { stop, thread }
    }

    fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the client notices nothing");
    }
}

#[test]
fn clients_notice_neither_moves_nor_failovers() {
    let fleet = Cluster::start("--shards 2 --spare-shards 1 --replicas 2 --sentinels 1 --durability sync");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    let mut idle = proxy.connect();
    scan::fill(&mut idle, "");
    let sha = show(&idle.ask(&["SCRIPT", "LOAD", INCREMENT]));
    assert_eq!(show(&idle.ask(&["FUNCTION", "LOAD", LIBRARY])), "lib");
    expect(&mut idle, "CLIENT SETNAME idle", "OK");

    let counters = Worker::start(&proxy, |wire, n| {
        expect(
            wire,
            "INCR a; INCR b; GET a; INCR c; MGET a b c",
            &format!("{n}; {n}; {n}; {n}; [{n} {n} {n}]"),
        );
    });
    let transactions = Worker::start(&proxy, move |wire, n| {
        let requests = KEYS.map(|key| format!("MULTI; INCR {{{key}}}1; EXEC; EVALSHA {sha} 1 {{{key}}}2"));
        expect(wire, &requests.join("; "), &KEYS.map(|_| format!("OK; QUEUED; [{n}]; {n}")).join("; "));
    });
    let size = show(&idle.line("DBSIZE"));
    let sizes = Worker::start(&proxy, move |wire, _| expect(wire, "DBSIZE", &size));
    let mut blocked = proxy.connect();
    blocked.send(&["BLPOP", "{b}list", "0"]).unwrap();
    let mut subscriber = proxy.connect();
    expect(&mut subscriber, "SUBSCRIBE news", "[subscribe news 1]");
    let mut scan = Scan::new("SCAN", "");

    scan.step(&mut idle);
    fleet.ok("add-shard mycluster shard-3");
    fleet.ok("rebalance mycluster");
    scan.step(&mut idle);
    fleet.ok("drain-shard mycluster shard-1 --no-wait");
    fleet.fail_over(&["shard-1", "shard-2"]);
    fleet.wait_until_healthy();
    fleet.ok("drain-shard mycluster shard-1");
    scan.step(&mut idle);
    fleet.ok("remove-shard mycluster shard-1");

    scan.finish(&mut [proxy.connect()]);
    [counters, transactions, sizes].into_iter().for_each(Worker::finish);
    expect(&mut idle, "CLIENT GETNAME; FCALL name 1 b; FCALL name 1 c; RPUSH {b}list job", "idle; b; c; 1");
    assert_eq!(show(&blocked.next().unwrap()), "[{b}list job]");
    assert_eq!(subscriber.rest(), b"", "it may have missed messages");
}
