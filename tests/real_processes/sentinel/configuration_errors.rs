//! Operator errors and disk faults. Each yields a message with the location and the fix, and exit status 1 (2
//! if a restart cannot help), without a panic or a change on disk.

use crate::support::fleet::{Daemon, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port, free_ports, vedette};
use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Runs `vedette` and returns its output. Panics if it does not exit on its own.
fn run(args: &[&str]) -> Output {
    let child = Command::new(vedette())
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let pid = rustix::process::Pid::from_child(&child);
    let (sender, ended) = std::sync::mpsc::channel();
    let waiter = std::thread::spawn(move || sender.send(child.wait_with_output().unwrap()).unwrap());
    let output = ended.recv_timeout(DEADLINE).unwrap_or_else(|_| {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        panic!("{args:?} should have ended with an error")
    });
    waiter.join().unwrap();
    output
}

/// Asserts that the command fails without a panic and prints every string in `expected`.
fn assert_refused(args: &[&str], expected: &[&str]) {
    let output = run(args);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(matches!(output.status.code(), Some(1 | 2)), "{args:?} ended with {:?}: {text}", output.status);
    for word in expected {
        assert!(text.contains(word), "{args:?} should mention '{word}': {text}");
    }
    assert!(!text.contains("panicked"), "{text}");
}

fn yaml(dir: &std::path::Path, port: u16, extra: &str) -> String {
    format!(
        "id: 1\nport: {port}\ndir: {}\npeers:\n  - {{ id: 1, address: \"127.0.0.1:{port}\" }}\n{extra}",
        dir.join("home").display()
    )
}

#[test]
fn config_error_names_its_location() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sentinel.yaml");
    let file = path.to_str().unwrap();
    let port = free_port();
    let cases: [(&str, &[&str]); 7] = [
        ("quorom: 2\n", &["quorom", "line"]),
        ("masters:\n  - { name: m, address: \"127.0.0.1:1\", down-after: 5 }\n", &["down-after", "line"]),
        ("masters:\n  - { name: \"a b\", address: \"127.0.0.1:1\" }\n", &["a b"]),
        ("masters:\n  - { name: m, address: \"nowhere\" }\n", &["host:port", "line"]),
        ("protected-mode: perhaps\n", &["perhaps"]),
        (
            "webhooks:\n  - { name: w, url: \"http://127.0.0.1/x\", format: carrier-pigeon }\n",
            &["carrier-pigeon"],
        ),
        ("  broken: [\n", &["line"]),
    ];
    for (extra, expected) in cases {
        fs::write(&path, yaml(dir.path(), port, extra)).unwrap();
        assert_refused(&["sentinel", "--config", file], expected);
        assert_refused(&["check", file], expected);
    }
    fs::write(&path, yaml(dir.path(), port, "").replace("id: 1\nport", "id: 7\nport")).unwrap();
    assert_refused(&["sentinel", "--config", file], &["7", "peers"]);
    assert_refused(&["sentinel", "--config", "/nonexistent/sentinel.yaml"], &["/nonexistent/sentinel.yaml"]);
}

#[test]
fn a_taken_port_and_a_bad_directory_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let text = port.to_string();
    let home = dir.path().to_str().unwrap();
    assert_refused(&["server", "--port", &text, "--dir", home], &[&text]);
    let path = dir.path().join("sentinel.yaml");
    fs::write(&path, yaml(dir.path(), port, "")).unwrap();
    assert_refused(&["sentinel", "--config", path.to_str().unwrap()], &[&text]);
    let free = free_port().to_string();
    assert_refused(&["server", "--port", &free, "--dir", "/proc/no/such"], &["/proc/no/such"]);
    let file = dir.path().join("a-file");
    fs::write(&file, "x").unwrap();
    assert_refused(&["server", "--port", &free, "--dir", file.to_str().unwrap()], &["a-file"]);
    assert_refused(&["server", "--port", &free, "--dir", home, "--colour", "red"], &["colour"]);
    assert_refused(&["server", "--port", "99999", "--dir", home], &["port", "65535"]);
}

#[test]
fn a_peer_off_loopback_needs_the_cluster_secret() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sentinel.yaml");
    let port = free_port();
    let text =
        yaml(dir.path(), port, "").replace("masters", "") + "  - { id: 2, address: \"192.0.2.1:26379\" }\n";
    fs::write(&path, text).unwrap();
    assert_refused(&["sentinel", "--config", path.to_str().unwrap()], &["cluster-secret-file"]);
}

