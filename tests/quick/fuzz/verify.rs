//! Fuzzes the messages of `vedette verify`: reports to a sentinel, and commands and markers to a replica.

use super::Verdict;
use crate::support::bench::Bench;
use vedette::base::model::verify::VerifyReport;
use vedette::base::resp::encode;
use vedette::base::stdx::Rng;
use vedette::server::Action;

pub(super) fn verify_message(bytes: &[u8], _: &mut Rng) -> Verdict {
    if let Some(report) = VerifyReport::parse(bytes)
        && VerifyReport::parse(report.to_json().as_bytes()).as_ref() != Some(&report)
    {
        return Err(format!("{report:?} changes when it is forwarded"));
    }
    let mut bench = Bench::new();
    bench.feed(b"SET key value\r\nREPLICAOF 127.0.0.1 9\r\n");
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let (mut lines, mut ping) = (bytes.split(|byte| *byte == b'\n'), Vec::new());
    encode::command(&mut ping, &[b"PING", lines.next().unwrap_or_default()]);
    let applied = bench.server.link_stream(bench.now, generation.unwrap(), &ping);
    applied.map_err(|fault| format!("a PING ended the link: {fault}"))?;
    for line in lines {
        bench.tick();
        let args = [&b"VEDETTE"[..], b"VERIFY"].into_iter().chain(line.split(|byte| *byte == b' '));
        if bench.ask(&Vec::from_iter(args)).is_empty() {
            return Err(format!("no reply to {}", line.escape_ascii()));
        }
    }
    Ok(())
}
