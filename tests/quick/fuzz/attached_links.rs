//! Fuzzes the protocol between the proxy and a server, one message per line.

use super::Verdict;
use crate::support::bench::Bench;
use vedette::base::resp::proxy::{AttachReply, Notice, Request, SessionReply};
use vedette::base::resp::{Reply, reply};
use vedette::base::stdx::Rng;

/// Whatever parses is encoded without loss, and a server that gets the commands still serves other clients.
pub(super) fn attached_link(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    for line in input.split(|byte| matches!(byte, b'\r' | b'\n' | 0)) {
        let argv: Vec<&[u8]> = [&b"VPROXY"[..]].into_iter().chain(line.split(|byte| *byte == b' ')).collect();
        if !survives_encoding(line, &argv) {
            return Err(format!("encoding changes {}", line.escape_ascii()));
        }
        bench.ask(&argv);
        bench.feed(b"INCR counter\r\n");
    }
    bench.reconnect();
    (bench.feed(b"PING\r\n") == b"+PONG\r\n").then_some(()).ok_or_else(|| "the server is stuck".to_owned())
}

fn survives_encoding(line: &[u8], argv: &[&[u8]]) -> bool {
    let mut bytes = Vec::new();
    if let Ok(request) = Request::parse(argv) {
        request.encode(&mut bytes);
        let (array, _) = reply::parse(&bytes, bytes.len()).unwrap().unwrap();
        let argv: Vec<_> = array.as_array().unwrap().iter().filter_map(Reply::as_bytes).collect();
        Request::parse(&argv) == Ok(request)
    } else if let Some(AttachReply::Attached(facts)) = AttachReply::parse(line) {
        facts.encode(&mut bytes);
        AttachReply::parse(&bytes) == Some(AttachReply::Attached(facts))
    } else if let Some(reply) = SessionReply::parse(line) {
        reply.encode(&mut bytes);
        SessionReply::parse(&bytes) == Some(reply)
    } else {
        Notice::parse(line).is_none_or(|notice| Notice::parse(&notice.to_vec()) == Some(notice))
    }
}
