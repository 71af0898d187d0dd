//! Tests `vedette lock` on three Redis servers and three bundled servers: contention, server crashes, crashed
//! and paused holders, signals and exit statuses.

use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Process, Wire, all_threads_stopped, eventually, eventually_with_logs};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

fn start_three(start: fn(&[&str]) -> Process) -> Vec<Process> {
    (0..3).map(|_| start(&[])).collect()
}

/// `vedette lock NAME --server ... OPTIONS`, trusting servers that the test has just started.
fn lock(servers: &[Process], name: &str, options: &[&str]) -> Command {
    guarded_lock(servers, name, &[&["--restart-guard", "0"], options].concat())
}

fn guarded_lock(servers: &[Process], name: &str, options: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    let addresses: Vec<String> = servers.iter().map(Process::address).collect();
    command.args(["lock", name, "--server", &addresses.join(",")]).args(options).stdin(Stdio::null());
    command.env("SHELL", "/bin/sh");
    command
}

/// A lock holder whose command runs until stopped. Killed on drop.
struct Holder(Child);

impl Holder {
    fn start(mut command: Command, script: &str, log: &Path) -> Holder {
        let script = format!("echo held >> {0}; {script}", log.display());
        let stderr = std::fs::File::create(log.with_extension("err")).unwrap();
        let holder = Holder(command.args(["-c", &script]).stderr(stderr).spawn().unwrap());
        let read_stderr = || std::fs::read_to_string(log.with_extension("err")).unwrap_or_default();
        eventually_with_logs("the lock is held", read_stderr, || {
            lines(log).first().is_some_and(|line| line == "held")
        });
        holder
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        let mut status = None;
        eventually("the holder ends", || {
            status = self.0.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap()
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Whether the process has installed its SIGTERM handler. Until then the signal kills it.
fn handles_term(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok()).unwrap_or(0);
    caught & (1 << (Signal::TERM.as_raw() - 1)) != 0
}

fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

fn stderr_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Many processes increment a counter under the lock. No update may be lost, and fencing tokens must
/// increase.
fn assert_no_lost_updates(servers: &[Process]) {
    const WORKERS: usize = 5;
    const ROUNDS: usize = 4;
    let dir = tempfile::tempdir().unwrap();
    let (count, fences) = (dir.path().join("count"), dir.path().join("fences"));
    std::fs::write(&count, "0").unwrap();
    let script = format!(
        "n=$(cat {0}); sleep 0.02; echo $((n + 1)) > {0}; echo $VEDETTE_FENCING_TOKEN >> {1}",
        count.display(),
        fences.display()
    );
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                for _ in 0..ROUNDS {
                    let output = lock(servers, "count", &["-c", &script]).output().unwrap();
                    assert_eq!(code(&output), Some(0), "{}", stderr_text(&output));
                }
            });
        }
    });
    assert_eq!(lines(&count), [(WORKERS * ROUNDS).to_string()]);
    let fences: Vec<u64> = lines(&fences).iter().map(|line| line.parse().unwrap()).collect();
    assert!(fences.len() == WORKERS * ROUNDS && fences.is_sorted_by(|a, b| a < b), "{fences:?}");
    for server in servers {
        assert_eq!(
            server.connect().ask(&["EXISTS", "count"]).as_integer(),
            Some(0),
            "the lock is released on every server"
        );
    }
}

#[test]
fn many_processes_count_without_a_lost_update_on_redis() {
    assert_no_lost_updates(&start_three(Process::redis));
}

#[test]
fn many_processes_count_without_a_lost_update_on_bundled_servers() {
    assert_no_lost_updates(&start_three(Process::vedette));
}

/// Matches flock(1) for exit statuses, conflicts, waiting and commands that cannot be run.
#[test]
fn exit_statuses_match_flock() {
    let servers = start_three(Process::redis);
    let status = |options: &[&str]| code(&lock(&servers, "job", options).output().unwrap());
    assert_eq!(status(&["-c", "exit 7"]), Some(7));
    assert_eq!(status(&["-c", "kill -9 $$"]), Some(137));
    assert_eq!(status(&["--", "/nonexistent"]), Some(127));
    assert_eq!(status(&["--", "/"]), Some(126));
    assert_eq!(status(&[]), Some(2));
    let dir = tempfile::tempdir().unwrap();
    let (log, go) = (dir.path().join("log"), dir.path().join("go"));
    let script = format!("while ! [ -e {} ]; do sleep 0.05; done", go.display());
    let mut holder = Holder::start(lock(&servers, "job", &[]), &script, &log);
    assert_eq!(status(&["-n", "--", "true"]), Some(1));
    assert_eq!(status(&["-n", "-E", "9", "--", "true"]), Some(9));
    assert_eq!(status(&["-w", "0.3", "--", "true"]), Some(1));
    assert_eq!(status(&["-w", "0.3", "-E", "0", "--", "false"]), Some(0), "the command did not run");
    let waiter = lock(&servers, "job", &["-w", "60", "-c", "exit 4"]).spawn().unwrap();
    std::fs::write(&go, "").unwrap();
    assert_eq!(waiter.wait_with_output().unwrap().status.code(), Some(4));
    assert_eq!(holder.wait_for_exit().code(), Some(0));
}

