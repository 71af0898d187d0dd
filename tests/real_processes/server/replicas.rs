//! Replica statistics: replicated commands count like client commands, and INFO never looks like a master's.

use crate::replication::{follow, offset};
use crate::security::flat;
use crate::support::{Process, eventually};

const COMMANDS: &[&str] =
    &["SET a 1", "SELECT 3", "SET b 2", "MULTI", "INCR b", "LPUSH c d", "EXEC", "PUBLISH news x", "SET a 3"];

fn info(server: &Process, section: &str) -> String {
    server.connect().line(&format!("INFO {section}")).as_str().unwrap_or_default().to_owned()
}

/// Command names and call counts, excluding this test's own INFO and CONFIG calls and the master's periodic
/// PING.
fn counted(server: &Process) -> Vec<String> {
    let text = info(server, "commandstats");
    let lines = text.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split(',').next());
    let others = ["info", "config", "ping"];
    let lines = lines.filter(|line| !others.iter().any(|name| line.starts_with(name)));
    let mut lines: Vec<String> = lines.map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Both replicas get the same stream, so their counts must match.
#[test]
fn commands_of_a_master_are_counted_as_redis_counts_them() {
    let master = Process::redis(&["--repl-diskless-sync-delay", "0"]);
    // A replica whose first ACK arrives too early gets no data for 1 s, and each poll meanwhile adds a slow
    // log entry, so the log must be large.
    let flags = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "100000"];
    let (ours, theirs) = (Process::vedette(&flags), Process::redis(&flags));
    for replica in [&ours, &theirs] {
        follow(replica, &master);
    }
    for replica in [&ours, &theirs] {
        assert!(replica.connect().line("CONFIG RESETSTAT").is_ok());
    }
    let mut wire = master.connect();
    for line in COMMANDS {
        assert_eq!(wire.line(line).error(), None, "{line}");
    }
    eventually("both have it", || [&ours, &theirs].iter().all(|replica| offset(replica) == offset(&master)));
    let counts = counted(&ours);
    assert_eq!(counts, counted(&theirs));
    assert!(counts.contains(&"set:calls=3".to_owned()), "{counts:?}");
    let text = info(&ours, "stats");
    let total = text.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
    assert!(total.is_some_and(|total| total.parse::<usize>().unwrap() >= COMMANDS.len()), "{text}");
    let slow = flat(&ours.connect().line("SLOWLOG GET -1"));
    assert!(slow.contains("LPUSH") && slow.contains(&master.address()), "{slow}");
    let histogram = ours.connect().line("LATENCY HISTOGRAM lpush");
    assert!(histogram.as_array().is_some_and(|commands| !commands.is_empty()), "{histogram:?}");
}

/// HAProxy's usual health check searches the whole reply for `role:master`.
#[test]
fn only_a_master_reports_role_master() {
    let (mut server, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    follow(&replica, &server);
    let lease = server.connect().ask(&["VEDETTE", "LEASE", "g", "1", "60000", "0", "0", "1", ""]);
    assert_eq!(lease.error(), None);
    assert!(info(&server, "everything").contains("role:master"));
    server.kill();
    server.restart();
    let awaiting = info(&server, "everything");
    assert!(awaiting.contains("vedette_was:master\r\n"), "{awaiting}");
    assert_eq!(server.connect().line("VEDETTE FENCE g 2").error(), None);
    for text in [awaiting, info(&server, "everything"), info(&replica, "everything")] {
        assert!(text.contains("role:slave\r\n") && !text.contains("role:master"), "{text}");
    }
}
