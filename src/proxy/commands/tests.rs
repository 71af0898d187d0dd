//! Classes, rewritten requests, restored state and refusals.

use super::*;
use crate::base::stdx::sha1;
use crate::base::stdx::time::Duration;
use crate::proxy::framing::RequestFramer;

fn args(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn lines(mut requests: &[u8]) -> Vec<String> {
    let (mut framer, mut lines) = (RequestFramer::default(), Vec::new());
    while let Some((len, argv)) = framer.next(requests, true).unwrap() {
        lines.push(String::from_utf8(argv.join(&b' ')).unwrap());
        requests = &requests[len..];
    }
    lines
}

#[test]
fn the_class_depends_on_subcommand_and_arguments() {
    let table = CommandTable::new();
    for (class, requests) in [
        (Class::Read, "gEt k;EVAL_RO s 0;CONFIG GET x;FUNCTION LIST;XREAD STREAMS block 0;CLIENT REPLY x"),
        (Class::Write, "GETEX k;INCR;EVALSHA s 0;FCALL f 0;PUBLISH c m;XREADGROUP GROUP block 1 STREAMS s >"),
        (Class::BlockingRead, "XREAD COUNT 1 BLOCK 0 STREAMS s $"),
        (Class::BlockingWrite, "BLPOP k 0;XREADGROUP GROUP streams c NOACK BLOCK 1 STREAMS s >"),
        (Class::NeverRepeated, "JSON.SET k;CLIENT NOSUCH;DEBUG SLEEP 0;CONFIG SET a b;MIGRATE h 1 k 0 1"),
        (Class::Invalid, "GET;MULTI x;SUBSCRIBE;CLIENT REPLY OFF x"),
        (Class::Refused, "vproxy END;PSYNC ? -1;REPLCONF ACK 1"),
    ] {
        for line in requests.split(';') {
            assert_eq!(table.classify(&args(line)).class, class, "{line}");
        }
    }
}

#[test]
fn a_blocking_request_continues_with_the_remaining_timeout() {
    for (line, expected) in [
        ("BLPOP k 2.55", "BLPOP k 1.050"),
        ("BLPOP k 1", "BLPOP k 0.002"),
        ("BLPOP k 0", "BLPOP k 0"),
        ("BLPOP k -1", "BLPOP k -1"),
        ("BZMPOP 5 1 k MIN", "BZMPOP 3.500 1 k MIN"),
        ("WAIT 1 1500", "WAIT 1 1"),
        ("XREAD BLOCK 2000 STREAMS $ $", "XREAD BLOCK 500 STREAMS $ 7-1"),
    ] {
        let mut out = Vec::new();
        blocking::rewrite(&args(line), Duration::from_millis(1500), &["7-1"], &mut out);
        assert_eq!(lines(&out), [expected]);
    }
}

#[test]
fn only_acknowledged_state_is_restored() {
    let mut state = ConnectionState::default();
    for (line, reply) in [
        ("HELLO 3 SETNAME auth AUTH ada secret", "%0\r\n"),
        ("AUTH bob wrong", "-WRONGPASS\r\n"),
        ("select 2", "+OK\r\n"),
        ("SELECT 3", "+QUEUED\r\n"),
        ("DURABILITY async", "+OK\r\n"),
    ] {
        state.record(&args(line), reply.as_bytes());
    }
    let mut out = Vec::new();
    assert_eq!(state.write_login(&mut out), 2);
    assert_eq!(state.write_settings(&mut out), SettingCounts { required: 2, labels: 1 });
    assert_eq!(
        lines(&out),
        ["AUTH ada secret", "HELLO 3", "SELECT 2", "DURABILITY ASYNC", "HELLO 3 SETNAME auth"]
    );
    assert!(state.record(&args("RESET"), b"+RESET\r\n"));
    assert_eq!(state, ConnectionState::default());
}

#[test]
fn an_error_that_a_script_returns_is_not_a_refusal() {
    let read_only = "READONLY You can't write against a read only replica.";
    for (line, error, expected) in [
        ("INCR k", read_only, true),
        ("EXEC", &format!("EXECABORT Transaction discarded because of: {read_only}"), true),
        ("EVAL s 0", &format!("{read_only} script: 1f, on @user_script:1."), true),
        ("FCALL f 0", read_only, true),
        ("EVAL s 0", read_only, false),
        ("EVALSHA s 0", "READONLY account", false),
        ("EVAL s 1 k", "MOVED 1 a:1", false),
        ("BLPOP k 0", "UNBLOCKED client unblocked via CLIENT UNBLOCK", false),
    ] {
        assert_eq!(is_refusal(&args(line), format!("-{error}\r\n").as_bytes()), expected, "{line}: {error}");
    }
}

#[test]
fn a_loaded_script_outlasts_many_evals_and_is_sent_once_per_link() {
    let (cache, mut old, mut new) = (ScriptCache::new(1000), LinkScripts::default(), LinkScripts::default());
    old.prepare(&cache, &args("SCRIPT LOAD source"), None, true);
    for number in 0..100 {
        old.prepare(&cache, &args(&format!("EVAL {number} 0")), None, true);
    }
    assert!(!cache.contains(sha1::hex(b"0").as_bytes()) && cache.contains(sha1::hex(b"99").as_bytes()));
    let call = format!("EVALSHA {} 0", sha1::hex(b"source").to_uppercase());
    let mut prepare = |in_multi: bool| new.prepare(&cache, &args(&call), None, !in_multi);
    assert_eq!(prepare(true), Some(Preload::Instead(encode_request(&args("EVAL source 0")))));
    assert_eq!(
        prepare(false),
        Some(Preload::Before(sha1::bytes(b"source"), encode_request(&args("SCRIPT LOAD source"))))
    );
    assert_eq!(prepare(false), None);
}
