//! An interrupted creation of the first AOF leaves files without a manifest, which must not stop the next start.

use super::modified::run;
use super::{files, info};
use crate::support::{Process, eventually, vedette};
use std::process::Command;

/// A directory with this name makes the write of the manifest fail.
const OBSTACLE: &str = "appendonlydir/appendonly.aof.manifest.new";

fn server_with_snapshot_and_obstacle() -> Process {
    let server = Process::vedette(&[]);
    run(&server, &["SET old 1", "SAVE"]);
    std::fs::create_dir_all(server.path(OBSTACLE)).unwrap();
    server
}

fn assert_start_fails(server: &Process, reason: &str) {
    let output = Command::new("timeout")
        .arg("60")
        .arg(vedette())
        .args(["server", "--appendonly", "yes", "--port", &server.port.to_string(), "--dir"])
        .arg(server.dir())
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains(reason), "{log}");
}

fn assert_next_start_creates_the_aof(server: &mut Process) {
    let complete = ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof", "appendonly.aof.manifest"];
    std::fs::remove_dir(server.path(OBSTACLE)).unwrap();
    assert_eq!(files(server)[..2], complete[..2]);
    server.restart_with(&["--appendonly", "yes"]);
    eventually("the snapshot is loaded", || server.connect().line("GET old").as_str() == Some("1"));
    assert_eq!(files(server), complete);

    server.kill();
    std::fs::remove_file(server.path("appendonlydir/appendonly.aof.manifest")).unwrap();
    assert_start_fails(server, "appendonly.aof.manifest is missing");
}

#[test]
fn interrupted_creation_at_startup_is_repeated() {
    let mut server = server_with_snapshot_and_obstacle();
    server.kill();
    assert_start_fails(&server, "cannot be created");
    assert_next_start_creates_the_aof(&mut server);
}

#[test]
fn interrupted_creation_after_config_set_is_repeated() {
    let mut server = server_with_snapshot_and_obstacle();
    run(&server, &["CONFIG SET appendonly yes"]);
    eventually("the rewrite fails", || info(&mut server.connect(), "aof_last_bgrewrite_status") == "err");
    server.kill();
    assert_next_start_creates_the_aof(&mut server);
}
