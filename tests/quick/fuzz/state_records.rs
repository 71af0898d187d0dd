//! Fuzzes state records, one per line, in a replica's stream. The corpus of append-only files has their annotations.

use super::Verdict;
use crate::support::bench::Bench;
use vedette::base::resp::encode;
use vedette::base::stdx::Rng;
use vedette::server::Action;

pub(super) fn state_record(bytes: &[u8], _: &mut Rng) -> Verdict {
    apply(&mut Bench::new(), bytes.split(|byte| *byte == b'\n'))
}

/// The input is the payload of one record. The corpus has those of `released/level-8/sessions.resp`.
pub(super) fn completion_record(bytes: &[u8], _: &mut Rng) -> Verdict {
    let (mut bench, record) = (Bench::new(), [b"vedette-session:1:", bytes].concat());
    apply(&mut bench, [record.as_slice(); 2].into_iter())?;
    bench.feed(b"REPLICAOF NO ONE\r\nVPROXY ATTACH 1 127.0.0.1:7\r\n");
    let reply = bench.feed(format!("VPROXY RESUME {:032x} 9 0 0\r\nINCR n\r\n", 1).as_bytes());
    let is_valid = ["+RESUMED ", "-NOSESSION ", "-ENDED "].iter().any(|it| reply.starts_with(it.as_bytes()));
    match is_valid && reply.ends_with(b":1\r\n") {
        true => Ok(()),
        false => Err(format!("the replies after a resume are {}", reply.escape_ascii())),
    }
}

/// The input is the payload of one read record. It replaces those of `released/level-10/reads.resp`.
pub(super) fn read_record(bytes: &[u8], _: &mut Rng) -> Verdict {
    let mut rest = include_bytes!("../../released/level-10/reads.resp").as_slice();
    let mut sessions = Vec::new();
    while let Some(at) = memchr::memmem::find(rest, b"\r\nvedette-session:1:") {
        let length: usize =
            String::from_utf8_lossy(rest[..at].rsplit(|byte| *byte == b'$').next().unwrap()).parse().unwrap();
        let record;
        (record, rest) = rest[at + 2..].split_at(length);
        sessions.push(record);
    }
    let (mut bench, record) = (Bench::new(), [b"vedette-reads:1:", bytes].concat());
    sessions.splice(2..2, [record.as_slice(); 2]);
    apply(&mut bench, sessions.into_iter())?;
    bench.feed(b"REPLICAOF NO ONE\r\nVPROXY ATTACH 1 127.0.0.1:7\r\n");
    let reply = bench.feed(format!("VPROXY RESUME {:032x} 9 0 0\r\nINCR n\r\n", 1).as_bytes());
    match reply.starts_with(b"+RESUMED 7 ") && reply.ends_with(b":1\r\n") {
        true => Ok(()),
        false => Err(format!("the replies after a resume are {}", reply.escape_ascii())),
    }
}

fn apply<'a>(bench: &mut Bench, records: impl Iterator<Item = &'a [u8]>) -> Verdict {
    bench.feed(b"SET key value\r\nREPLICAOF 127.0.0.1 9\r\n");
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let mut stream = Vec::new();
    records.for_each(|record| encode::command(&mut stream, &[b"PING", record]));
    let applied = bench.server.link_stream(bench.now, generation.unwrap(), &stream);
    applied.map_err(|fault| format!("a record ended the link: {fault}"))?;
    bench.server.keyspace().get(0, b"key").map(drop).ok_or_else(|| "a record removed a key".to_owned())
}
