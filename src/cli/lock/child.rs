//! The child process of `vedette lock`: starts it, forwards signals to it, and stops it if the lock is lost.
//!
//! The child never outlives this process, even after SIGKILL. If the lock is lost, the child gets SIGTERM,
//! then SIGKILL before another client can acquire the lock (unless this process is paused: see
//! docs/reference/locks.md). With a terminal the child stays in the foreground. Without one it gets its own process
//! group, and signals go to the whole group.

use crate::base::stdx::time::Instant;
use crate::client::Failure;
use crate::io::process::clock;
use crate::lock::redlock::Loss;
use crate::lock::{Keeper, State};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::ExitStatus;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind, signal};

/// The lock was lost and the command was stopped. A retry may succeed (`EX_TEMPFAIL`).
pub(super) const LOST: u8 = 75;
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Runs in the child: executes the command, after `--parent` has tied this process to its parent.
pub(in crate::cli) fn exec_command(args: &[OsString]) -> Failure {
    let Some((program, arguments)) = args.split_first() else { return Failure::usage("no command") };
    let error = std::process::Command::new(program).args(arguments).exec();
    let status = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
    Failure { status, message: format!("cannot run {}: {error}", program.display()) }
}

/// Signals that are forwarded to the command.
pub(super) struct Signals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangup: unix::Signal,
    quit: unix::Signal,
}

impl Signals {
    pub(super) fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    pub(super) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.hangup.recv() => Signal::HUP,
            _ = self.quit.recv() => Signal::QUIT,
        }
    }
}

pub(super) fn status_of_signal(signal: i32) -> u8 {
    u8::try_from(signal).map_or(u8::MAX, |signal| 128_u8.saturating_add(signal))
}

pub(super) struct Child {
    process: tokio::process::Child,
    pid: Option<Pid>,
    own_group: bool,
}

impl Child {
    pub(super) fn start(argv: &[OsString], env: &[(&str, String)]) -> Result<Child, Failure> {
        let program = std::env::current_exe()?;
        let mut command = tokio::process::Command::new(program);
        command.arg("--parent").arg(std::process::id().to_string()).arg("lock-child").arg("--").args(argv);
        command.envs(env.iter().map(|(name, value)| (name, value)));
        let own_group = !std::io::stdin().is_terminal();
        if own_group {
            command.process_group(0);
        }
        let process = command.kill_on_drop(true).spawn().map_err(|error| Failure {
            status: CANNOT_RUN,
            message: format!("cannot start the command: {error}"),
        })?;
        let pid = process.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        Ok(Child { process, pid, own_group })
    }

    /// Signals the child or its process group. Errors are ignored because it may already have exited.
    fn signal(&self, signal: Signal) {
        let Some(pid) = self.pid else { return };
        let _ = if self.own_group { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
    }

    /// Forwards a signal, unless the terminal already delivered it to the child (as with Ctrl-C).
    fn forward(&self, signal: Signal) {
        let from_terminal = !self.own_group && (signal == Signal::INT || signal == Signal::QUIT);
        if !from_terminal {
            self.signal(signal);
        }
    }
}

/// Waits for the command to exit. Returns its status and, if it was stopped, how the lock was lost.
pub(super) async fn watch(
    child: &mut Child,
    keeper: &mut Keeper,
    signals: &mut Signals,
    grace: Duration,
) -> Result<(u8, Option<Loss>), Failure> {
    let mut stopped: Option<Loss> = None;
    let mut kill_at: Option<Instant> = None;
    // The lock state may have changed before the command started.
    let mut state = keeper.state();
    loop {
        match &state {
            State::Expiring(_) if stopped.is_none() => {
                stopped = Some(Loss::Expired);
                child.signal(Signal::TERM);
            }
            State::Lost(loss) if kill_at.is_none() => {
                if *loss == Loss::Taken && stopped.is_none() {
                    child.signal(Signal::TERM);
                    kill_at = Some(clock::mono() + grace);
                } else {
                    kill_at = Some(clock::mono());
                }
                stopped.get_or_insert(*loss);
            }
            _ => {}
        }
        let left = kill_at.map(|at| at.since(clock::mono()));
        if left == Some(Duration::ZERO) {
            child.signal(Signal::KILL);
        }
        tokio::select! {
            status = child.process.wait() => {
                if stopped.is_some() && child.own_group {
                    // Processes left in the group relied on the same lock.
                    child.signal(Signal::KILL);
                }
                return Ok((status_of(status?), stopped));
            }
            signal = signals.next() => child.forward(signal),
            next = keeper.changed() => state = next,
            () = until(left) => {}
        }
    }
}

/// Sleeps until the SIGKILL deadline. Never completes if there is none, or if it has passed.
async fn until(left: Option<Duration>) {
    match left {
        Some(left) if !left.is_zero() => tokio::time::sleep(left).await,
        _ => std::future::pending().await,
    }
}

fn status_of(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (Some(code), _) => u8::try_from(code & 0xff).unwrap_or(u8::MAX),
        (None, signal) => status_of_signal(signal.unwrap_or(0)),
    }
}
