//! Blocked clients, with the reply forms of Redis 7.0. `differential::blocking` compares the latest forms.

use crate::support::{DEADLINE, Process, Wire, eventually};
use vedette::base::resp::Reply;

/// All elements of a possibly nested reply, joined by spaces.
fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => items.iter().map(flat).collect::<Vec<_>>().join(" "),
        Reply::Integer(number) => number.to_string(),
        other => other.as_str().or(other.error()).unwrap_or("nil").to_owned(),
    }
}

const SCRIPT: &str = "for _, key in ipairs({'c', 'b', 'a'}) do redis.call('RPUSH', key, key) end";

const CASES: &[(&str, &[&str], &str)] = &[
    ("BLPOP a b 0", &["SET a x", "RPUSH b 1"], "b 1"),
    ("BRPOP a b 0", &["SADD a x", "RPUSH b 1"], "b 1"),
    ("BLMPOP 0 2 a b LEFT COUNT 2", &["SET a x", "RPUSH b 1 2 3"], "b 1 2"),
    ("BZPOPMIN a b 0", &["SET a x", "ZADD b 1 m"], "b m 1"),
    ("BZMPOP 0 2 a b MAX", &["RPUSH a x", "ZADD b 1 m"], "b m 1"),
    ("BLMOVE a b LEFT RIGHT 0", &["SET a x", "DEL a", "RPUSH a 1"], "1"),
    ("BLPOP a b c 0", &["EVAL"], "c c"),
    ("BLPOP a b c 0", &["MULTI", "RPUSH c 3", "RPUSH b 2", "RPUSH a 1", "EXEC"], "c 3"),
];

#[test]
fn blocked_pop_is_served_from_first_written_key() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let (mut waiting, mut writer) = (server.connect(), server.connect());
        for (command, others, want) in CASES {
            waiting.send(&command.split(' ').collect::<Vec<_>>());
            eventually("it waits", || {
                let clients = writer.line("INFO clients");
                clients.as_str().is_some_and(|text| text.contains("blocked_clients:1\r\n"))
            });
            for other in *others {
                let reply = match *other {
                    "EVAL" => writer.ask(&["EVAL", SCRIPT, "0"]),
                    line => writer.line(line),
                };
                assert_eq!(reply.error(), None, "{other}");
            }
            let reply = waiting.next().unwrap_or_else(|| panic!("{command} is never answered"));
            assert_eq!(flat(&reply), *want, "{command}");
            writer.line("FLUSHALL");
        }
    }
}

fn await_blocked(wire: &mut Wire, count: usize) {
    let want = format!("blocked_clients:{count}\r\n");
    eventually(&want, || wire.line("INFO clients").as_str().unwrap_or_default().contains(&want));
}

/// Redis 7.0 returns only the first stream, so a reader that continues with `$` misses the entry of the other.
#[test]
fn woken_reader_gets_all_its_streams() {
    let server = Process::vedette(&[]);
    let (mut reader, mut writer) = (server.connect(), server.connect());
    reader.send(&["XREAD", "BLOCK", "0", "STREAMS", "a", "b", "$", "$"]);
    await_blocked(&mut writer, 1);
    for line in ["MULTI", "XADD b 1-1 f v", "XADD a 2-1 f v", "EXEC"] {
        assert_eq!(writer.line(line).error(), None);
    }
    assert_eq!(flat(&reader.next().unwrap()), "a 2-1 f v b 1-1 f v");
}

/// A client that reads only after it has sent everything may also be the one that ends the wait.
#[test]
fn pipeline_behind_a_blocked_command_is_received_and_runs_in_order() {
    let server = Process::vedette(&[]);
    let (mut waiting, mut other) = (Wire::with_timeout(server.port, DEADLINE).unwrap(), server.connect());
    let value = "v".repeat(40_000);
    for round in 0..2 {
        waiting.send(&["BLPOP", "jobs", "0"]).unwrap();
        for number in round * 250..(round + 1) * 250 {
            waiting.send(&["SET", "key", &format!("{number} {value}"), "GET"]).expect("the server reads on");
        }
    }
    await_blocked(&mut other, 1);
    assert_eq!(other.line("EXISTS key"), Reply::Integer(0));
    for round in 0..2 {
        other.line("RPUSH jobs job");
        assert_eq!(flat(&waiting.next().unwrap()), "jobs job");
        for number in round * 250..(round + 1) * 250 {
            let previous = if number == 0 { "nil".to_owned() } else { format!("{} {value}", number - 1) };
            assert!(flat(&waiting.next().unwrap()) == previous, "reply {number}");
        }
    }
}

