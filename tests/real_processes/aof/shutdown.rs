//! A shutdown while the AOF has no valid base.

use super::modified::run;
use crate::support::{Process, eventually};

fn server_with_outdated_aof() -> Process {
    let server = Process::vedette(&["--appendonly", "yes"]);
    run(&server, &["SET old 1", "CONFIG SET appendonly no", "DEBUG POPULATE 5000"]);
    server
}

#[test]
fn shutdown_completes_the_base() {
    for ending in ["SHUTDOWN SAVE", "SHUTDOWN NOSAVE", "REPLICAOF 127.0.0.1 0\r\nSHUTDOWN FORCE"] {
        let mut server = server_with_outdated_aof();
        let mut wire = server.connect();
        // One write, so that the rewrite cannot finish between the commands.
        wire.send_raw(format!("CONFIG SET appendonly yes\r\nSET new 1\r\n{ending}\r\n").as_bytes());
        assert_eq!(server.wait(), Some(0));
        server.restart();
        eventually(ending, || server.connect().line("DBSIZE").as_integer() == Some(5002));
    }
}

#[test]
fn a_failed_base_cancels_the_shutdown_unless_it_is_forced() {
    for forced in ["SAVE", "NOSAVE"] {
        let mut server = server_with_outdated_aof();
        std::fs::create_dir(server.path("appendonlydir/temp-appendonly.aof.base.rdb")).unwrap();
        let mut wire = server.connect();
        assert!(wire.line("CONFIG SET appendonly yes").is_ok());
        assert!(wire.line("SHUTDOWN").error().is_some());
        assert!(wire.line("SET new 1").is_ok());
        wire.send(&["SHUTDOWN", forced, "FORCE"]);
        assert_eq!(server.wait(), Some(0));
        assert_eq!(server.path("dump.rdb").exists(), forced == "SAVE");
    }
}
