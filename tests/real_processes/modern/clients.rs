//! CLIENT filters, redirects and pauses, the command logs, invalidations, script eviction, stale transactions,
//! and what INFO reports about blocked clients and loading.

use crate::support::{Process, Wire, eventually};
use std::time::Duration;
use vedette::base::resp::Reply;

const SILENCE: Duration = Duration::from_millis(50);

#[track_caller]
pub(super) fn error_of(wire: &mut Wire, line: &str) -> String {
    let reply = wire.line(line);
    reply.error().unwrap_or_else(|| panic!("{line}: {reply:?}")).to_owned()
}

/// The elements of an array as text. Other elements are empty.
pub(super) fn texts(reply: &Reply) -> Vec<String> {
    reply.as_array().unwrap().iter().map(|item| item.as_str().unwrap_or_default().to_owned()).collect()
}

fn info_field(wire: &mut Wire, name: &str) -> Option<String> {
    let info = wire.line("INFO everything");
    let value = info.as_str()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.map(str::to_owned)
}

pub(super) fn info_number(wire: &mut Wire, name: &str) -> u64 {
    info_field(wire, name).expect(name).parse().unwrap()
}

pub(super) fn await_blocked(wire: &mut Wire, count: u64) {
    eventually("clients are blocked", || info_number(wire, "blocked_clients") == count);
}

/// The duration or size and the arguments of each entry, oldest first.
fn log_entries(wire: &mut Wire, log: &str) -> Vec<(i64, String)> {
    let reply = wire.line(&format!("COMMANDLOG GET -1 {log}"));
    let entries = reply.as_array().unwrap().iter().rev().map(|entry| entry.as_array().unwrap());
    entries.map(|entry| (entry[2].as_integer().unwrap(), texts(&entry[3]).join(" "))).collect()
}

fn invalidation(key: &str) -> Option<Reply> {
    Some(Reply::Push(vec![Reply::Bulk("invalidate".into()), Reply::Array(vec![Reply::Bulk(key.into())])]))
}

#[test]
fn filters_select_the_same_clients_for_list_and_kill() {
    let server = Process::vedette(&[]);
    let mut wires = ["a", "b", "c"].map(|name| {
        let mut wire = server.connect();
        wire.ask(&["CLIENT", "SETNAME", name]);
        wire
    });
    let [a, b, c] = &mut wires;
    for line in
        ["SELECT 2", "CLIENT SETINFO LIB-NAME lib", "CLIENT SETINFO LIB-VER 1", "CLIENT CAPA redirect"]
    {
        assert!(b.line(line).is_ok(), "{line}");
    }
    let [b_id, c_id] = [&mut *b, &mut *c].map(|wire| wire.line("CLIENT ID").as_integer().unwrap());
    c.line("MULTI");
    for (filter, expected) in [
        ("NAME b", "b"),
        ("NOT-NAME b", "ac"),
        ("DB 2", "b"),
        ("NOT-DB 2 SKIPME yes", "c"),
        ("LIB-NAME lib LIB-VER 1", "b"),
        ("LIB-NAME lib NOT-LIB-VER 1", ""),
        ("FLAGS x", "c"),
        ("NOT-FLAGS N", "c"),
        ("CAPA r", "b"),
        ("NOT-CAPA r", "ac"),
        ("IP 127.0.0.1 USER default TYPE normal", "abc"),
        ("NOT-IP 127.0.0.1", ""),
        ("TYPE primary", ""),
        ("IDLE 3600", ""),
        ("MAXAGE 3600", ""),
        (&format!("ID {c_id} {b_id}"), "cb"),
        (&format!("ID {c_id} {b_id} DB 0"), "c"),
        (&format!("NOT-ID {b_id} {c_id} LADDR {}", server.address()), "a"),
    ] {
        let list = a.line(&format!("CLIENT LIST {filter}"));
        let names: String =
            list.as_str().unwrap().split(' ').filter_map(|field| field.strip_prefix("name=")).collect();
        assert_eq!(names, expected, "{filter}");
    }
    assert_eq!(a.line(&format!("CLIENT KILL ID {b_id} {c_id} NOT-CAPA r")), Reply::Integer(1));
    assert_eq!(c.try_ask(&["PING"]), None);
    assert!(b.try_ask(&["PING"]).is_some());
}

