//! Fuzzes the commands of a restore, for a sentinel and for a server, and its records in the replication stream.

use super::Verdict;
use crate::support::bench::Bench;
use vedette::base::resp::encode;
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;
use vedette::server::Action;

pub(super) fn restore_message(bytes: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    bench.feed(b"SET key value\r\nREPLICAOF 127.0.0.1 9\r\n");
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    for line in bytes.split(|byte| *byte == b'\n') {
        let words = |prefix: [&'static str; 2]| {
            Vec::from_iter(prefix.map(str::as_bytes).into_iter().chain(line.split(|byte| *byte == b' ')))
        };
        if let Some(command) = Command::from_client(&words(["SENTINEL", "RESTORE"]))
            && Command::parse(&command.words()).as_ref() != Some(&command)
        {
            return Err(format!("{command:?} changes when it is forwarded"));
        }
        for verb in ["RESTORE", "SWITCH", "ENDRESTORE"] {
            if bench.ask(&words(["VEDETTE", verb])).is_empty() {
                return Err(format!("no reply to {verb} {}", line.escape_ascii()));
            }
        }
        let mut stream = Vec::new();
        encode::command(&mut stream, &[b"PING", line]);
        encode::command(&mut stream, &words(["VEDETTE", "RESTORED"]));
        if bench.server.link_stream(bench.now, generation.unwrap(), &stream).is_ok()
            || bench.server.key_count() != 1
        {
            return Err(format!("a replica without staged data applied the marker {}", line.escape_ascii()));
        }
    }
    Ok(())
}
