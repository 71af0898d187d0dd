//! The child process that closes the descriptors of a large server after a crash.

use crate::support::{Process, eventually, send_signal};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::Read;
use std::net::TcpStream;

fn fill(server: &Process) {
    assert!(server.connect().line("DEBUG POPULATE 400 key 1000000").is_ok());
}

/// The contents of a file of each thread.
fn of_threads(pid: u32, file: &str) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join(file)).ok()).collect()
}

fn status_number(status: &str, field: &str) -> Option<u32> {
    status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

/// A zombie counts too.
fn children(server: &Process) -> Vec<u32> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let statuses = processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok());
    let own = statuses.filter(|status| status_number(status, "PPid:") == Some(server.pid()));
    own.filter_map(|status| status_number(&status, "Pid:")).collect()
}

fn await_closer(server: &Process) -> u32 {
    eventually("the server has a child", || !children(server).is_empty());
    children(server)[0]
}

/// Whether the server's connection closed while one of its threads had not yet released the descriptor table.
/// The kernel alone closes a socket only after all have.
fn crash_closes_early(server: &mut Process) -> bool {
    let mut connection = TcpStream::connect(server.address()).unwrap();
    let pid = server.pid();
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::KILL).unwrap();
    assert!(!matches!(connection.read(&mut [0]), Ok(1)));
    let is_early = of_threads(pid, "status").iter().any(|status| status_number(status, "FDSize:") > Some(0));
    server.kill();
    is_early
}

fn has_ended(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).ok().is_none_or(|status| status.contains("State:\tZ"))
}

#[test]
fn crash_closes_sockets_before_the_memory_is_freed() {
    // The AOF has a lock, which each restart needs.
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    // On a busy machine, the memory may be freed before the closer or this test runs again.
    eventually("a connection closes before the server has ended", || {
        fill(&server);
        let closer = await_closer(&server);
        let is_early = crash_closes_early(&mut server);
        eventually("the closer has ended", || has_ended(closer));
        server.restart();
        is_early
    });
}

#[test]
fn closer_is_small_and_runs_only_while_the_server_is_large() {
    let server = Process::vedette(&[]);
    let mut client = server.connect();
    assert!(children(&server).is_empty());
    fill(&server);
    let first = await_closer(&server);
    let read = |file: &str| fs::read_to_string(format!("/proc/{first}/{file}")).unwrap();
    assert_eq!((read("comm").as_str(), read("cmdline").as_str()), ("vedette-closer\n", ""));
    let resident_kb = status_number(&read("status"), "VmRSS:").unwrap();
    assert!(resident_kb < 64 << 10, "{resident_kb} kB is more than the program's own pages");

    assert!(send_signal("-KILL", first));
    eventually("another closer runs", || children(&server).iter().any(|&pid| pid != first));
    assert!(client.line("FLUSHALL SYNC").is_ok());
    eventually("the closer is gone", || children(&server).is_empty());
    assert_eq!(client.line("PING").as_str(), Some("PONG"));
}

#[test]
fn closer_ends_with_a_clean_shutdown() {
    let mut server = Process::vedette(&[]);
    fill(&server);
    let closer = await_closer(&server);
    assert_eq!(server.terminate(), Some(0));
    eventually("the closer has ended", || has_ended(closer));
    server.restart();
}