#[test]
fn replica_redirects_clients_that_declared_the_capability() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let redirect = format!("REDIRECT {}", master.address());
    let (mut plain, mut wire) = (replica.connect(), replica.connect());
    wire.line("CLIENT CAPA redirect");
    wire.send(&["BLPOP", "queue", "0"]).unwrap();
    await_blocked(&mut plain, 1);
    assert!(plain.line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    assert_eq!(wire.next(), Some(Reply::Error(redirect.clone())));
    eventually("the replica is in sync", || info_field(&mut plain, "master_link_status").unwrap() == "up");
    assert!(error_of(&mut plain, "SET k v").starts_with("READONLY"));
    for request in ["GET k", "SET k v", "DBSIZE"] {
        assert_eq!(error_of(&mut wire, request), redirect);
    }
    assert!(wire.line("READONLY").is_ok());
    assert_eq!(wire.line("GET k"), Reply::Null);
    assert_eq!(error_of(&mut wire, "SET k v"), redirect);

    plain.line("REPLICAOF NO ONE");
    wire.line("MULTI");
    wire.line("SET k v");
    plain.line(&format!("REPLICAOF 127.0.0.1 {}", master.port));
    assert_eq!(error_of(&mut wire, "EXEC"), redirect);
    assert_eq!(error_of(&mut wire, "EXEC"), "ERR EXEC without MULTI");
}

#[test]
fn command_logs_record_sizes_within_their_limits() {
    let server = Process::vedette(&[]);
    let (mut wire, mut waiter) = (server.connect(), server.connect());
    let value = "v".repeat(1000);
    wire.line("CONFIG SET slowlog-entry-max-argc 3 slowlog-entry-max-string-len 5");
    wire.line("CONFIG SET commandlog-request-larger-than 1000 commandlog-reply-larger-than 1009");
    wire.ask(&["SET", "k", &value]);
    wire.line("GET k");
    wire.ask(&["AUTH", &value]);
    waiter.send(&["BLMOVE", "from", "to", "LEFT", "LEFT", "0"]).unwrap();
    eventually("the client is blocked", || {
        wire.line("INFO clients").as_str().unwrap().contains("blocked_clients:1")
    });
    wire.line("MULTI");
    wire.ask(&["RPUSH", "from", &value]);
    wire.line("EXEC");
    assert!(waiter.next().is_some());
    let entry = |bytes, words: &str| (bytes, words.to_owned());
    let requests = [
        entry(1029, "SET k vvvvv... (995 more bytes)"),
        entry(1023, "AUTH (redacted)"),
        entry(1034, "RPUSH from vvvvv... (995 more bytes)"),
    ];
    assert_eq!(log_entries(&mut wire, "large-request"), requests);
    let replies = [entry(1009, "GET k"), entry(1009, "BLMOV... (1 more bytes) from ... (4 more arguments)")];
    assert_eq!(log_entries(&mut wire, "large-reply"), replies);
    wire.line("CONFIG SET commandlog-large-request-max-len 1");
    assert_eq!(log_entries(&mut wire, "large-request"), requests[2..]);
}

