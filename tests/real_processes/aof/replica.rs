//! A replica's AOF is recreated on each full sync and allows a partial resync after a crash.

use super::{await_aof_written, check_aof, info};
use crate::replication::{content, follow, follows, offset};
use crate::support::{Process, eventually};
use vedette::base::resp::Reply;

fn stat(server: &Process, field: &str) -> u64 {
    let reply = server.connect().line("INFO stats");
    let text = reply.as_str().unwrap_or_default().to_owned();
    let found = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    found.and_then(|number| number.trim().parse().ok()).unwrap_or(0)
}

#[test]
fn replica_resyncs_partially_from_its_aof_after_crash() {
    let master = Process::vedette(&[]);
    let mut writer = master.connect();
    for number in 0..300 {
        writer.line(&format!("SET key:{number} {number}"));
    }
    let port = master.port.to_string();
    let mut replica = Process::vedette(&["--appendonly", "yes", "--replicaof", &format!("127.0.0.1 {port}")]);
    eventually("the replica has all keys", || {
        follows(&replica) && replica.connect().line("DBSIZE") == Reply::Integer(300)
    });
    eventually("the replica's AOF holds the new data set", || {
        let mut wire = replica.connect();
        info(&mut wire, "aof_pending_rewrite") == "0" && info(&mut wire, "aof_rewrites") != "0"
    });
    writer.line("SELECT 2");
    for _ in 0..50 {
        for line in ["INCR count", "MULTI", "RPUSH list x", "INCR count", "EXEC"] {
            writer.line(line);
        }
    }
    writer.line("SELECT 0");
    writer.line("INCR count");
    eventually("the replica caught up", || offset(&replica) == offset(&master));
    await_aof_written(&mut replica.connect());
    replica.kill();
    check_aof(&replica.path("appendonlydir/appendonly.aof.manifest"));
    writer.line("INCR count");
    writer.line("SELECT 2");
    writer.line("INCR count");
    assert_eq!(stat(&master, "sync_full"), 1);
    replica.restart();
    eventually("the replica is in sync again", || follows(&replica) && offset(&replica) >= offset(&master));
    assert_eq!(content(&replica), content(&master));
    let mut wire = replica.connect();
    wire.line("SELECT 2");
    assert_eq!(wire.line("GET count").as_str(), Some("101"));
    assert_eq!((stat(&master, "sync_full"), stat(&master, "sync_partial_ok")), (1, 1), "without a full sync");
}

#[test]
fn a_large_snapshot_becomes_the_base_and_survives_a_crash() {
    const DATA_BYTES: u64 = 40 << 20;
    // A replica with little data decodes the snapshot as it arrives. One with much loads it from disk.
    for has_data in [false, true] {
        let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
        let address = format!("127.0.0.1 {}", master.port);
        let mut replica = Process::vedette(&["--appendonly", "yes", "--replicaof", &address]);
        eventually("the first sync ends", || follows(&replica));
        assert!(replica.connect().line("REPLICAOF NO ONE").is_ok());
        assert!(replica.connect().line("SET other history").is_ok());
        for server in [&master].into_iter().chain(has_data.then_some(&replica)) {
            let (mut wire, value) = (server.connect(), server.port.to_string().repeat(1 << 20));
            for number in 0..DATA_BYTES >> 20 {
                assert!(wire.ask(&["SET", &format!("key:{number}"), &value[..1 << 20]]).is_ok());
            }
        }
        let mut writer = master.connect();
        let script = writer.ask(&["SCRIPT", "LOAD", "return 1"]);
        follow(&replica, &master);
        writer.line("INCR count");
        eventually("the replica's AOF is complete", || {
            let mut wire = replica.connect();
            offset(&replica) == offset(&master)
                && ["aof_pending_rewrite", "aof_rewrite_in_progress"].map(|it| info(&mut wire, it))
                    == ["0", "0"]
        });
        // A rewrite would have compressed it.
        let base_bytes: u64 = info(&mut replica.connect(), "aof_base_size").parse().unwrap();
        assert!(base_bytes > DATA_BYTES, "{has_data}: {base_bytes}");
        let mode = |name: &str| replica.path("appendonlydir").join(name).metadata().unwrap().permissions();
        let names = super::files(&replica);
        assert_eq!((names.len(), mode(&names[0])), (3, mode(&names[1])), "{names:?}");
        await_aof_written(&mut replica.connect());
        replica.kill();
        check_aof(&replica.path("appendonlydir/appendonly.aof.manifest"));
        writer.line("INCR count");
        replica.restart();
        eventually("the replica is in sync again", || {
            follows(&replica) && offset(&replica) >= offset(&master)
        });
        assert_eq!(content(&replica), content(&master));
        assert_eq!(replica.connect().ask(&["EVALSHA", script.as_str().unwrap(), "0"]), Reply::Integer(1));
        assert_eq!(stat(&master, "sync_full"), 2, "{has_data}");
    }
}

