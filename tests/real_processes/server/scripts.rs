//! Scripts on real servers: replies compared with redis-server, effects on a stock replica and the AOF, and
//! long-running scripts.

use crate::replication::{content, follows, offset};
use crate::support::{Process, WAIT_FOR_CLIENTS_SCRIPT, eventually};
use vedette::base::resp::Reply;

/// One script per line (`\n` is a line break within it), or a plain request after `> `.
const LINES: &str = include_str!("scripts.txt");

fn request(line: &str) -> Vec<String> {
    match line.strip_prefix("> ") {
        Some(args) => args.split(' ').map(|word| word.replace("return_1", "return 1")).collect(),
        None => vec!["EVAL".into(), line.replace("\\n", "\n").replace("\\r", "\r"), "0".into()],
    }
}

#[test]
fn script_replies_match_redis() {
    let (ours, stock) = (Process::vedette(&[]), Process::redis(&[]));
    for protocol in ["2", "3"] {
        let (mut left, mut right) = (ours.connect(), stock.connect());
        for wire in [&mut left, &mut right] {
            wire.ask(&["HELLO", protocol]);
            wire.ask(&["FLUSHALL"]);
            wire.ask(&["SCRIPT", "FLUSH"]);
        }
        let mut different = Vec::new();
        for line in LINES.lines() {
            let args = request(line);
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            let (ours, theirs) = (left.ask(&args), right.ask(&args));
            if ours != theirs {
                different.push(format!("{line}\n  Redis   {theirs:?}\n  Vedette {ours:?}"));
            }
        }
        assert!(
            different.is_empty(),
            "RESP{protocol}, {} differ:\n{}",
            different.len(),
            different.join("\n")
        );
    }
}

/// This is the behaviour of Redis 7.2; 7.0 refuses these commands in scripts.
#[test]
fn blocking_commands_do_not_block_in_scripts() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let mut call = |args: &str| wire.ask(&["EVAL", &format!("return redis.call({args})"), "0"]);
    assert_eq!(call("'blpop', 'nothing', 0"), Reply::Null);
    assert_eq!(call("'wait', 1, 0"), Reply::Integer(0));
    assert!(call("'rpush', 'list', 'a'").error().is_none());
    assert_eq!(call("'brpoplpush', 'list', 'other', 0").as_str(), Some("a"));
    assert_eq!(call("'waitaof', 0, 1, 0"), Reply::Array(vec![Reply::Integer(0); 2]));
}

const WRITES: &[&str] = &[
    "redis.call('set', 'one', 1)",
    "for i = 1, 20 do redis.call('rpush', 'list', i) redis.call('incr', 'count') end",
    "redis.call('set', 'gone', 1, 'px', 1) redis.call('set', 'kept', 1, 'ex', 1000)",
    "redis.call('sadd', 's', 1, 2, 3, 4, 5, 6, 7, 8) for i = 1, 4 do redis.call('spop', 's') end",
    "redis.call('select', 3) redis.call('set', 'in-three', 1) redis.call('select', 0) redis.call('set', 'in-zero', 1)",
    "redis.call('set', 'before', 1) error('half is done')",
    "redis.call('xadd', 'x', '*', 'f', 'v') redis.call('hset', 'h', 'f', redis.call('time')[1])",
    "return redis.pcall('lpush', 'one', 1)",
];

#[test]
fn script_effects_reach_stock_replica_and_aof() {
    let mut master = Process::vedette(&["--appendonly", "yes"]);
    let port = master.port.to_string();
    let replica = Process::redis(&["--replicaof", &format!("127.0.0.1 {port}")]);
    eventually("the replica is connected", || {
        let info = replica.connect().line("INFO replication");
        info.as_str().is_some_and(|text| text.contains("master_link_status:up"))
    });
    let mut wire = master.connect();
    for script in WRITES {
        wire.ask(&["EVAL", script, "0"]);
    }
    for line in ["MULTI", "INCR count"] {
        wire.line(line);
    }
    wire.ask(&["EVAL", "redis.call('incr', 'count') redis.call('incr', 'count')", "0"]);
    wire.line("EXEC");
    // With `REPL_NONE`, the write reaches neither the AOF nor the replica.
    wire.ask(&["EVAL", "redis.set_repl(redis.REPL_NONE) redis.call('set', 'here', 1)", "0"]);
    wire.ask(&["DEL", "here"]);
    eventually("the replica caught up", || offset(&replica) == offset(&master));
    eventually("the key that lives for a millisecond is gone", || wire.line("GET gone") == Reply::Null);
    eventually("the replica has the expiration", || offset(&replica) == offset(&master));
    assert_eq!(content(&replica), content(&master));
    assert_eq!(wire.line("GET count").as_str(), Some("23"));
    let before = content(&master);
    assert_eq!(master.terminate(), Some(0));
    master.restart();
    assert_eq!(content(&master), before);
}

