//! `appendfsync always` while the AOF has no valid base.

use super::info;
use super::modified::run;
use crate::support::{Process, eventually};

fn durable_server() -> Process {
    Process::vedette(&["--appendonly", "yes", "--appendfsync", "always"])
}

fn assert_write_survives_crash(server: &mut Process) {
    server.kill();
    server.restart();
    eventually("the AOF is loaded", || server.connect().line("GET new").error().is_none());
    assert_eq!(server.connect().line("GET new").as_str(), Some("1"));
}

#[test]
fn write_after_enabling_the_aof_survives_a_crash() {
    // BGSAVE delays the rewrite, so the write goes into the base and not into the incremental file.
    for first in ["PING", "BGSAVE"] {
        let mut server = durable_server();
        run(&server, &["CONFIG SET appendonly no", "DEBUG POPULATE 20000"]);
        let mut wire = server.connect();
        // One write, so that the rewrite cannot finish between the commands.
        wire.send_raw(format!("{first}\r\nCONFIG SET appendonly yes\r\nSET new 1\r\n").as_bytes());
        for _ in 0..3 {
            assert_eq!(wire.next().unwrap().error(), None);
        }
        assert_write_survives_crash(&mut server);
    }
}

#[test]
fn promoted_replica_refuses_writes_while_its_base_fails() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    let mut replica = durable_server();
    let obstacle = replica.path("appendonlydir/temp-appendonly.aof.base.rdb");
    let mut wire = replica.connect();
    assert!(wire.line("SET old 1").is_ok());
    std::fs::create_dir(&obstacle).unwrap();
    assert!(wire.line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    eventually("the base fails", || info(&mut wire, "aof_last_bgrewrite_status") == "err");
    assert!(wire.line("REPLICAOF NO ONE").is_ok());
    let reply = wire.line("SET new 1");
    assert!(reply.error().is_some_and(|error| error.starts_with("MISCONF")), "{reply:?}");
    std::fs::remove_dir(&obstacle).unwrap();
    wire.line("BGREWRITEAOF");
    eventually("writes are accepted", || wire.line("SET new 1").is_ok());
    assert_write_survives_crash(&mut replica);
}