/// The lock tolerates an unreachable minority, and a server that has a password and no scripting.
#[test]
fn held_lock_survives_minority_failure() {
    let dir = tempfile::tempdir().unwrap();
    let (log, go, password) = (dir.path().join("log"), dir.path().join("go"), dir.path().join("password"));
    std::fs::write(&password, "secret\n").unwrap();
    let directives = ["--requirepass", "secret", "--rename-command", "EVAL", ""];
    let mut servers: Vec<Process> = (0..3).map(|_| Process::redis(&directives)).collect();
    let options = ["--ttl", "6", "--password-file", password.to_str().unwrap()];
    let script = format!("while ! [ -e {} ]; do sleep 0.05; done; exit 3", go.display());
    let mut holder = Holder::start(lock(&servers, "job", &options), &script, &log);
    servers[0].kill();
    let mut wire = servers[1].connect();
    wire.ask(&["AUTH", "secret"]);
    // After 4 renewals the lock has been held for longer than its TTL.
    let (mut left, mut renewed) = (i64::MAX, 0);
    eventually("it is renewed beyond its ttl", || {
        let now = wire.ask(&["PTTL", "job"]).as_integer().unwrap();
        renewed += usize::from(now > left);
        left = now;
        renewed >= 4
    });
    // A server that restarts empty gets the key again.
    servers[0].restart();
    let mut back = servers[0].connect();
    back.ask(&["AUTH", "secret"]);
    eventually("the restarted server has the key and the fencing token again", || {
        back.ask(&["EXISTS", "job", "{job}:fence"]).as_integer() == Some(2)
    });
    std::fs::write(&go, "").unwrap();
    assert_eq!(holder.wait_for_exit().code(), Some(3));
    assert_eq!(back.ask(&["GET", "{job}:fence"]).as_integer(), Some(1));
}

/// When the majority dies, the command is stopped before the next holder starts, even if it ignores SIGTERM.
#[test]
fn lost_majority_stops_command_before_next_holder() {
    let mut servers = start_three(Process::vedette);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    // The servers have been up for longer than the restart guard.
    let options = ["--ttl", "3", "--restart-guard", "1", "-w", "60", "--", "true"];
    let output = guarded_lock(&servers, "other", &options).output().unwrap();
    assert_eq!(code(&output), Some(0), "{}", stderr_text(&output));
    // Ignores SIGTERM, so it must be killed.
    let script = format!("trap '' TERM; while :; do echo A >> {}; sleep 0.02; done", log.display());
    let mut holder = Holder::start(lock(&servers, "job", &["--ttl", "3"]), &script, &log);
    servers[..2].iter_mut().for_each(Process::kill);
    assert_eq!(holder.wait_for_exit().code(), Some(75));
    servers[..2].iter_mut().for_each(Process::restart);
    let after = format!("echo B >> {}", log.display());
    let output = guarded_lock(&servers, "job", &["--ttl", "3", "-w", "60", "-c", &after]).output().unwrap();
    assert_eq!(code(&output), Some(0), "{}", stderr_text(&output));
    let error = std::fs::read_to_string(log.with_extension("err")).unwrap();
    assert!(error.contains("the lock job was lost") && error.contains("stopped"), "{error}");
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(
        lines(&log).last().map(String::as_str),
        Some("B"),
        "the command kept running under another holder's lock"
    );
}

/// A paused holder cannot stop its command. Another holder gets the lock, and only the fencing token
/// distinguishes them.
#[test]
fn paused_holder_has_older_fencing_token() {
    let servers = start_three(Process::redis);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let script = format!("while :; do echo $VEDETTE_FENCING_TOKEN >> {}; sleep 0.05; done", log.display());
    let mut holder = Holder::start(lock(&servers, "job", &["--ttl", "3"]), &script, &log);
    holder.signal(Signal::STOP);
    eventually("the holder is stopped", || all_threads_stopped(holder.0.id()));
    let second_log = dir.path().join("second");
    let second = format!("echo $VEDETTE_FENCING_TOKEN $VEDETTE_LOCK_TOKEN >> {}", second_log.display());
    let output = lock(&servers, "job", &["--ttl", "10", "-w", "60", "-c", &second]).output().unwrap();
    assert_eq!(code(&output), Some(0), "{}", stderr_text(&output));
    let ours: u64 = lines(&log)[1].parse().unwrap();
    let second = lines(&second_log).join(" ");
    let (fence, token) = second.split_once(' ').unwrap();
    assert!(fence.parse::<u64>().unwrap() > ours, "{fence} after {ours}");
    assert!(token.len() >= 40, "160 bits: {token}");
    holder.signal(Signal::CONT);
    assert_eq!(holder.wait_for_exit().code(), Some(75));
    let written = lines(&log).len();
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(lines(&log).len(), written, "the command outlived its lock");
}

