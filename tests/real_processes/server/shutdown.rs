//! SHUTDOWN: options, waiting for replicas, and ABORT.

use crate::support::{Process, Wire, eventually, send_signal};

fn signal(process: &Process, name: &str) {
    assert!(send_signal(name, process.pid()));
}

fn follow(replica: &Process, master: &Process) {
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    let mut wire = master.connect();
    eventually("the replica has everything", || {
        wire.line("SET filled 1");
        wire.line("WAIT 1 100").as_integer() == Some(1)
    });
}

/// A panic in any thread ends the process, because a half-working server would look alive to sentinels.
#[test]
fn panic_is_logged_and_ends_process() {
    let mut server = Process::vedette(&["--logfile", "server.log", "--enable-debug-command", "local"]);
    assert!(server.connect().try_ask(&["DEBUG", "PANIC"]).is_none());
    assert_ne!(server.wait(), Some(0));
    let log = std::fs::read_to_string(server.path("server.log")).unwrap();
    assert!(log.contains("DEBUG PANIC was sent") && log.contains("debug.rs"), "{log}");
}

#[test]
fn shutdown_options_match_redis() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    for line in [
        "SHUTDOWN ABORT",
        "SHUTDOWN SAVE NOSAVE",
        "SHUTDOWN NOSAVE SAVE",
        "SHUTDOWN ABORT NOW",
        "SHUTDOWN FORCE ABORT",
        "SHUTDOWN bogus",
        "CONFIG GET shutdown-timeout",
        "CONFIG SET shutdown-timeout -1",
    ] {
        assert_eq!(ours.connect().line(line), theirs.connect().line(line), "{line}");
    }
    for server in [&ours, &theirs] {
        let mut wire = server.connect();
        assert!(wire.line("MULTI").is_ok());
        assert!(wire.line("SHUTDOWN").error().is_some_and(|error| error.contains("not allowed inside")));
        assert!(wire.line("DISCARD").is_ok());
        assert!(wire.try_ask(&["SHUTDOWN", "NOSAVE", "NOW", "FORCE", "NOSAVE"]).is_none());
        eventually("the server has exited", || Wire::try_connect(server.port).is_none());
    }
}

/// On both servers, a frozen replica delays shutdown, writes wait, ABORT cancels, and NOW does not wait.
#[test]
fn shutdown_waits_for_replicas_and_can_be_aborted() {
    for start in [Process::vedette as fn(&[&str]) -> Process, Process::redis] {
        let (master, replica) = (start(&["--shutdown-timeout", "120"]), Process::vedette(&[]));
        follow(&replica, &master);
        signal(&replica, "-STOP");
        eventually("the replica is stopped", || crate::support::all_threads_stopped(replica.pid()));
        let mut wire = master.connect();
        assert!(wire.line("SET late 1").is_ok());
        let (mut asking, mut writing) = (master.connect(), master.connect());
        asking.send(&["SHUTDOWN", "NOSAVE"]);
        eventually("the shutdown is in progress", || {
            let clients = wire.line("CLIENT LIST");
            clients.as_str().is_some_and(|list| list.contains("cmd=shutdown"))
        });
        writing.send(&["SET", "held", "1"]);
        assert_eq!(wire.line("GET late").as_str(), Some("1"), "reads go on");
        assert!(wire.line("SHUTDOWN ABORT").is_ok());
        let reply = asking.next().expect("a reply to the aborted SHUTDOWN");
        assert_eq!(reply.error(), Some("ERR Errors trying to SHUTDOWN. Check logs."));
        assert!(writing.next().expect("writes go on").is_ok());
        // Once the replica resumes and catches up, the master exits. Use a new connection, because a second
        // SHUTDOWN on the same one crashes redis-server 7.0 (`c->argc == 0`).
        let mut asking = master.connect();
        asking.send(&["SHUTDOWN", "NOSAVE"]);
        signal(&replica, "-CONT");
        eventually("the master has exited", || Wire::try_connect(master.port).is_none());
        let mut there = replica.connect();
        eventually("the replica has what was acknowledged", || {
            there.line("GET held").as_str() == Some("1") && there.line("GET late").as_str() == Some("1")
        });
    }
}

#[test]
fn now_does_not_wait_and_force_ends_without_a_snapshot() {
    let (master, replica) = (Process::vedette(&["--shutdown-timeout", "120"]), Process::vedette(&[]));
    follow(&replica, &master);
    signal(&replica, "-STOP");
    eventually("the replica is stopped", || crate::support::all_threads_stopped(replica.pid()));
    assert!(master.connect().line("SET late 1").is_ok());
    assert!(master.connect().try_ask(&["SHUTDOWN", "NOSAVE", "NOW"]).is_none());
    eventually("the master has exited", || Wire::try_connect(master.port).is_none());
    signal(&replica, "-CONT");

    let server = Process::vedette(&["--save", "3600 1"]);
    let mut wire = server.connect();
    assert!(wire.line("SET a 1").is_ok());
    // A directory at the snapshot's path makes the save fail.
    std::fs::create_dir_all(server.path("dump.rdb/in-the-way")).unwrap();
    let refused = server.connect().line("SHUTDOWN");
    assert_eq!(refused.error(), Some("ERR Errors trying to SHUTDOWN. Check logs."));
    eventually("the server is still running", || {
        wire.line("SET a 2").is_ok() || wire.line("PING").error().is_some()
    });
    assert!(server.connect().try_ask(&["SHUTDOWN", "SAVE", "FORCE"]).is_none());
    eventually("the server has exited", || Wire::try_connect(server.port).is_none());
}

/// Debian's init script repeats SIGTERM every second, which must not interrupt the final snapshot.
#[test]
fn repeated_sigterm_does_not_interrupt_final_snapshot() {
    let mut server = Process::vedette(&["--save", "3600 1", "--enable-debug-command", "yes"]);
    let mut wire = server.connect();
    assert!(wire.line("DEBUG POPULATE 200000 key 100").is_ok());
    assert!(wire.line("SET counted 1").is_ok());
    signal(&server, "-TERM");
    eventually("the server has exited", || {
        signal(&server, "-TERM");
        Wire::try_connect(server.port).is_none()
    });
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(server.connect().line("DBSIZE").as_integer(), Some(200_001));
}

/// After a failed shutdown, the next signal starts a new attempt.
#[test]
fn signal_after_failed_shutdown_retries() {
    let mut server = Process::vedette(&["--save", "3600 1", "--logfile", "log"]);
    let mut wire = server.connect();
    assert!(wire.line("SET a 1").is_ok());
    std::fs::create_dir_all(server.path("dump.rdb/in-the-way")).unwrap();
    signal(&server, "-TERM");
    eventually("the first shutdown attempt has failed", || {
        std::fs::read_to_string(server.path("log")).is_ok_and(|log| log.contains("not shutting down"))
    });
    std::fs::remove_dir_all(server.path("dump.rdb")).unwrap();
    assert!(wire.line("SET b 1").is_ok(), "a failed shutdown snapshot does not block writes");
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(server.connect().line("DBSIZE").as_integer(), Some(2));
}