#[test]
fn blocked_commands_are_logged_and_their_errors_counted_when_they_end() {
    let server = Process::vedette(&["--slowlog-log-slower-than", "0"]);
    let (mut wire, mut waiter) = (server.connect(), server.connect());
    let logged =
        |wire: &mut Wire| log_entries(wire, "slow").iter().filter(|(_, words)| words == "BLPOP q 0").count();
    let id = waiter.line("CLIENT ID").as_integer().unwrap();
    waiter.send(&["BLPOP", "q", "0"]).unwrap();
    await_blocked(&mut wire, 1);
    assert_eq!(logged(&mut wire), 0);
    wire.line(&format!("CLIENT UNBLOCK {id} ERROR"));
    assert!(waiter.next().unwrap().error().is_some());
    assert_eq!(logged(&mut wire), 1);

    wire.line("XGROUP CREATE s g $ MKSTREAM");
    waiter.send(&["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "s", ">"]).unwrap();
    await_blocked(&mut wire, 1);
    wire.line("XGROUP DESTROY s g");
    assert!(waiter.next().unwrap().error().is_some());
    for (code, command) in [("UNBLOCKED", "blpop"), ("NOGROUP", "xreadgroup")] {
        assert_eq!(info_field(&mut wire, &format!("errorstat_{code}")).as_deref(), Some("count=1"));
        let stats = info_field(&mut wire, &format!("cmdstat_{command}")).unwrap();
        assert!(stats.starts_with("calls=1,") && stats.ends_with("failed_calls=1"), "{stats}");
    }
    assert_eq!(info_number(&mut wire, "total_error_replies"), 2);
}

#[test]
fn debug_sleep_counts_as_a_slow_command() {
    let server = Process::vedette(&["--slowlog-log-slower-than", "20000", "--enable-debug-command", "yes"]);
    let mut wire = server.connect();
    for line in ["DEBUG SLEEP 0.02", "MULTI", "DEBUG SLEEP 0.02", "EXEC"] {
        wire.line(line);
    }
    let entries = log_entries(&mut wire, "slow");
    assert_eq!(entries.iter().filter(|(_, words)| words == "DEBUG SLEEP 0.02").count(), 2, "{entries:?}");
}

#[test]
fn invalidation_follows_the_reply_of_a_served_client() {
    let server = Process::vedette(&[]);
    let (mut wire, mut other) = (server.connect(), server.connect());
    for line in ["HELLO 3", "CLIENT TRACKING ON", "LRANGE to 0 -1"] {
        wire.line(line);
    }
    wire.send(&["BLMOVE", "from", "to", "LEFT", "LEFT", "0"]).unwrap();
    await_blocked(&mut other, 1);
    other.line("RPUSH from x");
    assert_eq!([wire.next(), wire.next()], [Some(Reply::Bulk("x".into())), invalidation("to")]);

    wire.send(&["XREAD", "BLOCK", "0", "STREAMS", "s", "0"]).unwrap();
    await_blocked(&mut other, 1);
    other.line("XADD s 1 f v");
    assert!([wire.next(), wire.next()].contains(&invalidation("s")));
    other.line("XADD s 2 f v");
    assert_eq!(wire.next(), invalidation("s"), "a served read is tracked");
}

#[test]
fn invalidation_of_an_evicted_key_precedes_the_reply() {
    let server = Process::vedette(&["--maxmemory-policy", "volatile-ttl"]);
    let mut wire = server.connect();
    for line in ["HELLO 3", "CLIENT TRACKING ON", "SET k v EX 100", "GET k"] {
        wire.line(line);
    }
    let limit = info_number(&mut wire, "used_memory") + 500_000;
    wire.line(&format!("CONFIG SET maxmemory {limit}"));
    // One batch, so that the eviction happens during the admission of EXISTS and not on a timer.
    wire.send_raw(b"SETBIT big 16000000 1\r\nEXISTS k\r\n");
    let zero = Some(Reply::Integer(0));
    assert_eq!([wire.next(), wire.next(), wire.next()], [zero.clone(), invalidation("k"), zero]);
}

#[test]
fn cancelled_snapshot_leaves_no_file() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    wire.line("SET k v");
    // One batch, so that the snapshot cannot finish first.
    wire.send_raw(b"BGSAVE\r\nBGSAVE CANCEL\r\n");
    wire.next();
    assert_eq!(wire.next(), Some(Reply::Simple("Background saving cancelled".into())));
    eventually("the snapshot has ended", || info_number(&mut wire, "rdb_bgsave_in_progress") == 0);
    assert!(!server.path("dump.rdb").exists() && !server.path("dump.rdb.part").exists());
    assert_eq!(info_field(&mut wire, "rdb_last_bgsave_status").as_deref(), Some("ok"));
    assert!(wire.line("SAVE").is_ok() && server.path("dump.rdb").exists());
}

#[test]
fn info_reports_a_waiting_shutdown_and_keys_that_expired_before_the_start() {
    let mut server = Process::vedette(&["--enable-debug-command", "yes", "--shutdown-timeout", "100"]);
    let (mut wire, mut replica, mut stopper) = (server.connect(), server.connect(), server.connect());
    // A replica that never acknowledges. It also gives the snapshot a replication ID.
    replica.send(&["PSYNC", "?", "-1"]).unwrap();
    eventually("the replica is online", || {
        info_field(&mut wire, "slave0").is_some_and(|line| line.contains("online"))
    });
    for line in ["DEBUG SET-ACTIVE-EXPIRE 0", "SET kept v", "SET gone v PX 1", "SAVE"] {
        assert!(wire.line(line).is_ok(), "{line}");
    }
    stopper.send(&["SHUTDOWN", "NOSAVE"]).unwrap();
    await_blocked(&mut wire, 1);
    server.kill();
    server.restart();
    let mut wire = server.connect();
    let counts =
        ["rdb_last_load_keys_loaded", "rdb_last_load_keys_expired"].map(|name| info_number(&mut wire, name));
    assert_eq!(counts, [1, 1]);
}

#[test]
fn eval_scripts_are_evicted_least_recently_used_first() {
    let server = Process::vedette(&[]);
    let wire = &mut server.connect();
    let digest = |number: u32| vedette::base::stdx::sha1::hex(format!("return({number})").as_bytes());
    wire.line("SCRIPT LOAD return(0)");
    for number in 0..505 {
        wire.line(&format!("EVAL return({number}) 0"));
        if number == 100 {
            wire.line("SCRIPT LOAD return(1)");
            wire.line("EVAL return(2) 0");
            wire.ask(&["EVALSHA", &digest(3), "0"]);
        }
    }
    let is_evicted = |number: &u32| wire.ask(&["EVALSHA", &digest(*number), "0"]).error().is_some();
    assert_eq!((0..10).filter(is_evicted).collect::<Vec<_>>(), [4, 5, 6]);
    assert_eq!(["number_of_cached_scripts", "evicted_scripts"].map(|name| info_number(wire, name)), [502, 3]);
}

#[test]
fn a_script_tracks_only_the_keys_that_it_reads() {
    let server = Process::vedette(&[]);
    let (mut cache, mut other) = (server.connect(), server.connect());
    cache.line("HELLO 3");
    cache.line("CLIENT TRACKING ON");
    cache.ask(&["EVAL", "redis.call('GET', 'read') redis.call('INCR', KEYS[2])", "2", "unused", "written"]);
    other.line("MSET unused 1 written 1 read 1");
    assert_eq!(texts(&cache.next().unwrap().as_array().unwrap()[1]), ["read"]);
    assert_eq!(info_number(&mut other, "tracking_total_keys"), 0);
}

#[test]
fn exec_of_reads_is_refused_once_the_replica_is_stale() {
    let server = Process::vedette(&["--replica-serve-stale-data", "no"]);
    let silent_master = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let cases: [(&[&str], bool); 5] = [
        (&["GET", "a"], true),
        (&["EVAL_RO", "#!lua flags=no-writes\nreturn 1", "0"], true),
        (&["EVAL", "#!lua flags=no-writes,allow-stale\nreturn 1", "0"], false),
        (&["SCRIPT", "LOAD", "return 1"], false),
        (&["CONFIG", "GET", "hz"], false),
    ];
    let clients = cases.map(|(command, _)| {
        let mut client = server.connect();
        client.line("MULTI");
        client.ask(command);
        client.line("TIME");
        client
    });
    let port = silent_master.local_addr().unwrap().port();
    assert!(server.connect().line(&format!("REPLICAOF 127.0.0.1 {port}")).is_ok());
    let refusal = "EXECABORT Transaction discarded because of: MASTERDOWN Link with MASTER is down and \
                   replica-serve-stale-data is set to 'no'.";
    for (mut client, (command, is_refused)) in clients.into_iter().zip(cases) {
        assert_eq!(client.line("EXEC").error(), is_refused.then_some(refusal), "{command:?}");
    }
}

#[test]
fn a_write_pause_waits_for_the_end_of_a_full_pause() {
    let server = Process::vedette(&[]);
    let [mut operator, mut second, mut writer] = [(); 3].map(|()| server.connect());
    operator.line("CLIENT PAUSE 600000 ALL");
    second.send(&["CLIENT", "PAUSE", "300000", "WRITE"]);
    assert!(second.is_silent_for(SILENCE));
    operator.line("CLIENT UNPAUSE");
    assert!(second.next().unwrap().is_ok());
    writer.send(&["SET", "a", "1"]);
    eventually("only the write waits", || info_number(&mut operator, "blocked_clients") == 1);

    // In the reverse order, the stricter mode lasts until the later end.
    assert!(operator.line("CLIENT PAUSE 1 ALL").is_ok());
    second.send(&["GET", "a"]);
    assert!(second.is_silent_for(SILENCE));
}

#[test]
fn a_switchover_pause_does_not_extend_a_pause_of_reads() {
    let server = Process::vedette(&[]);
    let [mut operator, mut sentinel, mut writer] = [(); 3].map(|()| server.connect());
    sentinel.line("CLIENT SETNAME sentinel-1-cmd");
    // In the second round, the sentinel's pause is the earlier one.
    for _ in 0..2 {
        assert!(operator.line("CLIENT PAUSE 100 ALL").is_ok());
        assert!(sentinel.line("CLIENT PAUSE 600000 WRITE").is_ok());
        writer.send(&["INCR", "a"]);
        assert_eq!(operator.line("GET a"), Reply::Null);
        assert!(writer.is_silent_for(SILENCE));
    }
    sentinel.line("CLIENT UNPAUSE");
    assert_eq!([writer.next().unwrap(), writer.next().unwrap()], [1, 2].map(Reply::Integer));
}

#[test]
fn failover_and_client_pause_end_separately() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    let replica = Process::vedette(&[]);
    let (mut operator, mut writer) = (master.connect(), master.connect());
    replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port));
    operator.line("SET a 1");
    assert_eq!(operator.line("WAIT 1 0"), Reply::Integer(1));
    // A paused replica stops applying the stream, so FAILOVER waits for it.
    replica.connect().line("CLIENT PAUSE 600000 WRITE");
    operator.ask(&["SET", "a", &"x".repeat(4 << 20)]);
    assert!(operator.line("FAILOVER").is_ok());
    writer.send(&["SET", "a", "2"]);
    for command in ["CLIENT UNPAUSE", "CLIENT PAUSE 600000 WRITE", "FAILOVER ABORT"] {
        assert!(operator.line(command).is_ok() && writer.is_silent_for(SILENCE), "{command}");
    }
    operator.line("CLIENT UNPAUSE");
    assert!(writer.next().unwrap().is_ok());
}
