//! The server answers while it loads its data set. The RDB file is a FIFO here, so the test controls how long
//! loading takes.

use crate::support::{DEADLINE, Process, Wire, eventually, free_port, send_signal};
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a server that loads from the FIFO `dump.rdb` in `dir`. Returns it and its port.
fn start(dir: &Path, more: &[&str]) -> (Server, u16) {
    for _ in 0..5 {
        let port = free_port();
        let child = Command::new(env!("CARGO_BIN_EXE_vedette"))
            .args(["server", "--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"])
            .arg(dir)
            .args(more)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut server = Server(child);
        let began = Instant::now();
        while began.elapsed() < DEADLINE && server.0.try_wait().is_ok_and(|status| status.is_none()) {
            if Wire::try_connect(port).is_some_and(|mut wire| wire.try_ask(&["PING"]).is_some()) {
                return (server, port);
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
    panic!("the server did not start");
}

fn pipe(dir: &Path) {
    let made = Command::new("mkfifo").arg(dir.join("dump.rdb")).status();
    assert!(made.is_ok_and(|status| status.success()), "mkfifo must be installed: apt-get install coreutils");
}

#[track_caller]
fn assert_loading(wire: &mut Wire, line: &str) {
    let reply = wire.line(line);
    let refused =
        reply.error().is_some_and(|error| error == "LOADING Redis is loading the dataset in memory");
    assert!(refused, "{line}: {reply:?}");
}

#[test]
fn clients_get_loading_error_during_load() {
    let source = Process::vedette(&[]);
    let mut wire = source.connect();
    wire.line("SET a 1");
    assert!(wire.line("SAVE").is_ok());
    let rdb = std::fs::read(source.path("dump.rdb")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    pipe(dir.path());
    let (_server, port) = start(dir.path(), &["--save", "1", "1"]);
    let mut wire = Wire::connect(port);
    for line in ["PING", "GET a", "SET a 2", "SAVE", "REPLICAOF NO ONE", "DBSIZE"] {
        assert_loading(&mut wire, line);
    }
    let info = |wire: &mut Wire| wire.line("INFO persistence").as_str().unwrap_or_default().to_owned();
    let text = info(&mut wire);
    for field in [
        "loading:1",
        "loading_start_time:",
        "loading_total_bytes:",
        "loading_loaded_perc:",
        "loading_eta_seconds:",
    ] {
        assert!(text.contains(field), "{field} in {text}");
    }
    assert!(wire.line("CONFIG SET maxclients 100").is_ok(), "commands that need no data are served");
    let mut pipe = std::fs::File::options().write(true).open(dir.path().join("dump.rdb")).unwrap();
    pipe.write_all(&rdb[..rdb.len() / 2]).unwrap();
    eventually("INFO reports the loading progress", || {
        info(&mut wire).contains(&format!("loading_loaded_bytes:{}\r\n", rdb.len() / 2))
    });
    assert_loading(&mut wire, "GET a");
    pipe.write_all(&rdb[rdb.len() / 2..]).unwrap();
    drop(pipe);
    eventually("it serves", || wire.line("PING").error().is_none());
    assert_eq!(wire.line("GET a").as_str(), Some("1"));
    assert!(info(&mut wire).contains("loading:0"));
}

#[test]
fn sigterm_during_load_exits_without_writing() {
    let dir = tempfile::tempdir().unwrap();
    pipe(dir.path());
    let (mut server, port) = start(dir.path(), &["--save", "1", "1"]);
    assert_loading(&mut Wire::connect(port), "PING");
    send_signal("-TERM", server.0.id());
    eventually("the server has exited", || server.0.try_wait().unwrap().is_some());
    assert_eq!(server.0.wait().unwrap().code(), Some(0));
    let names: Vec<_> =
        std::fs::read_dir(dir.path()).unwrap().flatten().map(|entry| entry.file_name()).collect();
    assert_eq!(names, ["dump.rdb"], "a partly loaded data set is not saved");
}

#[test]
fn corrupt_data_file_exits_with_reason() {
    let dir = tempfile::tempdir().unwrap();
    pipe(dir.path());
    let (mut server, _) = start(dir.path(), &[]);
    std::fs::write(dir.path().join("dump.rdb"), b"REDIS0010 and then something else").unwrap();
    eventually("the server has exited", || server.0.try_wait().unwrap().is_some());
    assert_eq!(server.0.wait().unwrap().code(), Some(1));
}
