//! How CLIENT, CONFIG SET and transactions act on replication links and roles.

use super::{assert_accepted, assert_error, follow, follows, info, offset, same_content};
use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

fn pair(master_directives: &[&str]) -> (Process, Process) {
    let (master, replica) = (Process::vedette(master_directives), Process::vedette(&[]));
    follow(&replica, &master);
    (master, replica)
}

fn run(wire: &mut Wire, lines: &[&str]) {
    lines.iter().for_each(|line| assert_accepted(&wire.line(line)));
}

fn counter(server: &Process, name: &str) -> u64 {
    let reply = server.connect().line("INFO all");
    let value = reply.as_str().unwrap().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().trim().parse().unwrap()
}

#[test]
fn the_link_to_the_master_is_listed_and_can_be_killed() {
    let (master, replica) = pair(&[]);
    // The replica runs SELECT and PUBLISH through the same dispatch as CLIENT.
    run(&mut master.connect(), &["SELECT 3", "SET a 1", "PUBLISH news x", "SET b 1", "WAIT 1 0"]);
    let mut wire = replica.connect();
    let listed = wire.line("CLIENT LIST TYPE master");
    let listed = listed.as_str().unwrap();
    assert!(
        listed.contains(" flags=M ") && listed.contains(&format!(" addr={} ", master.address())),
        "{listed}"
    );
    assert!(listed.lines().count() == 1 && listed.contains(" db=3 "), "{listed}");
    assert_eq!(wire.line("CLIENT KILL TYPE normal USER default ID 999"), Reply::Integer(0));
    assert!(!wire.line("CLIENT LIST TYPE normal").as_str().unwrap().contains("flags=M"));

    for (resyncs, kill) in [(1, "TYPE master".to_owned()), (2, master.address())] {
        let reply = wire.line(&format!("CLIENT KILL {kill}"));
        assert!(reply == Reply::Integer(1) || reply.is_ok(), "{reply:?}");
        eventually("a partial resync", || {
            counter(&master, "sync_partial_ok") == resyncs && follows(&replica)
        });
    }
    run(&mut wire, &["REPLICAOF NO ONE"]);
    assert_eq!(wire.line("CLIENT KILL TYPE master"), Reply::Integer(0));
}

#[test]
fn a_shorter_ping_period_applies_at_once() {
    let (master, _replica) = pair(&["--repl-ping-replica-period", "3600"]);
    run(&mut master.connect(), &["CONFIG SET repl-ping-replica-period 1"]);
    // The first ping may have been due anyway.
    let two_pings = offset(&master) + 2 * b"*1\r\n$4\r\nPING\r\n".len() as u64;
    eventually("the master pings", || offset(&master) >= two_pings);
}

#[test]
fn a_paused_replica_does_not_apply_the_stream() {
    let (master, replica) = pair(&[]);
    let (mut writer, mut reader) = (master.connect(), replica.connect());
    run(&mut writer, &["SET a 1", "WAIT 1 0"]);
    run(&mut reader, &["CLIENT PAUSE 100000 WRITE"]);
    run(&mut writer, &["SET a 2"]);
    assert_eq!(writer.line("WAIT 1 200"), Reply::Integer(0));
    assert_eq!(reader.line("GET a").as_str(), Some("1"));
    run(&mut reader, &["CLIENT UNPAUSE"]);
    assert_eq!(writer.line("WAIT 1 0"), Reply::Integer(1));
    assert_eq!(reader.line("GET a").as_str(), Some("2"));
}

#[test]
fn a_transaction_finishes_its_writes_before_a_demotion() {
    let (master, replica) = pair(&[]);
    let mut wire = master.connect();
    // A demotion discards the stream of a replica that has not acknowledged its snapshot yet.
    assert_eq!(wire.line("WAIT 1 0"), Reply::Integer(1));
    run(&mut wire, &["MULTI", "SET a 1", "REPLICAOF 127.0.0.1 0", "SET b 2", "ROLE"]);
    let replies = wire.line("EXEC");
    let replies = replies.as_array().unwrap();
    assert!(replies[..3].iter().all(Reply::is_ok), "{replies:?}");
    assert_eq!(replies[3].as_array().unwrap()[0].as_str(), Some("slave"));
    assert_eq!(wire.line("DBSIZE"), Reply::Integer(2));
    same_content(&master, &replica);
}

#[test]
fn a_queued_script_that_may_write_aborts_its_transaction_after_a_demotion() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let mut wire = server.connect();
        run(&mut wire, &["MULTI"]);
        assert_accepted(&wire.ask(&["EVAL", "#!lua\nreturn 1", "0"]));
        run(&mut server.connect(), &["REPLICAOF 127.0.0.1 0"]);
        assert_error(&wire.line("EXEC"), &["EXECABORT", "READONLY"]);
    }
}

#[test]
fn a_server_starts_as_a_replica_of_nobody() {
    let server = Process::vedette(&["--replicaof", "127.0.0.1", "0"]);
    assert_eq!(info(&mut server.connect(), "master_port").as_deref(), Some("0"));
    assert_error(&server.connect().line("SET a 1"), &["READONLY"]);
}

#[test]
fn an_expired_key_that_is_swapped_in_does_not_break_a_watch() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    run(&mut wire, &["DEBUG SET-ACTIVE-EXPIRE 0", "SET k v PX 1", "DEBUG SLEEP 0.01", "SELECT 1", "WATCH k"]);
    run(&mut wire, &["SWAPDB 0 1", "MULTI", "PING"]);
    assert_eq!(wire.line("EXEC").as_array().map(<[Reply]>::len), Some(1));
}

#[test]
fn migrate_reuses_its_connection_and_replaces_a_closed_one() {
    let (source, target) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut wire, mut admin) = (source.connect(), target.connect());
    let mut move_keys = |keys: std::ops::Range<u32>| {
        for key in keys {
            run(
                &mut wire,
                &[&format!("SET {key} v"), &format!("MIGRATE 127.0.0.1 {} {key} 0 60000", target.port)],
            );
        }
    };
    assert_accepted(&admin.line("PING"));
    let before = counter(&target, "total_connections_received");
    move_keys(0..20);
    // Reading the counter takes one connection too.
    assert_eq!(counter(&target, "total_connections_received") - before, 2);
    assert_eq!(counter(&source, "migrate_cached_sockets"), 1);
    assert_accepted(&admin.line("CLIENT KILL TYPE normal"));
    move_keys(20..22);
    assert_eq!(admin.line("DBSIZE"), Reply::Integer(22));
}
