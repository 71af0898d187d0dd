//! Startup, saving, shutdown, and the errors reported at startup.

use crate::support::{Process, Wire, eventually, external, free_port};
use std::io::Write;
use std::process::{Command, Output, Stdio};
use vedette::base::resp::Reply;

pub fn failing(arguments: &[&str]) -> (Output, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_vedette")).arg("server").args(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    (output, text)
}

#[test]
fn redis_cli_sets_and_gets() {
    let server = Process::vedette(&[]);
    let cli = |args: &[&str]| {
        let output =
            external("redis-cli").args(["-p", &server.port.to_string()]).args(args).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    assert_eq!(cli(&["PING"]), "PONG");
    assert_eq!(cli(&["SET", "greeting", "hello"]), "OK");
    assert_eq!(cli(&["GET", "greeting"]), "hello");
    assert_eq!(cli(&["CONFIG", "GET", "save"]), "save");
    assert!(cli(&["INFO", "server"]).contains("redis_version:7.4.7"));
    assert!(cli(&["COMMAND", "COUNT"]).parse::<u32>().unwrap() > 100);
}

#[test]
fn port_in_use_error_suggests_a_fix() {
    let first = Process::vedette(&[]);
    let dir = tempfile::tempdir().unwrap();
    let port = first.port.to_string();
    let (output, text) =
        failing(&["--port", &port, "--bind", "127.0.0.1", "--dir", dir.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(&port) && text.contains("--port"), "{text}");
}

#[test]
fn missing_directory_is_reported() {
    let port = free_port().to_string();
    let (output, text) = failing(&["--port", &port, "--dir", "/nonexistent/data"]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("/nonexistent/data") && text.contains("--dir"), "{text}");
}

#[test]
fn two_servers_share_a_directory_but_no_file_in_it() {
    let mut first = Process::vedette(&["--appendonly", "yes"]);
    let home = first.dir().to_str().unwrap().to_owned();
    let port = free_port().to_string();
    let with = |more: &[&str]| {
        let mut arguments = vec!["--port", &port, "--bind", "127.0.0.1", "--dir", &home];
        arguments.extend(more);
        failing(&arguments)
    };
    let (output, text) = with(&["--save", "", "--appendonly", "yes"]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(&home) && text.contains("--dir"), "{text}");
    assert!(first.connect().ask(&["CONFIG", "SET", "save", "60 1"]).is_ok());
    let (output, text) = with(&["--save", "60 1"]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("dump.rdb") && text.contains("--dbfilename"), "{text}");
    // A second server may run if it writes none of the first one's files, and cannot enable them later.
    let neighbour =
        Process::vedette(&["--dir", &home, "--appendfilename", "other.aof", "--appendonly", "yes"]);
    drop(neighbour);
    let neighbour = Process::vedette(&["--dir", &home]);
    let mut wire = neighbour.connect();
    let asked: [&[&str]; 3] =
        [&["CONFIG", "SET", "appendonly", "yes"], &["CONFIG", "SET", "save", "60 1"], &["BGREWRITEAOF"]];
    for args in asked {
        let reply = wire.ask(args);
        assert!(
            reply.error().is_some_and(|error| error.contains("another running server")),
            "{args:?}: {reply:?}"
        );
    }
    assert_eq!(wire.line("CONFIG GET appendonly").as_array().unwrap()[1].as_str(), Some("no"));
    for number in 0..50 {
        first.connect().ask(&["SET", &format!("key:{number}"), "x"]);
    }
    eventually("all is written", || {
        let info = first.connect().line("INFO persistence");
        info.as_str().is_some_and(|info| info.contains("aof_buffer_length:0"))
    });
    first.kill();
    first.restart();
    assert_eq!(first.connect().line("DBSIZE"), Reply::Integer(50));
}

#[test]
fn saved_data_survives_restart() {
    let mut server = Process::vedette(&[]);
    let mut wire = server.connect();
    for number in 0..2000 {
        wire.ask(&["SET", &format!("key:{number}"), &format!("value:{number}")]);
    }
    wire.line("RPUSH list a b c");
    assert!(wire.line("SAVE").is_ok());
    assert!(server.path("dump.rdb").exists() && !server.path("dump.rdb.part").exists());
    server.kill();
    server.restart();
    let mut wire = server.connect();
    assert_eq!(wire.line("DBSIZE"), Reply::Integer(2001));
    assert_eq!(wire.line("GET key:1999").as_str(), Some("value:1999"));
    assert_eq!(wire.line("LLEN list"), Reply::Integer(3));
}

#[test]
fn bgsave_reports_completion_and_redis_loads_file() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    wire.line("SET a 1");
    wire.line("HSET h f v");
    let before = wire.line("LASTSAVE").as_integer();
    assert_eq!(wire.line("BGSAVE").as_str(), Some("Background saving started"));
    eventually("the snapshot is on disk", || {
        let info = wire.line("INFO persistence");
        let info = info.as_str().unwrap_or_default();
        info.contains("rdb_bgsave_in_progress:0") && info.contains("rdb_changes_since_last_save:0")
    });
    assert!(wire.line("LASTSAVE").as_integer() >= before);
    let output = external("redis-check-rdb").arg(server.path("dump.rdb")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("RDB looks OK"), "{text}");
}

#[test]
fn sigterm_saves_with_save_points_and_exits_with_zero() {
    let mut server = Process::vedette(&["--save", "3600 1"]);
    server.connect().line("SET a 1");
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(server.connect().line("GET a").as_str(), Some("1"));
}

#[test]
fn shutdown_nosave_ends_without_a_file() {
    let server = Process::vedette(&["--save", "3600 1"]);
    let mut wire = server.connect();
    wire.line("SET a 1");
    assert!(wire.try_ask(&["SHUTDOWN", "NOSAVE"]).is_none());
    eventually("the port is closed", || Wire::try_connect(server.port).is_none());
    assert!(!server.path("dump.rdb").exists());
}

#[test]
fn corrupt_snapshot_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("dump.rdb"), b"REDIS0011garbage").unwrap();
    let port = free_port().to_string();
    let (output, text) = failing(&["--port", &port, "--dir", dir.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("dump.rdb") && text.contains("damaged"), "{text}");
}