/// A client blocked on a list is queued ahead of a consumer of the stream at the same key, and consumes
/// nothing.
#[test]
fn consumer_is_notified_of_deleted_stream_behind_other_waiters() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let (mut first, mut second, mut writer) = (server.connect(), server.connect(), server.connect());
        first.send(&["BLPOP", "s", "0"]);
        await_blocked(&mut writer, 1);
        assert!(writer.line("XGROUP CREATE s g $ MKSTREAM").is_ok());
        second.send(&["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "s", ">"]);
        await_blocked(&mut writer, 2);
        writer.line("DEL s");
        let reply = second.next().expect("a reply");
        assert_eq!(reply.error(), Some("UNBLOCKED the stream key no longer exists"));
    }
}

/// Disconnecting makes the clients look up the new master.
#[test]
fn demotion_errors_and_disconnects_blocked_clients() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let (mut popping, mut waiting, mut other) = (server.connect(), server.connect(), server.connect());
        popping.send(&["BLPOP", "k", "0"]);
        waiting.send(&["WAIT", "1", "0"]);
        eventually("both wait", || {
            let clients = other.line("INFO clients");
            clients.as_str().is_some_and(|text| text.contains("blocked_clients:2\r\n"))
        });
        assert!(other.line("REPLICAOF 127.0.0.1 1").is_ok());
        for wire in [&mut popping, &mut waiting] {
            let reply = wire.next().expect("an answer");
            assert!(
                reply.error().is_some_and(|text| text.starts_with("UNBLOCKED force unblock")),
                "{reply:?}"
            );
            assert!(wire.next().is_none(), "the connection ends");
        }
    }
}

#[test]
fn client_unblock_ends_wait_with_timeout_or_error() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let (mut waiting, mut other) = (server.connect(), server.connect());
        let id = waiting.line("CLIENT ID").as_integer().unwrap();
        for (how, want) in [("TIMEOUT", "0"), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
            waiting.send(&["WAIT", "1", "0"]);
            let unblock = format!("CLIENT UNBLOCK {id} {how}");
            eventually("it waits", || other.line(&unblock) == Reply::Integer(1));
            assert_eq!(flat(&waiting.next().unwrap()), want, "{how}");
        }
    }
}

/// As in Redis 7.2; earlier versions checked permissions only when the client blocked.
#[test]
fn blocked_client_is_released_when_key_access_is_revoked() {
    let server = Process::vedette(&[]);
    let (mut waiting, mut other, mut writer) = (server.connect(), server.connect(), server.connect());
    for rules in ["ann on nopass ~list:* ~other:* +blpop", "ben on nopass ~list:* +blpop"] {
        assert!(writer.line(&format!("ACL SETUSER {rules}")).is_ok());
    }
    for (wire, user, key) in [(&mut waiting, "ann", "list:1"), (&mut other, "ben", "list:2")] {
        assert!(wire.line(&format!("AUTH {user} x")).is_ok());
        wire.send(&["BLPOP", key, "0"]);
    }
    eventually("both wait", || {
        let clients = writer.line("INFO clients");
        clients.as_str().is_some_and(|text| text.contains("total_blocking_keys:2\r\n"))
    });
    assert!(writer.line("ACL SETUSER ann resetkeys ~other:*").is_ok());
    for key in ["list:1", "list:2"] {
        writer.line(&format!("RPUSH {key} v"));
    }
    let refused = waiting.next().expect("a reply");
    assert!(refused.error().is_some_and(|text| text.starts_with("NOPERM")), "{refused:?}");
    assert_eq!(writer.line("LLEN list:1").as_integer(), Some(1));
    assert_eq!(other.next().map(|reply| flat(&reply)).as_deref(), Some("list:2 v"));
}
