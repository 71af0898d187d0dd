//! AOF compatibility with Redis in both directions, including older formats.

use super::{await_aof_written, check_aof, files, rewrite};
use crate::replication::{ALL_TYPES, content};
use crate::support::{Process, eventually};
use std::path::Path;
use vedette::base::resp::encode;

const LATER: &[&str] = &[
    "APPEND text more",
    "INCRBY number 5",
    "LPOP list",
    "SREM ints 1",
    "HDEL hash f",
    "ZINCRBY zset 2 a",
    "PEXPIREAT passing 9999999999999",
    "RENAME words terms",
    "SET gone x",
    "DEL gone",
    "SELECT 5",
    "SET elsewhere 1",
    "SELECT 0",
    "MULTI",
    "SET together 1",
    "SET together 2",
    "EXEC",
];

/// Restarts the server and waits until it has loaded its data.
fn start(server: &mut Process) {
    server.restart();
    eventually("it has loaded", || server.connect().line("PING").as_str() == Some("PONG"));
}

/// Restarts `server` with a copy of `log` as its AOF directory.
fn start_with(server: &mut Process, log: &Path) {
    server.kill();
    let own = server.path("appendonlydir");
    let _ = std::fs::remove_dir_all(&own);
    std::fs::create_dir(&own).unwrap();
    for entry in std::fs::read_dir(log).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), own.join(entry.file_name())).unwrap();
    }
    start(server);
}

fn run_commands(server: &Process, lines: &[&str]) {
    let mut wire = server.connect();
    for line in lines {
        assert!(wire.line(line).error().is_none(), "{line}");
    }
}

#[test]
fn aof_round_trips_through_redis() {
    let mut redis = Process::redis(&["--appendonly", "yes"]);
    let mut server = Process::vedette(&["--appendonly", "yes", "--aof-timestamp-enabled", "yes"]);
    run_commands(&server, ALL_TYPES);
    rewrite(&mut server.connect());
    run_commands(&server, LATER);
    let before = content(&server);
    await_aof_written(&mut server.connect());
    server.kill();
    check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
    start_with(&mut redis, &server.path("appendonlydir"));
    assert_eq!(content(&redis), before);
    // The reverse direction: first with commands that Redis appended, then with a base file that Redis wrote.
    run_commands(&redis, &["SET from redis", "SPOP terms"]);
    let theirs = content(&redis);
    // Redis postpones AOF writes during an fsync, so SIGKILL could lose an acknowledged write.
    assert_eq!(redis.terminate(), Some(0));
    start_with(&mut server, &redis.path("appendonlydir"));
    assert_eq!(content(&server), theirs);
    start(&mut redis);
    // A stream rewritten as commands loses some of its internal counters.
    run_commands(&redis, &["CONFIG SET aof-use-rdb-preamble no", "DEL stream"]);
    rewrite(&mut redis.connect());
    run_commands(&redis, &["SET from again"]);
    let theirs = content(&redis);
    await_aof_written(&mut redis.connect());
    redis.kill();
    assert!(files(&redis).iter().any(|name| name.ends_with(".base.aof")), "{:?}", files(&redis));
    start_with(&mut server, &redis.path("appendonlydir"));
    assert_eq!(content(&server), theirs);
}

#[test]
fn legacy_single_file_aof_becomes_the_base() {
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    server.kill();
    std::fs::remove_dir_all(server.path("appendonlydir")).unwrap();
    let mut old = Vec::new();
    for line in ["SELECT 0", "SET a 1", "RPUSH list x y", "INCR a"] {
        encode::command(&mut old, &line.split(' ').collect::<Vec<_>>());
    }
    std::fs::write(server.path("appendonly.aof"), old).unwrap();
    server.restart();
    let mut wire = server.connect();
    assert_eq!(wire.line("GET a").as_str(), Some("2"));
    assert!(!server.path("appendonly.aof").exists());
    wire.line("INCR a");
    await_aof_written(&mut wire);
    server.kill();
    server.restart();
    let mut wire = server.connect();
    assert_eq!(wire.line("GET a").as_str(), Some("3"));
    rewrite(&mut wire);
    assert_eq!(files(&server).len(), 3, "{:?}", files(&server));
}

#[test]
fn rdb_preamble_and_following_commands_are_loaded() {
    // The format of Redis 4 to 6: a single file with an RDB preamble.
    let saved = Process::vedette(&[]);
    run_commands(&saved, ALL_TYPES);
    run_commands(&saved, &["SAVE"]);
    let mut file = std::fs::read(saved.path("dump.rdb")).unwrap();
    for line in ["SELECT 0", "APPEND text !"] {
        encode::command(&mut file, &line.split(' ').collect::<Vec<_>>());
    }
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    server.kill();
    std::fs::remove_dir_all(server.path("appendonlydir")).unwrap();
    std::fs::write(server.path("appendonly.aof"), file).unwrap();
    server.restart();
    run_commands(&saved, &["APPEND text !"]);
    assert_eq!(content(&server), content(&saved));
}

/// Redis before 7 may replicate and log scripts verbatim.
#[test]
fn scripts_in_aof_are_executed() {
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    server.kill();
    let mut bytes = Vec::new();
    let script = "return redis.call('SET', KEYS[1], ARGV[1])";
    encode::command(&mut bytes, &["SELECT", "0"]);
    encode::command(&mut bytes, &["EVAL", script, "1", "by:text", "one"]);
    encode::command(&mut bytes, &["SCRIPT", "LOAD", "redis.call('INCRBY', KEYS[1], 7) return 'x'"]);
    let digest = vedette::base::stdx::sha1::hex(b"redis.call('INCRBY', KEYS[1], 7) return 'x'");
    encode::command(&mut bytes, &["EVALSHA", &digest, "1", "by:digest"]);
    std::fs::write(super::last_increment(&server), bytes).unwrap();
    start(&mut server);
    let mut wire = server.connect();
    assert_eq!(wire.line("GET by:text").as_str(), Some("one"));
    assert_eq!(wire.line("GET by:digest").as_str(), Some("7"));
}
