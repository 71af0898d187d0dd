//! Tests `aof-use-rdb-preamble no` (a base file of commands that Redis and redis-check-aof accept) and
//! `aof-disable-auto-gc` (superseded files are kept).

use super::{check_aof, files, rewrite};
use crate::replication::{ALL_TYPES, content};
use crate::support::{Process, eventually};

/// Reports only the first difference, to keep the failure output short.
#[track_caller]
fn assert_same_content(found: &[String], wanted: &[String]) {
    for (found, wanted) in found.iter().zip(wanted) {
        assert_eq!(found, wanted);
    }
    assert_eq!(found.len(), wanted.len());
}

const MORE: &[&str] = &[
    "XADD deep 1-1 a 1",
    "XADD deep 2-1 a 2",
    "XADD deep 3-1 b 3 c 4",
    "XDEL deep 2-1",
    "XGROUP CREATE deep readers 0",
    "XREADGROUP GROUP readers one COUNT 1 STREAMS deep >",
    "XGROUP CREATECONSUMER deep readers two",
    "XADD emptied 5-5 a 1",
    "XDEL emptied 5-5",
    "ZADD scores 0.5 a -inf b 1048576 c 3 d",
    "PFADD unique a b c",
    "SELECT 3",
    "SET elsewhere 1",
    "SETRANGE written-in-pieces 1100000 end",
    "SELECT 0",
];

#[test]
fn base_without_rdb_preamble_loads_in_vedette_and_redis() {
    let directives = ["--appendonly", "yes", "--aof-use-rdb-preamble", "no"];
    let mut server = Process::vedette(&directives);
    assert!(files(&server).contains(&"appendonly.aof.1.base.aof".to_owned()), "{:?}", files(&server));
    let mut wire = server.connect();
    for line in ALL_TYPES.iter().chain(MORE) {
        assert!(wire.line(line).error().is_none(), "{line}");
    }
    for number in 0..200 {
        let (member, score) = (format!("member:{number}"), number.to_string());
        wire.ask(&["RPUSH", "long:list", &member]);
        wire.ask(&["HSET", "long:hash", &member, &score]);
        wire.ask(&["ZADD", "long:zset", &score, &member]);
        wire.ask(&["SADD", "long:set", &member]);
    }
    let library = "#!lua name=own\nredis.register_function('f', function() return 'from f' end)";
    assert!(wire.ask(&["FUNCTION", "LOAD", library]).error().is_none());
    rewrite(&mut wire);
    assert!(wire.line("SET after base").is_ok());
    let before = content(&server);
    let manifest = server.path("appendonlydir/appendonly.aof.manifest");
    assert!(files(&server).contains(&"appendonly.aof.2.base.aof".to_owned()), "{:?}", files(&server));
    assert_eq!(server.terminate(), Some(0));
    check_aof(&manifest);
    let mut redis = Process::redis(&directives);
    redis.kill();
    let own = redis.path("appendonlydir");
    let _ = std::fs::remove_dir_all(&own);
    std::fs::create_dir(&own).unwrap();
    for name in files(&server) {
        std::fs::copy(server.path("appendonlydir").join(&name), own.join(&name)).unwrap();
    }
    redis.restart();
    assert_same_content(&content(&redis), &before);
    assert_eq!(redis.connect().line("FCALL f 0").as_str(), Some("from f"));
    server.restart();
    assert_same_content(&content(&server), &before);
    let mut wire = server.connect();
    assert_eq!(wire.line("FCALL f 0").as_str(), Some("from f"));
    // Switch back to an RDB base at runtime.
    assert!(wire.line("CONFIG SET aof-use-rdb-preamble yes").is_ok());
    rewrite(&mut wire);
    assert!(files(&server).contains(&"appendonly.aof.3.base.rdb".to_owned()), "{:?}", files(&server));
    server.kill();
    server.restart();
    assert_same_content(&content(&server), &before);
}

#[test]
fn history_files_are_kept_until_auto_gc_is_enabled() {
    let mut server = Process::vedette(&["--appendonly", "yes", "--aof-disable-auto-gc", "yes"]);
    let mut wire = server.connect();
    assert!(wire.line("SET a 1").is_ok());
    rewrite(&mut wire);
    let old = ["appendonly.aof.1.base.rdb".to_owned(), "appendonly.aof.1.incr.aof".to_owned()];
    let has_old = |server: &Process| old.iter().all(|name| files(server).contains(name));
    assert!(has_old(&server), "{:?}", files(&server));
    check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
    server.kill();
    server.restart();
    assert!(has_old(&server), "{:?}", files(&server));
    let mut wire = server.connect();
    assert_eq!(wire.line("GET a").as_str(), Some("1"));
    assert!(wire.line("CONFIG SET aof-disable-auto-gc no").is_ok());
    eventually("the history files are deleted", || files(&server).len() == 3);
}
