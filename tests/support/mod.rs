//! Test processes: the bundled server and redis-server on free ports in temporary directories, killed when
//! dropped, and a minimal RESP client.
//!
//! All waits poll a condition with a deadline instead of sleeping for a fixed time.

#![allow(dead_code, unused_imports, reason = "each test binary uses only some of these helpers")]

pub(crate) mod bench;
mod certificates;
mod commands;
pub(crate) mod fleet;
pub(crate) mod peak;
mod peer;
mod ports;
mod read_some;
mod requirements;
pub(crate) mod scan;
pub mod wire;

pub(crate) use certificates::{Authority, Pair};
pub(crate) use commands::{Ended, redis_cli, spawn_vedette, vedette};
pub use peer::Peer;
pub(crate) use ports::{fleet_port_base, free_port, free_ports};
pub(crate) use read_some::ReadSome;
pub(crate) use requirements::{available, external, python_with_clients, require};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
pub use wire::Wire;

/// Generous for loaded machines; waits end as soon as their condition holds.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// A script that writes its key, then returns 'over' once the given number of clients are connected. The test
/// thus controls its duration regardless of machine speed.
pub const WAIT_FOR_CLIENTS_SCRIPT: &str = "redis.call('SET', KEYS[1], 'x') local came repeat \
    for n = 1, 100000 do end \
    came = tonumber(string.match(redis.call('INFO', 'clients'), 'connected_clients:(%d+)')) \
    until came >= tonumber(ARGV[1]) return 'over'";

/// Sends a signal such as `-TERM`, and returns whether the process exists. Uses the shell's own `kill`, because
/// minimal systems lack the program.
pub(crate) fn send_signal(name: &str, pid: u32) -> bool {
    Command::new("sh").args(["-c", &format!("kill {name} {pid}")]).status().unwrap().success()
}

/// Polls until the condition holds, or panics at the deadline.
#[track_caller]
pub fn eventually(what: &str, condition: impl FnMut() -> bool) {
    eventually_with_logs(what, String::new, condition);
}

/// Like `eventually`, but includes `logs` in the panic message.
#[track_caller]
pub fn eventually_with_logs(what: &str, logs: impl Fn() -> String, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "never happened: {what}\n{}", logs());
        pause_between_polls(start);
    }
}

/// The pause grows with the wait, because the polls themselves slow down the processes on a busy machine.
fn pause_between_polls(start: Instant) {
    std::thread::sleep((start.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(100)));
}

/// Whether all threads of the process are stopped. SIGSTOP is delivered to one thread and stops the others
/// only once that thread is scheduled, so on a busy machine they keep serving for milliseconds after `kill`
/// returns.
pub fn all_threads_stopped(pid: u32) -> bool {
    let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    tasks.flatten().all(|task| {
        let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
    })
}

/// A server process and its temporary directory. Dropping it kills the process and removes the directory.
pub struct Process {
    child: Child,
    pub port: u16,
    dir: tempfile::TempDir,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    kind: Kind,
}

#[derive(Clone, PartialEq, Eq)]
enum Kind {
    Vedette,
    Stock(PathBuf),
}

impl Process {
    /// Starts `vedette server` with extra directives and waits until it answers PING.
    pub fn vedette(directives: &[&str]) -> Process {
        Process::start(Kind::Vedette, directives, &[])
    }

    /// Like `vedette`, with extra environment variables.
    pub fn vedette_with(directives: &[&str], environment: &[(&str, &str)]) -> Process {
        Process::start(Kind::Vedette, directives, environment)
    }

    /// Like `vedette`, but starts Debian's redis-server.
    #[track_caller]
    pub fn redis(directives: &[&str]) -> Process {
        require(&["redis-server"]);
        Process::start(Kind::Stock("redis-server".into()), directives, &[])
    }

    /// Like `vedette`, but starts current Redis or Valkey. If that is not installed, reports the test as
    /// not run and returns `None`.
    #[track_caller]
    pub fn peer(peer: Peer, directives: &[&str]) -> Option<Process> {
        Some(Process::start(Kind::Stock(peer.server_program()?), directives, &[("LC_ALL", "C")]))
    }

    #[track_caller]
    fn start(kind: Kind, directives: &[&str], environment: &[(&str, &str)]) -> Process {
        for _ in 0..5 {
            let mut process = Process {
                child: Command::new("true").spawn().expect("`true` runs"),
                port: free_port(),
                dir: tempfile::tempdir().expect("a temporary directory"),
                arguments: directives.iter().map(|&word| word.to_owned()).collect(),
                environment: environment.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
                kind: kind.clone(),
            };
            let _ = process.child.wait();
            if process.spawn() {
                return process;
            }
        }
        panic!("the server did not start: {directives:?}");
    }

    /// Returns whether the server answers, which fails if another process took its port.
    fn spawn(&mut self) -> bool {
        let mut command = match &self.kind {
            Kind::Vedette => {
                let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
                command.arg("server");
                command
            }
            Kind::Stock(program) => Command::new(program),
        };
        command.args(["--port", &self.port.to_string(), "--bind", "127.0.0.1", "--dir"]).arg(self.dir.path());
        if !self.arguments.iter().any(|word| word == "--save") {
            command.args(["--save", ""]);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.args(&self.arguments).stdin(Stdio::null()).stdout(Stdio::null());
        if std::env::var_os("VEDETTE_TEST_LOG").is_none() {
            command.stderr(Stdio::null());
        }
        self.child = command.spawn().expect("the binary runs");
        let start = Instant::now();
        while start.elapsed() < DEADLINE {
            if self.child.try_wait().expect("a child can be waited for").is_some() {
                return false;
            }
            // LOADING is not ready. NOAUTH hides it, and counts as ready only if the password is unknown.
            let answer = Wire::try_connect(self.port).and_then(|mut wire| {
                if let Some(pair) = self.arguments.windows(2).rfind(|pair| pair[0] == "--requirepass") {
                    wire.try_ask(&["AUTH", &pair[1]])?;
                }
                wire.try_ask(&["PING"])
            });
            if answer.is_some_and(|reply| !reply.error().is_some_and(|error| error.starts_with("LOADING"))) {
                return true;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        false
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    #[track_caller]
    pub fn connect(&self) -> Wire {
        Wire::connect(self.port)
    }

    /// Simulates a crash with SIGKILL.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and returns the exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        send_signal("-TERM", self.child.id());
        self.wait()
    }

    /// Waits for the process to exit. Returns the exit code, or `None` if a signal killed it.
    pub fn wait(&mut self) -> Option<i32> {
        let start = Instant::now();
        while start.elapsed() < DEADLINE {
            if let Ok(Some(status)) = self.child.try_wait() {
                return status.code();
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        panic!("the server did not exit");
    }

    /// Starts again on the same port and directory, after a kill or terminate.
    pub fn restart(&mut self) {
        assert!(self.spawn(), "the server did not restart on port {}", self.port);
    }

    /// Like `restart`, with more directives from now on.
    pub fn restart_with(&mut self, directives: &[&str]) {
        self.arguments.extend(directives.iter().map(|&word| word.to_owned()));
        self.restart();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
