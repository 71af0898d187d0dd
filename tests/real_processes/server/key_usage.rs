//! Key access counting, which determines LFU eviction.

use crate::support::{Process, Wire};
use vedette::base::resp::Reply;

/// Counts every access and disables decay.
const COUNTING: [&str; 6] =
    ["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0"];

const DATA: [&str; 11] = [
    "FLUSHALL",
    "SET text words",
    "RPUSH list 1 2",
    "RPUSH queue 1 2",
    "HSET hash field 1",
    "SADD set 1 2",
    "SADD others 3",
    "ZADD ranks 1 a",
    "ZADD scores 2 a",
    "XADD stream 1-1 a b",
    "XGROUP CREATE stream group 0",
];

/// The LFU counter of `key` after `requests`, minus the counter of `known` before them.
fn uses(wire: &mut Wire, known: &str, requests: &[&str], key: &str) -> i64 {
    let count = |wire: &mut Wire, key| match wire.ask(&["OBJECT", "FREQ", key]) {
        Reply::Integer(count) => count,
        other => panic!("{key}: {other:?}"),
    };
    let run = |wire: &mut Wire, lines: &[&str]| {
        lines.iter().for_each(|line| assert_eq!(wire.line(line).error(), None, "{line}"));
    };
    run(wire, &["SELECT 0"]);
    run(wire, &DATA);
    let before = count(wire, known);
    run(wire, requests);
    count(wire, key) - before
}

/// A request must count once, even if it looks its key up twice or copies it.
#[test]
fn access_counts_match_redis() {
    let servers = [Process::vedette(&COUNTING), Process::redis(&COUNTING)];
    let mut wires = servers.each_ref().map(Process::connect);
    for (request, keys) in [
        ("LPUSHX list 3", "list"),
        ("LMOVE list queue LEFT LEFT", "list queue"),
        ("HINCRBY hash field 1", "hash"),
        ("HINCRBYFLOAT hash field 1", "hash"),
        ("SMOVE set others 1", "set others"),
        ("ZADD ranks 2 b", "ranks"),
        ("ZINCRBY ranks 2 a", "ranks"),
        ("ZUNIONSTORE sum 2 ranks scores", "ranks scores"),
        ("XADD stream * a b", "stream"),
        ("XGROUP CREATE stream another 0", "stream"),
        ("XREADGROUP GROUP group reader STREAMS stream >", "stream"),
        ("COPY text twin", "text"),
    ] {
        for key in keys.split(' ') {
            let [ours, theirs] = wires.each_mut().map(|wire| uses(wire, key, &[request], key));
            assert_eq!(ours, theirs, "{key} in {request}");
        }
    }
}

/// A reset counter would make a hot key one of the first to be evicted.
#[test]
fn access_count_survives_rename_and_move() {
    let servers = [Process::vedette(&COUNTING), Process::redis(&COUNTING)];
    let mut wires = servers.each_ref().map(Process::connect);
    for (moves, key) in [
        (&["RENAME text new"][..], "new"),
        (&["RENAME text list"], "list"),
        (&["RENAMENX text new"], "new"),
        (&["MOVE text 1", "SELECT 1"], "text"),
    ] {
        let requests = [&["GET text"; 20], moves].concat();
        let [ours, theirs] = wires.each_mut().map(|wire| uses(wire, "text", &requests, key));
        assert_eq!((ours, theirs), (21, 21), "{moves:?}");
    }
}

/// The expected results are those of Redis 8.8.
#[test]
fn only_changes_reset_the_idle_time_under_lrm() {
    let server = Process::vedette(&["--maxmemory-policy", "allkeys-lrm"]);
    let mut wire = server.connect();
    let age = "redis.call('RESTORE', 'k', 0, redis.call('DUMP', 'k'), 'REPLACE', 'IDLETIME', 5000)";
    wire.line("SET k 1");
    for (request, is_change) in [
        ("GET k", false),
        ("TOUCH k", false),
        ("SETNX k 2", false),
        ("INCR k", true),
        ("SET k 3", true),
        ("EXPIRE k 900", true),
    ] {
        assert_eq!(wire.ask(&["EVAL", age, "0"]).error(), None);
        wire.line(request);
        assert_eq!(matches!(wire.line("OBJECT IDLETIME k"), Reply::Integer(0..4000)), is_change, "{request}");
    }
}