/// SIGTERM is forwarded to the command. Killing the holder kills its command, and the lock expires.
#[test]
fn signals_reach_the_command_and_nothing_outlives_its_holder() {
    let servers = start_three(Process::vedette);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let script = format!("trap 'exit 5' TERM; echo ready >> {}; while :; do sleep 0.02; done", log.display());
    let mut holder = Holder::start(lock(&servers, "job", &[]), &script, &log);
    eventually("the command has installed its signal handler", || lines(&log).len() == 2);
    holder.signal(Signal::TERM);
    assert_eq!(holder.wait_for_exit().code(), Some(5));
    let output = lock(&servers, "job", &["-n", "--", "true"]).output().unwrap();
    assert_eq!(code(&output), Some(0), "the lock must have been released: {}", stderr_text(&output));

    let log = dir.path().join("killed");
    let script = format!("while :; do echo A >> {}; sleep 0.02; done", log.display());
    let mut holder = Holder::start(lock(&servers, "job", &["--ttl", "2"]), &script, &log);
    holder.signal(Signal::KILL);
    holder.wait_for_exit();
    let output = lock(&servers, "job", &["-w", "60", "--", "true"]).output().unwrap();
    assert_eq!(code(&output), Some(0), "{}", stderr_text(&output));
    let written = lines(&log).len();
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(lines(&log).len(), written, "the command outlived its holder");

    // A waiting process also handles the signal and cleans up.
    let mut first =
        Holder::start(lock(&servers, "job", &[]), "while :; do sleep 0.02; done", &dir.path().join("first"));
    let mut waiter = Holder(lock(&servers, "job", &["--", "true"]).spawn().unwrap());
    eventually("the waiter has installed its signal handler", || handles_term(waiter.0.id()));
    waiter.signal(Signal::TERM);
    assert_eq!(waiter.wait_for_exit().code(), Some(143));
    first.signal(Signal::INT);
    first.wait_for_exit();
}

/// The error names each unreachable server and the reason.
#[test]
fn no_majority_error_names_unreachable_servers() {
    let mut servers = start_three(Process::redis);
    servers[0].kill();
    servers[1].kill();
    let output = lock(&servers, "job", &["-n", "--", "true"]).output().unwrap();
    assert_eq!(code(&output), Some(69), "{}", stderr_text(&output));
    assert!(
        stderr_text(&output).contains(&servers[0].address()) && stderr_text(&output).contains("refused"),
        "{}",
        stderr_text(&output)
    );
    let fresh = start_three(Process::redis);
    let output = guarded_lock(&fresh, "job", &["-n", "--", "true"]).output().unwrap();
    assert_eq!(code(&output), Some(69), "{}", stderr_text(&output));
    assert!(stderr_text(&output).contains("may have lost a lock"), "{}", stderr_text(&output));
}

/// The master dies while it stores the lock. The new master has the key, and the holder switches to it.
#[test]
fn group_lock_survives_master_failover() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    fleet.await_replicas(old);
    let sentinels: Vec<String> =
        fleet.sentinels.iter().map(|sentinel| format!("127.0.0.1:{}", sentinel.port)).collect();
    let dir = tempfile::tempdir().unwrap();
    let (log, go) = (dir.path().join("log"), dir.path().join("go"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    command.args(["lock", "job", "--group", GROUP, "--sentinel", &sentinels.join(","), "--ttl", "20"]);
    command.args(["--restart-guard", "0"]).env("SHELL", "/bin/sh").stdin(Stdio::null());
    let script = format!("while ! [ -e {} ]; do sleep 0.05; done; exit 6", go.display());
    let mut holder = Holder::start(command, &script, &log);
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (new, _) = fleet.await_switch(old, DEADLINE);
    let mut left = i64::MAX;
    fleet.wait("it is renewed at the new master", DEADLINE, || {
        let now = Wire::once(new, &["PTTL", "job"]);
        let now = now.and_then(|reply| reply.as_integer()).unwrap_or(i64::MAX);
        let renewed = now > left;
        left = now;
        renewed
    });
    std::fs::write(&go, "").unwrap();
    assert_eq!(holder.wait_for_exit().code(), Some(6));
}