#[test]
fn a_corrupted_log_and_a_foreign_cluster_are_refused() {
    let mut fleet = Fleet::start();
    fleet.sentinels[2].kill();
    let home = fleet.dir.path().join(&fleet.sentinels[2].name);
    let log_file = home.join("raft.redb");
    let good = fs::read(&log_file).unwrap();
    let mut bad = good.clone();
    // Corrupt everything after the first page, because the database decides where entries are stored.
    for byte in bad.iter_mut().skip(512) {
        *byte ^= 0x5a;
    }
    fs::write(&log_file, &bad).unwrap();
    fleet.sentinels[2].start();
    let status = wait_for_exit(&mut fleet.sentinels[2]);
    let text = fleet.sentinels[2].log();
    assert_eq!(status.code(), Some(2), "{text}");
    assert!(text.contains("raft.redb"), "the file is named:\n{text}");
    assert!(!text.contains("panicked"), "{text}");
    assert_eq!(fs::read(&log_file).unwrap(), bad, "a corrupted log is left unchanged for inspection");
    // The log of another fleet's sentinel.
    let mut other = Fleet::start();
    // A copy of a file that is being written can be torn.
    other.sentinels[2].terminate();
    let foreign = other.dir.path().join(&other.sentinels[2].name).join("raft.redb");
    fs::write(&log_file, fs::read(foreign).unwrap()).unwrap();
    drop(other);
    fleet.sentinels[2].start();
    fleet.wait("the sentinel logs that its Raft log belongs to another cluster", DEADLINE, || {
        fleet.sentinels[2].log().contains("belongs to another cluster")
    });
    assert_eq!(
        fleet.named_by(&fleet.sentinels[2]),
        None,
        "a sentinel with a foreign log must not report a master"
    );
    fleet.wait("the others name a master", DEADLINE, || fleet.named_by(&fleet.sentinels[0]).is_some());
    fleet.sentinels[2].kill();
    // With its own log restored, it rejoins.
    fs::write(&log_file, &good).unwrap();
    fleet.sentinels[2].start();
    fleet.await_ready(2);
}

/// The output must not claim that automatic failovers have resumed while something else still blocks them.
#[test]
fn remaining_failover_blockers_are_reported() {
    let fleet = Fleet::start();
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[(fleet.leader() + 1) % 3].port);
    let ask = |command: &str| {
        let output = run(&[command, GROUP, "--sentinel", &sentinel]);
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    fleet.wait("maintenance begins", DEADLINE, || ask("pause").0);
    fleet.wait("acknowledge does not end maintenance", DEADLINE, || {
        let (_, stdout) = ask("acknowledge");
        stdout.contains("still held back") && stdout.contains("in maintenance")
    });
    fleet.wait("resume enables failovers again", DEADLINE, || ask("resume").1.contains("enabled again"));
}

pub(super) fn wait_for_exit(process: &mut Daemon) -> std::process::ExitStatus {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(status) = process.ended() {
            return status;
        }
        assert!(Instant::now() < deadline, "{} should have ended:\n{}", process.name, process.log());
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// PING is answered within two seconds of the start, leader or not.
#[test]
fn sentinel_without_quorum_answers_ping_and_names_no_master() {
    let dir = tempfile::tempdir().unwrap();
    let ports = free_ports(4);
    let path = dir.path().join("sentinel.yaml");
    let text = format!(
        "id: 1\nport: {}\ndir: {}\npeers:\n  - {{ id: 1, address: \"127.0.0.1:{}\" }}\n  - {{ id: 2, address: \"127.0.0.1:{}\" }}\n  - {{ id: 3, address: \"127.0.0.1:{}\" }}\nmasters:\n  - {{ name: m, address: \"127.0.0.1:{}\" }}\n",
        ports[0],
        dir.path().join("home").display(),
        ports[0],
        ports[1],
        ports[2],
        ports[3]
    );
    fs::write(&path, text).unwrap();
    let args = vec!["sentinel".into(), "--config".into(), path.display().to_string()];
    let mut sentinel = Daemon::new("s".into(), ports[0], vedette(), args, dir.path().join("s.log"));
    let mut took = Duration::MAX;
    // Retry, because a busy machine may delay a single start.
    for _ in 0..5 {
        sentinel.kill();
        let started = Instant::now();
        sentinel.start();
        while Wire::once(ports[0], &["PING"]).is_none() {
            assert!(started.elapsed() < DEADLINE, "no PONG at all:\n{}", sentinel.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        took = started.elapsed();
        if took < Duration::from_secs(2) {
            break;
        }
    }
    assert!(took < Duration::from_secs(2), "no PONG within two seconds: {took:?}\n{}", sentinel.log());
    let answer = Wire::once(ports[0], &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m"]);
    assert_eq!(
        answer,
        Some(vedette::base::resp::Reply::Null),
        "without a quorum it must not report a master"
    );
    assert!(sentinel.ended().is_none());
}

/// Malformed input gets an error or a disconnect, and other clients are still served.
#[test]
fn malformed_input_does_not_affect_other_clients() {
    let fleet = Fleet::start();
    let hostile: [&[u8]; 8] = [
        b"*1\r\n$9223372036854775807\r\n",
        b"*-5\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$-1\r\n",
        b"*1\r\n:1\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00",
        b"\0VEDETTE-PEER/9\n garbage garbage garbage",
        b"*1048577\r\n",
        b"$5\r\nhello\r\n\xff\xff\xff\xff\r\n",
    ];
    for port in [fleet.data[0].port, fleet.sentinels[0].port] {
        for bytes in hostile {
            let mut wire = Wire::with_timeout(port, DEADLINE).unwrap();
            wire.try_send_raw(bytes);
            let (answer, _) = wire.drain(Duration::from_millis(300));
            let text = String::from_utf8_lossy(&answer);
            assert!(
                !text.contains("+OK") && !text.contains("+PONG"),
                "{:?} got {text}",
                String::from_utf8_lossy(bytes)
            );
        }
        assert!(Wire::once(port, &["PING"]).is_some(), "{}", fleet.logs());
    }
    assert!(fleet.master().is_some());
}