/// Evictions and expirations during a script must be propagated after its writes, or the keys would remain on
/// replicas and in the AOF.
#[test]
fn evictions_and_expirations_propagate_after_a_long_script() {
    let mut master = Process::vedette(&["--appendonly", "yes", "--busy-reply-threshold", "50"]);
    let replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
    eventually("the replica is connected", || follows(&replica));
    let (mut caller, mut other) = (master.connect(), master.connect());
    let memory = other.line("INFO memory");
    let used =
        memory.as_str().and_then(|text| text.split("used_memory:").nth(1)?.lines().next()?.parse().ok());
    let used: u64 = used.unwrap();
    let limit = (used + 2_000_000).to_string();
    let args = ["CONFIG", "SET", "maxmemory", &limit, "maxmemory-policy", "allkeys-random"];
    assert!(other.ask(&args).is_ok());
    let script = format!(
        "redis.call('set', 'k', '41', 'px', 100) \
         for i = 1, 4000 do redis.call('set', 'k' .. i, string.rep('x', 1000)) end \
         local function now() local t = redis.call('time') return t[1] * 1000 + t[2] / 1000 end \
         local function wait() {WAIT_FOR_CLIENTS_SCRIPT} end \
         local stop = now() + 1000 wait() while now() < stop do end return redis.call('dbsize')"
    );
    caller.send(&["EVAL", &script, "1", "k1", "10"]);
    eventually("other clients get BUSY", || other.line("PING").error().is_some());
    let _awaited = [(); 10].map(|()| master.connect());
    while other.line("PING").error().is_some() {
        assert!(other.line("WATCH k").is_ok());
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert_eq!(caller.next().and_then(|reply| reply.as_integer()), Some(4001));
    assert_eq!(other.line("INCR k"), Reply::Integer(1));
    assert!(other.line("CONFIG SET maxmemory 0").is_ok());
    eventually("the replica caught up", || offset(&replica) == offset(&master));
    let before = content(&master);
    assert!(before.len() < 4000, "some were evicted");
    assert_eq!(content(&replica), before);
    master.kill();
    master.restart();
    assert_eq!(content(&master), before);
}

/// The AOF must still load when a script has excluded writes from it.
#[test]
fn aof_loads_although_a_script_excluded_writes() {
    for start in [Process::vedette as fn(&[&str]) -> Process, Process::redis] {
        let mut server = start(&["--appendonly", "yes", "--appendfsync", "always"]);
        let mut wire = server.connect();
        assert!(wire.line("SET precious 1").is_ok());
        let script = "redis.set_repl(redis.REPL_NONE) redis.call('set', 'passing', 1) \
                      redis.set_repl(redis.REPL_ALL) return redis.call('rename', 'passing', 'there')";
        assert!(wire.ask(&["EVAL", script, "0"]).error().is_none());
        assert!(wire.line("SET later 1").is_ok());
        server.kill();
        server.restart();
        let mut wire = server.connect();
        eventually("the AOF is loaded", || wire.line("MGET precious later").as_array().is_some());
        assert_eq!(wire.line("EXISTS precious later there"), Reply::Integer(2));
    }
}

#[test]
fn queued_unwatch_does_not_admit_exec_during_a_busy_script() {
    let server = Process::vedette(&["--busy-reply-threshold", "50"]);
    let (mut caller, mut other, mut queued) = (server.connect(), server.connect(), server.connect());
    for line in ["MULTI", "UNWATCH", "GET k"] {
        assert!(queued.line(line).error().is_none(), "{line}");
    }
    caller.send(&["EVAL", "while true do end", "0"]);
    eventually("other clients get BUSY", || other.line("PING").error().is_some());
    let reply = queued.line("EXEC");
    assert!(
        reply.error().is_some_and(|text| text.starts_with("EXECABORT") && text.contains("BUSY")),
        "{reply:?}"
    );
}

#[test]
fn long_script_reports_busy_and_can_be_killed() {
    let server = Process::vedette(&["--busy-reply-threshold", "50"]);
    let (mut caller, mut other) = (server.connect(), server.connect());
    let busy = |reply: &Reply| reply.error().is_some_and(|text| text.starts_with("BUSY"));
    for in_transaction in [false, true] {
        if in_transaction {
            for line in ["MULTI", "SET before 1"] {
                caller.line(line);
            }
        }
        caller.send(&["EVAL", "while true do pcall(redis.call, 'get', 'a') end", "0"]);
        if in_transaction {
            assert_eq!(caller.next(), Some(Reply::Simple("QUEUED".into())));
            caller.line("SET after 1");
            caller.send(&["EXEC"]);
        }
        eventually("other clients get BUSY", || busy(&other.line("PING")));
        assert!(busy(&other.line("SHUTDOWN")), "SHUTDOWN must not save a half-run script");
        assert_eq!(other.line("SCRIPT KILL"), Reply::Simple("OK".into()));
        let end = caller.next().expect("an answer");
        let killed = |reply: &Reply| {
            reply.error().is_some_and(|text| text.contains("killed by user with SCRIPT KILL"))
        };
        match (&end, in_transaction) {
            (reply, false) => assert!(killed(reply), "{reply:?}"),
            (Reply::Array(replies), true) => {
                assert!(replies.len() == 3 && killed(&replies[1]) && replies[2].is_ok(), "{end:?}");
            }
            _ => panic!("{end:?}"),
        }
        assert_eq!(other.line("PING"), Reply::Simple("PONG".into()));
    }
    assert_eq!(other.line("GET after").as_str(), Some("1"));
    // A script that has written can only finish or end with the process.
    caller.send(&["EVAL", "redis.call('set', 'a', 1) while true do end", "0"]);
    eventually("other clients get BUSY", || busy(&other.line("PING")));
    let refused = other.line("SCRIPT KILL");
    assert!(refused.error().is_some_and(|text| text.starts_with("UNKILLABLE")), "{refused:?}");
    other.send(&["SHUTDOWN", "NOSAVE"]);
    assert_eq!(other.next(), None, "the process ends");
}

/// Endlessly concatenating chunks must not make the server unresponsive.
#[test]
fn endless_chunked_load_can_be_killed() {
    let server = Process::vedette(&["--busy-reply-threshold", "50"]);
    let (mut caller, mut other) = (server.connect(), server.connect());
    caller.send(&["EVAL", "return load(function() return ' ' end)", "0"]);
    eventually("other clients get BUSY", || other.line("PING").error().is_some());
    assert!(other.line("SCRIPT KILL").is_ok());
    assert!(caller.next().is_some_and(|end| end.error().is_some()));
    assert_eq!(other.line("PING").as_str(), Some("PONG"));
}

/// Such a pattern crashes redis-server 7.0.
#[test]
fn pattern_with_too_many_repetitions_is_rejected_unless_plain() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for (call, with) in [("find", ""), ("match", ""), ("gmatch", ""), ("gsub", ", ''")] {
        let script = format!("return string.{call}(string.rep('a', 200000), string.rep('a?', 200000){with})");
        let reply = wire.ask(&["EVAL", &script, "0"]);
        assert!(reply.error().is_some_and(|text| text.contains("pattern too complex")), "{call}: {reply:?}");
    }
    let plain = "local text = string.rep('-', 200000) return string.find(text, text, 1, true)";
    assert_eq!(wire.ask(&["EVAL", plain, "0"]), Reply::Integer(1));
    let method = "return ('aaa'):find(('a?'):rep(20000))";
    assert!(wire.ask(&["EVAL", method, "0"]).error().is_some(), "the limit also applies to the method form");
}
