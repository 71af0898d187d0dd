//! A clean restart of either side needs no full sync, because the snapshot stores the replication ID and
//! offset. Covers all pairs of bundled and stock servers.

use super::*;
use crate::support::send_signal;

const SAVED: &[&str] = &["--save", "900", "1"];

fn field(process: &Process, name: &str) -> String {
    let reply = process.connect().line("INFO stats");
    let text = reply.as_str().unwrap_or_default();
    let found = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    found.unwrap_or_default().trim().to_owned()
}

fn bundled() -> Process {
    Process::vedette(SAVED)
}

fn redis() -> Process {
    Process::redis(&[SAVED, &["--repl-diskless-sync-delay", "0"]].concat())
}

/// Arguments that make a server a replica of `master`, also after a restart.
fn replica_args(master: &Process) -> Vec<String> {
    let args = [SAVED, &["--replicaof", "127.0.0.1"]].concat();
    args.into_iter().map(str::to_owned).chain([master.port.to_string()]).collect()
}

fn change(master: &Process) {
    let mut wire = master.connect();
    for line in ["SELECT 3", "INCRBY n 2", "SELECT 0", "INCR n", "MULTI", "INCR n", "INCR m", "EXEC"] {
        assert!(wire.line(line).error().is_none(), "{line}");
    }
}

fn begin(master: &Process, replica: &Process) {
    let mut wire = master.connect();
    for line in ALL_TYPES {
        assert!(wire.line(line).error().is_none(), "{line}");
    }
    if info(&mut replica.connect(), "role").as_deref() == Some("master") {
        follow(replica, master);
    }
    eventually("the link comes up", || follows(replica));
    change(master);
    same_content(master, replica);
    assert_eq!(field(master, "sync_full"), "1");
}

fn replica_restarts(master: Process, start: fn(&[&str]) -> Process) {
    let args = replica_args(&master);
    let mut replica = start(&args.iter().map(String::as_str).collect::<Vec<_>>());
    begin(&master, &replica);
    assert_eq!(replica.terminate(), Some(0));
    change(&master);
    replica.restart();
    eventually("the link comes up again", || follows(&replica));
    same_content(&master, &replica);
    assert_eq!(field(&master, "sync_full"), "1", "a partial resync was enough");
    assert_eq!(field(&master, "sync_partial_ok"), "1");
    change(&master);
    same_content(&master, &replica);
}

/// Waits until the replica has the restarted master's new replication ID. Link status is not enough, because
/// the replica may not have noticed the disconnect yet.
#[track_caller]
fn await_reconnect(master: &Process, replica: &Process) {
    let replid = |process: &Process| info(&mut process.connect(), "master_replid");
    eventually("the replica is back", || follows(replica) && replid(replica) == replid(master));
}

fn master_restarts(mut master: Process, replica: Process) {
    begin(&master, &replica);
    let replid = info(&mut master.connect(), "master_replid");
    assert_eq!(master.terminate(), Some(0));
    master.restart();
    await_reconnect(&master, &replica);
    assert_eq!(field(&master, "sync_full"), "0", "replid2 allowed a partial resync");
    assert_eq!(info(&mut replica.connect(), "master_replid2"), replid);
    change(&master);
    same_content(&master, &replica);
}

#[test]
fn bundled_replica_resumes_after_restart() {
    replica_restarts(bundled(), Process::vedette);
    replica_restarts(redis(), Process::vedette);
}

#[test]
fn redis_replica_resumes_after_restart() {
    replica_restarts(bundled(), Process::redis);
}

#[test]
fn replicas_resume_after_bundled_master_restart() {
    master_restarts(bundled(), bundled());
    master_restarts(bundled(), redis());
}

#[test]
fn bundled_replica_resumes_after_redis_restart() {
    master_restarts(redis(), bundled());
}

#[test]
fn keys_expired_during_master_downtime_are_deleted_on_replicas() {
    let (mut master, replica) = (bundled(), bundled());
    begin(&master, &replica);
    assert!(master.connect().line("SET short x PX 300").is_ok());
    same_content(&master, &replica);
    assert_eq!(master.terminate(), Some(0));
    std::thread::sleep(std::time::Duration::from_millis(350));
    master.restart();
    await_reconnect(&master, &replica);
    let size = |process: &Process| process.connect().line("DBSIZE");
    eventually("both servers have deleted the expired key", || {
        offset(&master) == offset(&replica) && size(&master) == size(&replica)
    });
    assert_eq!(field(&master, "sync_full"), "0");
}

/// A snapshot started before SIGTERM lacks later writes, so it cannot be the final one.
#[test]
fn sigterm_during_a_snapshot_loses_nothing_that_was_acknowledged() {
    let mut server = bundled();
    let mut wire = server.connect();
    let value = "x".repeat(100);
    for batch in 0..100 {
        for number in 0..500 {
            wire.send(&["SET", &format!("key:{batch}:{number}"), &value]);
        }
        for _ in 0..500 {
            assert!(wire.next().is_some_and(|reply| reply.is_ok()));
        }
    }
    assert!(wire.line("BGSAVE").error().is_none());
    let (port, pid) = (server.port, server.pid());
    let writer = std::thread::spawn(move || {
        let mut wire = Wire::connect(port);
        let mut acknowledged = 0;
        while wire.try_ask(&["SET", &format!("late:{acknowledged}"), "x"]).is_some_and(|reply| reply.is_ok())
        {
            acknowledged += 1;
            if acknowledged == 20 {
                send_signal("-TERM", pid);
            }
        }
        acknowledged
    });
    let acknowledged = writer.join().unwrap();
    eventually("the server has exited", || Wire::try_connect(port).is_none());
    server.kill();
    server.restart();
    let mut wire = server.connect();
    // The last write may have been applied even though the shutdown cut off its reply.
    let more = wire.line(&format!("EXISTS late:{acknowledged}")).as_integer().unwrap();
    assert_eq!(wire.line("DBSIZE"), Reply::Integer(50_000 + acknowledged + more));
}
