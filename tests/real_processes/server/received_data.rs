//! A server with persistence saves data that counts as no change, and an archiver gets a backlog that covers a restart.

use crate::support::fleet::info_field;
use crate::support::{Process, eventually};

#[track_caller]
fn run(server: &Process, args: &[&str]) {
    assert_eq!(server.connect().ask(args).error(), None, "{args:?}");
}

fn await_field(server: &Process, field: &str, value: &str) {
    eventually(field, || info_field(server.port, field).as_deref() == Some(value));
}

#[test]
fn data_of_a_full_sync_survives_a_crash_with_every_persistence() {
    let master = Process::vedette(&[]);
    run(&master, &["SET", "key", "1"]);
    let (snapshots, aof) = (["--save", "3600 1"], ["--appendonly", "yes"]);
    let both = [snapshots, aof].concat();
    for (at_start, later, at_restart) in [
        (&snapshots[..], &["PING"][..], &snapshots),
        (&aof, &["PING"], &aof),
        (&[], &["CONFIG", "SET", "save", "3600 1"], &snapshots),
        (&[], &["CONFIG", "SET", "appendonly", "yes"], &aof),
        (&both, &["CONFIG", "SET", "appendonly", "no"], &snapshots),
    ] {
        let mut replica = Process::vedette(at_start);
        run(&replica, &["REPLICAOF", "127.0.0.1", &master.port.to_string()]);
        await_field(&replica, "master_link_status", "up");
        await_field(&replica, "vedette_save_state", "done");
        run(&replica, later);
        await_field(&replica, "vedette_save_state", "done");
        assert_eq!(replica.path("dump.rdb").exists(), *at_restart == snapshots, "{at_start:?} {later:?}");
        assert_eq!(info_field(replica.port, "rdb_saves").as_deref(), Some("0"));
        replica.kill();
        replica.restart_with(&[["--appendonly", "no"], *at_restart].concat());
        assert_eq!(replica.connect().line("DBSIZE").as_integer(), Some(1), "{at_start:?} {later:?}");
    }
}

#[test]
fn debug_reload_leaves_a_snapshot() {
    let server = Process::vedette(&["--save", "3600 1"]);
    run(&server, &["DEBUG", "RELOAD"]);
    eventually("the snapshot exists", || server.path("dump.rdb").exists());
}

#[test]
fn an_archiver_raises_only_a_default_backlog_that_has_room() {
    for (directives, mebibytes) in [
        (&[][..], 32),
        (&["--maxmemory", "1gb"], 32),
        (&["--maxmemory", "100mb"], 1),
        (&["--repl-backlog-size", "1mb"], 1),
    ] {
        let server = Process::vedette(directives);
        run(&server, &["REPLCONF", "vedette-timestamps", "1"]);
        run(&server, &["CONFIG", "SET", "hz", "20"]);
        await_field(&server, "repl_backlog_size", &(mebibytes << 20).to_string());
        run(&server, &["CONFIG", "SET", "repl-backlog-size", "2mb"]);
        await_field(&server, "repl_backlog_size", "2097152");
    }
}
