//! Fuzzes state records, one per line, in a replica's stream. The corpus of append-only files has their annotations.

use super::Verdict;
use crate::support::bench::Bench;
use vedette::resp::encode;
use vedette::server::Action;
use vedette::stdx::Rng;

pub(super) fn state_record(bytes: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    bench.feed(b"SET key value\r\nREPLICAOF 127.0.0.1 9\r\n");
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let mut stream = Vec::new();
    bytes.split(|byte| *byte == b'\n').for_each(|line| encode::command(&mut stream, &[b"PING", line]));
    let applied = bench.server.link_stream(bench.now, generation.unwrap(), &stream);
    applied.map_err(|fault| format!("a record ended the link: {fault}"))?;
    bench.server.keyspace().get(0, b"key").map(drop).ok_or_else(|| "a record removed a key".to_owned())
}