#[test]
fn waitaof_counts_only_replicas_that_fsynced() {
    let master = Process::vedette(&["--appendonly", "yes", "--appendfsync", "always"]);
    let replica = Process::vedette(&["--appendonly", "yes", "--appendfsync", "always"]);
    let replica_without_aof = Process::vedette(&[]);
    follow(&replica, &master);
    follow(&replica_without_aof, &master);
    let mut wire = master.connect();
    wire.line("SET a 1");
    assert_eq!(wire.line("WAITAOF 1 1 20000"), Reply::Array(vec![Reply::Integer(1), Reply::Integer(1)]));
    // GETACK and PING advance the awaited offset, which a stalled replica does not confirm within the timeout.
    let mut counts = Reply::Null;
    eventually("a replica confirms in time", || {
        counts = wire.line("WAITAOF 1 2 50");
        counts.as_array().unwrap()[1] != Reply::Integer(0)
    });
    assert_eq!(counts, Reply::Array(vec![Reply::Integer(1), Reply::Integer(1)]));
    let refused = replica.connect().line("WAITAOF 0 0 0");
    assert!(format!("{refused:?}").contains("cannot be used with replica"), "{refused:?}");
}

#[test]
fn supervised_server_keeps_replid_and_offset_after_crash() {
    let mut master = Process::vedette(&["--appendonly", "yes", "--appendfsync", "always"]);
    let replication_field =
        |server: &Process, field: &str| crate::replication::info(&mut server.connect(), field);
    let lease = |server: &Process, epoch: &str| {
        let mut wire = server.connect();
        let mut stamp = "0".to_owned();
        // The second request echoes the stamp from the first reply.
        for _ in 0..2 {
            let reply = wire.ask(&["VEDETTE", "LEASE", "g", epoch, "60000", &stamp, "0", "1", ""]);
            stamp = reply.as_array().expect("a lease")[0].as_integer().unwrap().to_string();
        }
    };
    lease(&master, "3");
    let mut wire = master.connect();
    wire.line("SELECT 4");
    for _ in 0..20 {
        assert!(wire.line("INCR count").as_integer().is_some());
    }
    let replid = replication_field(&master, "master_replid");
    master.kill();
    master.restart();
    assert_eq!(replication_field(&master, "vedette_role").as_deref(), Some("awaiting"));
    assert_eq!(
        replication_field(&master, "vedette_synced").as_deref(),
        Some("1"),
        "the restored data must count as synced"
    );
    assert_eq!(replication_field(&master, "master_replid"), replid);
    assert_ne!(offset(&master), 0);
    let mut wire = master.connect();
    wire.line("SELECT 4");
    assert_eq!(wire.line("GET count").as_str(), Some("20"));
    master.connect().assert_closed_by("INCR count");
    assert!(master.connect().line("VEDETTE PROMOTE g 4").is_ok());
    lease(&master, "4");
    assert_eq!(wire.line("INCR count"), Reply::Integer(21));
}
