//! Tests of the component alone. Scripts that call commands are tested in the engine.

use super::channel::ScriptRequest;
use super::machine::Step;
use super::*;
use crate::base::resp::{Protocol, Writer};
use crate::server::context::Context;

#[test]
fn script_requests_its_command_and_returns_the_reply() {
    let (mut scripting, mut cx) = (Scripting::default(), Context::for_test());
    let argv: [&[u8]; 4] = [b"EVAL", b"return redis.call('incr', KEYS[1]) + 1", b"1", b"a"];
    let (call, change) = scripting.eval(&mut cx, &argv, false, true).unwrap();
    assert!(change.is_new);
    let session = scripting.take_session(&detached_session()).unwrap();
    let (mut run, step) = scripting.start(cx.started, session, call, Protocol::Resp2, None, false);
    let Step::Asks(ScriptRequest::Call(mut exchange)) = step else { panic!("no command") };
    assert_eq!(exchange.words.argv()[..], [&b"incr"[..], b"a"]);
    exchange.reply = b":6\r\n".to_vec();
    let step = run.machine.resume(channel::ScriptResponse::Called(exchange));
    let Step::Ends(outcome) = step else { panic!("still running") };
    let mut reply = Vec::new();
    run.write_reply(&mut cx, outcome, &mut Writer::new(&mut reply, Protocol::Resp2));
    assert_eq!(reply, b":7\r\n");
}

#[test]
fn compiling_large_scripts_keeps_memory_bounded() {
    for ending in ["", "syntax error"] {
        let (mut scripting, mut cx) = (Scripting::default(), Context::for_test());
        let padding = "x".repeat(200_000);
        for number in 0..200 {
            let text = format!("return '{}' {ending}", &padding[number..]);
            assert_eq!(scripting.load(&mut cx, text.as_bytes(), true).is_ok(), ending.is_empty());
            let (_, source_bytes, lua_bytes) = scripting.sizes();
            assert!(source_bytes <= 8 << 20 && lua_bytes < source_bytes + (2 << 20), "{lua_bytes}");
        }
    }
}

#[test]
fn debug_lines_are_queued_only_if_the_log_level_shows_them() {
    for (loglevel, lines) in [("debug", 3), ("verbose", 3), ("notice", 1)] {
        let mut cx = Context::for_test();
        cx.config.loglevel = loglevel.into();
        for level in 0..=2 {
            log(&mut cx, "script", level, b"text");
        }
        assert_eq!(cx.actions.len(), lines, "{loglevel}");
    }
}
