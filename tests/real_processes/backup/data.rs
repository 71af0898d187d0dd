//! Test data of every type, and a description of a server's data that does not depend on its encoding.

use crate::support::{Process, Wire};
use std::collections::BTreeMap;
use vedette::base::resp::Reply;

pub const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
/// The number of keys that `fill` writes.
pub const KEYS: u64 = 13;

#[track_caller]
pub fn run(wire: &mut Wire, lines: &[&str]) {
    for line in lines {
        assert_eq!(wire.line(line).error(), None, "{line}");
    }
}

/// Writes each type twice: small, and too large for one RESTORE. The keys' hash tags are their sizes.
pub fn fill(port: u16, has_field_expiry: bool) {
    let mut wire = Wire::connect(port);
    let script = "local tag, pad = ARGV[1], string.rep('x', ARGV[2]) for n = 1, ARGV[3] do \
        redis.call('RPUSH', tag .. 'list', n .. pad) redis.call('SADD', tag .. 'set', n .. pad) \
        redis.call('HSET', tag .. 'hash', 'f' .. n, pad) redis.call('ZADD', tag .. 'zset', n / 10, n .. pad) \
        redis.call('XADD', tag .. 'stream', n .. '-1', 'f', pad) redis.call('APPEND', tag .. 'text', pad .. pad .. pad) end";
    for (tag, pad, count) in [("{small}", "3", "5"), ("{large}", "1000", "400")] {
        assert_eq!(wire.ask(&["EVAL", script, "0", tag, pad, count]).error(), None);
        let mut lines = vec![
            "XGROUP CREATE #stream g 0",
            "XREADGROUP GROUP g c COUNT 3 STREAMS #stream >",
            // Redis 7.0 does not replicate the counter that XREADGROUP changes.
            "XGROUP SETID #stream g 3-1 ENTRIESREAD 3",
            "XGROUP CREATECONSUMER #stream g idle",
            "XDEL #stream 2-1",
            "PEXPIREAT #text 4102444800123",
            "PEXPIREAT #zset 4102444800456",
        ];
        if has_field_expiry {
            lines.push("HPEXPIREAT #hash 4102444800789 FIELDS 2 f1 f4");
        }
        lines.iter().for_each(|line| run(&mut wire, &[&line.replace('#', tag)]));
    }
    run(&mut wire, &["PFADD visitors a b c"]);
    assert_eq!(wire.ask(&["FUNCTION", "LOAD", LIBRARY]).error(), None);
}

/// An RDB file with the keys `key:1` and following, of 200 bytes each.
pub fn dump_of(keys: i64) -> Vec<u8> {
    let server = Process::vedette(&["--rdbcompression", "no"]);
    let script = "for n = 1, ARGV[1] do redis.call('SET', 'key:' .. n, string.rep('x', 200)) end";
    assert_eq!(server.connect().ask(&["EVAL", script, "0", &keys.to_string()]).error(), None);
    run(&mut server.connect(), &["SAVE"]);
    std::fs::read(server.path("dump.rdb")).unwrap()
}

fn sorted(reply: &Reply, width: usize) -> Vec<String> {
    let mut items: Vec<String> = reply.as_array().unwrap().chunks(width).map(text).collect();
    items.sort();
    items
}

fn text(replies: &[Reply]) -> String {
    let one = |reply: &Reply| match (reply.as_bytes(), reply.as_array()) {
        (Some(bytes), _) => vedette::base::stdx::sha1::hex(bytes),
        (_, Some(items)) => format!("[{}]", text(items)),
        _ => format!("{reply:?}"),
    };
    replies.iter().map(one).collect::<Vec<_>>().join(" ")
}

fn describe(wire: &mut Wire, key: &str) -> String {
    let mut ask = |line: &str| wire.line(&line.replace('#', key));
    let value = match ask("TYPE #").as_str().unwrap() {
        "string" => text(&[ask("GET #")]),
        "list" => text(&[ask("LRANGE # 0 -1")]),
        "set" => sorted(&ask("SMEMBERS #"), 1).join(" "),
        "zset" => text(&[ask("ZRANGE # 0 -1 WITHSCORES")]),
        "hash" => sorted(&ask("HGETALL #"), 2).join(" ") + &text(&[ask("HPEXPIRETIME # FIELDS 3 f1 f2 f4")]),
        "stream" => text(&[ask("XRANGE # - +"), ask("XINFO GROUPS #"), ask("XPENDING # g")]),
        other => panic!("{key} has the type {other}"),
    };
    format!("{} expires {:?}", vedette::base::stdx::sha1::hex(value.as_bytes()), ask("PEXPIRETIME #"))
}

/// Every key of these servers in the given databases, and their function libraries.
pub fn contents(ports: &[u16], databases: &[u32]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for &port in ports {
        let mut wire = Wire::connect(port);
        let functions = text(&[wire.line("FUNCTION LIST WITHCODE")]);
        assert_eq!(*found.entry("functions".to_owned()).or_insert(functions.clone()), functions);
        for db in databases {
            run(&mut wire, &[&format!("SELECT {db}")]);
            for key in wire.line("KEYS *").as_array().unwrap() {
                let key = key.as_str().unwrap();
                assert_eq!(found.insert(format!("{db}/{key}"), describe(&mut wire, key)), None, "{key}");
            }
        }
    }
    found
}
