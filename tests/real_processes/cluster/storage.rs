//! Loading data in cluster mode, and the `TRIMSLOTS` record.

use crate::replication::follow;
use crate::support::{Process, free_port};
use std::io::Write;
use std::process::Command;
use vedette::base::model::cluster::key_slot;
use vedette::base::resp::{Reply, encode};

fn slot_len(server: &Process, key: &str) -> Reply {
    server.connect().line(&format!("CLUSTER COUNTKEYSINSLOT {}", key_slot(key.as_bytes())))
}

#[test]
fn data_outside_database_0_stops_the_start_and_is_kept() {
    for log in ["no", "yes"] {
        let mut server = Process::vedette(&["--appendonly", log]);
        let mut wire = server.connect();
        assert!(["SELECT 3", "SET key 1", "SAVE"].iter().all(|line| wire.line(line).is_ok()));
        assert_eq!(server.terminate(), Some(0));
        let output = Command::new(env!("CARGO_BIN_EXE_vedette"))
            .args(["server", "--bind", "127.0.0.1", "--port", &free_port().to_string()])
            .args(["--cluster-enabled", "yes", "--appendonly", log, "--dir"])
            .arg(server.dir())
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("no database 3 in cluster mode") && !text.contains("`databases"), "{text}");
        server.restart();
        let mut wire = server.connect();
        assert!(wire.line("SELECT 3").is_ok());
        assert_eq!(wire.line("GET key").as_str(), Some("1"));
    }
}

#[test]
fn full_sync_reload_and_restart_keep_the_slot_order() {
    let master = Process::vedette(&[]);
    assert!(master.connect().line("MSET {a}1 1 {a}2 2 b 3").is_ok());
    let mut server = Process::vedette(&["--cluster-enabled", "yes", "--enable-debug-command", "yes"]);
    follow(&server, &master);
    assert_eq!(slot_len(&server, "a"), Reply::Integer(2));
    assert!(
        ["REPLICAOF NO ONE", "DEBUG RELOAD", "SAVE"].iter().all(|line| server.connect().line(line).is_ok())
    );
    assert_eq!(slot_len(&server, "a"), Reply::Integer(2));
    server.kill();
    server.restart();
    assert_eq!(slot_len(&server, "a"), Reply::Integer(2));
}

#[test]
fn trimslots_is_replayed_from_the_aof_and_refused_from_clients() {
    for cluster in ["yes", "no"] {
        let mut server = Process::vedette(&["--cluster-enabled", cluster, "--appendonly", "yes"]);
        assert_eq!(server.terminate(), Some(0));
        let mut records = Vec::new();
        let trim = format!("TRIMSLOTS RANGES 1 {0} {0}", key_slot(b"a"));
        for line in ["SET {a}1 1", "SET {a}2 2", "SET b 3", &trim, "SET {a}3 4"] {
            encode::command(&mut records, &Vec::from_iter(line.split(' ')));
        }
        let path = server.path("appendonlydir/appendonly.aof.1.incr.aof");
        std::fs::OpenOptions::new().append(true).open(path).unwrap().write_all(&records).unwrap();
        server.restart();
        let mut wire = server.connect();
        assert!(wire.line(&trim).error().is_some_and(|text| text.contains("only from the master")));
        let from_script = wire.ask(&["EVAL", "return redis.call('TRIMSLOTS', 'RANGES', 1, 0, 16383)", "0"]);
        assert!(from_script.error().is_some_and(|text| text.contains("not allowed")), "{from_script:?}");
        assert_eq!(wire.line("DBSIZE"), Reply::Integer(2));
        assert_eq!(wire.line("KEYS {a}*").as_array().unwrap()[0].as_str(), Some("{a}3"));
    }
}