#[test]
fn standard_input_is_read_in_place_of_a_file() {
    let mut child = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["server", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"hz 20\nprot 1\n").unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(text.contains("standard input line 2: unknown directive 'prot'"), "{text}");
}

#[test]
fn daemonize_is_ignored_with_a_message() {
    let mut server = Process::vedette(&["--daemonize", "yes", "--logfile", "server.log"]);
    let log = || std::fs::read_to_string(server.path("server.log")).unwrap_or_default();
    eventually("the log suggests a service manager", || log().contains("a service manager"));
    assert_eq!(server.terminate(), Some(0), "it is still the process that was started");
}

#[test]
fn unopenable_log_file_fails_startup() {
    let (output, text) =
        failing(&["--port", &free_port().to_string(), "--logfile", "/nonexistent/server.log"]);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("/nonexistent/server.log") && text.contains("--logfile"), "{text}");
}

#[test]
fn log_uses_configured_file_and_latest_level() {
    let server = Process::vedette(&["--logfile", "server.log", "--enable-debug-command", "yes"]);
    let (path, moved) = (server.path("server.log"), server.path("server.log.1"));
    let log = || std::fs::read_to_string(&path).unwrap_or_default();
    eventually("it says that it is ready", || log().contains("ready to accept connections"));
    // As logrotate does it.
    std::fs::rename(&path, &moved).unwrap();
    let mut wire = server.connect();
    assert!(wire.line("DEBUG LOG first").is_ok());
    eventually("the next line is in a new file", || log().contains("DEBUG LOG: first"));
    assert!(wire.line("CONFIG SET loglevel nothing").is_ok());
    assert!(wire.line("DEBUG LOG second").is_ok());
    // The snapshot is written after pending log lines, so it serves as a barrier.
    assert!(wire.line("BGSAVE").error().is_none());
    eventually("a snapshot is there", || server.path("dump.rdb").exists());
    assert!(wire.line("CONFIG SET loglevel warning").is_ok());
    assert!(wire.line("DEBUG LOG third").is_ok());
    eventually("warnings are logged again", || log().contains("DEBUG LOG: third"));
    assert!(!log().contains("second"), "{}", log());
}

/// If clients took the last descriptor, snapshots would fail and writes would be refused.
#[test]
fn descriptors_are_reserved_for_files() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut child = external("bash")
        .args([
            "-c",
            "ulimit -n 100 && exec timeout -k 1 60 \"$0\" \"$@\"",
            env!("CARGO_BIN_EXE_vedette"),
            "server",
        ])
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "3600 1", "--dir"])
        .arg(dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    eventually("it answers", || {
        Wire::try_connect(port).is_some_and(|mut wire| wire.line("PING").error().is_none())
    });
    let mut wire = Wire::connect(port);
    let shown = wire.line("CONFIG GET maxclients");
    let max = shown.as_array().and_then(|pair| pair[1].as_str()?.parse::<usize>().ok());
    assert!(max.is_some_and(|max| (1..100).contains(&max)), "{shown:?}");
    let _crowd: Vec<Option<Wire>> = (0..120).map(|_| Wire::try_connect(port)).collect();
    assert!(wire.line("SET a 1").is_ok());
    // A rejected client briefly holds a descriptor.
    eventually("the file is written", || wire.line("SAVE").is_ok());
    assert!(wire.try_ask(&["SHUTDOWN", "NOSAVE"]).is_none());
    assert!(child.wait().unwrap().success());
}
