//! Supervises one process of the fleet and restarts it with exponential backoff.
//!
//! After a stop request, the process has exited before `Supervisor::run` returns, by SIGKILL if necessary. It
//! also exits whenever this process does (`--parent`). No other process is ever signalled.

use super::plan::Node;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

/// Pause before the first restart.
const RESTART_MIN: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// A process that ran this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(20);
/// Time between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A state change of a supervised process.
#[derive(Debug)]
pub(crate) struct ProcessEvent {
    /// Index in the list of nodes.
    pub(crate) index: usize,
    pub(crate) kind: ProcessEventKind,
}

#[derive(Debug)]
pub(crate) enum ProcessEventKind {
    Started { pid: u32 },
    CannotStart { why: String, restart_in: Duration },
    Ended { how: String, restart_in: Duration },
}

pub(crate) struct Supervisor {
    pub(crate) index: usize,
    pub(crate) node: Node,
    pub(crate) program: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) events: mpsc::UnboundedSender<ProcessEvent>,
    pub(crate) stop: watch::Receiver<bool>,
    /// Ends the pause before a restart.
    pub(crate) restart_now: Arc<Notify>,
}

impl Supervisor {
    /// Returns only when asked to stop.
    pub(crate) async fn run(self) {
        self.supervise(false, None).await;
    }

    /// Like `run`, but does not restart the process while `suspended` is true.
    pub(crate) async fn run_suspendable(self, suspended: watch::Receiver<bool>) {
        self.supervise(false, Some(suspended)).await;
    }

    /// Like `run`, but a process that was killed with SIGKILL restarts after the shortest pause. A cluster has
    /// several masters to kill in quick succession, and that is not a crash loop.
    pub(crate) async fn run_without_backoff_after_kill(self) {
        self.supervise(true, None).await;
    }

    async fn supervise(mut self, kill_resets_backoff: bool, mut suspended: Option<watch::Receiver<bool>>) {
        let mut pause = RESTART_MIN;
        loop {
            let started = Instant::now();
            let kind = match self.start() {
                Err(error) => ProcessEventKind::CannotStart { why: error.to_string(), restart_in: pause },
                Ok(mut child) => {
                    self.report(ProcessEventKind::Started { pid: child.id().unwrap_or(0) });
                    tokio::select! {
                        status = child.wait() => {
                            let was_killed = status.as_ref().is_ok_and(|status| status.signal() == Some(9));
                            if started.elapsed() >= BACKOFF_RESET_AFTER || (was_killed && kill_resets_backoff) {
                                pause = RESTART_MIN;
                            }
                            let how = status.map_or_else(|error| error.to_string(), describe);
                            ProcessEventKind::Ended { how, restart_in: pause }
                        }
                        () = stop_requested(&mut self.stop) => return terminate(&mut child).await,
                    }
                }
            };
            self.report(kind);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.restart_now.notified() => {}
                () = stop_requested(&mut self.stop) => return,
            }
            if let Some(suspended) = &mut suspended {
                tokio::select! {
                    _ = suspended.wait_for(|suspended| !*suspended) => {}
                    () = stop_requested(&mut self.stop) => return,
                }
            }
            pause = (pause * 2).min(RESTART_MAX);
        }
    }

    fn start(&self) -> std::io::Result<Child> {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut command = Command::new(&self.program);
        command.arg("--parent").arg(std::process::id().to_string()).args(&self.node.argv);
        // Settings meant for a real daemon would change this fleet's ports, directories and masters.
        for (name, _) in std::env::vars_os() {
            if is_for_another_fleet(&name.to_string_lossy()) {
                command.env_remove(name);
            }
        }
        command.env("VEDETTE_CLI_CONFIG", "");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // A separate process group keeps Ctrl-C from reaching the child, so that this process can stop the
        // fleet in order.
        command.process_group(0).kill_on_drop(true).spawn()
    }

    fn report(&self, kind: ProcessEventKind) {
        // The receiver may be gone during shutdown.
        let _ = self.events.send(ProcessEvent { index: self.index, kind });
    }
}

/// The proxy and the archiver also read the connection options of operator commands.
fn is_for_another_fleet(variable: &str) -> bool {
    let name = variable.strip_prefix("VEDETTE_").unwrap_or_default();
    crate::base::config::environment::is_setting(variable)
        || name.starts_with("PROXY_")
        || matches!(name, "USER" | "PASSWORD_FILE" | "TLS" | "CACERT" | "CERT" | "KEY")
}

/// Waits for a stop request. A dropped sender counts as one.
async fn stop_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Sends SIGTERM, then SIGKILL after `STOP_GRACE`, so that a paused or hung process also exits.
async fn terminate(child: &mut Child) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(rustix::process::Pid::from_raw);
    if let Some(pid) = pid {
        // The child is not reaped yet, so the pid is still its own.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
    if tokio::time::timeout(STOP_GRACE, child.wait()).await.is_err() {
        let _ = child.kill().await;
    }
}

/// `was killed (SIGKILL)`, `exited with status 1`.
fn describe(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(9), _) => "was killed (SIGKILL)".to_owned(),
        (Some(15), _) => "was terminated (SIGTERM)".to_owned(),
        (Some(11), _) => "crashed (SIGSEGV)".to_owned(),
        (Some(6), _) => "aborted (SIGABRT)".to_owned(),
        (Some(signal), _) => format!("was killed by signal {signal}"),
        (None, Some(0)) => "exited".to_owned(),
        (None, code) => format!("exited with status {}", code.unwrap_or(-1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A supervisor for a shell script, which ignores the `--parent PID` arguments.
    fn shell_supervisor(
        script: &str,
    ) -> (Supervisor, mpsc::UnboundedReceiver<ProcessEvent>, watch::Sender<bool>, tempfile::TempDir) {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("program");
        // If this process wrote the file, another test's child could inherit the descriptor and cause ETXTBSY.
        let mut writer = std::process::Command::new("sh");
        writer.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" >"$2""#, "sh", script]).arg(&program);
        assert!(writer.status().unwrap().success());
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o700)).unwrap();
        let (sender, receiver) = mpsc::unbounded_channel();
        let (stop_sender, stop) = watch::channel(false);
        let node = Node { name: "x".into(), port: 1, argv: Vec::new() };
        let log = dir.path().join("log");
        (
            Supervisor { index: 0, node, program, log, events: sender, stop, restart_now: Arc::default() },
            receiver,
            stop_sender,
            dir,
        )
    }

    async fn next_event(receiver: &mut mpsc::UnboundedReceiver<ProcessEvent>) -> ProcessEventKind {
        tokio::time::timeout(Duration::from_secs(20), receiver.recv())
            .await
            .expect("an event in time")
            .unwrap()
            .kind
    }

    #[tokio::test]
    async fn exited_process_is_reported_and_restarted() {
        let (supervisor, mut receiver, stop_sender, _dir) = shell_supervisor("exit 3");
        let task = tokio::spawn(supervisor.run());
        assert!(matches!(next_event(&mut receiver).await, ProcessEventKind::Started { .. }));
        assert!(matches!(next_event(&mut receiver).await, ProcessEventKind::Ended { how, restart_in }
            if how == "exited with status 3" && restart_in == RESTART_MIN));
        assert!(matches!(next_event(&mut receiver).await, ProcessEventKind::Started { .. }));
        assert!(
            matches!(next_event(&mut receiver).await, ProcessEventKind::Ended { restart_in, .. } if restart_in == RESTART_MIN * 2)
        );
        stop_sender.send(true).unwrap();
        task.await.unwrap();
    }

    #[tokio::test]
    async fn stop_kills_process_that_ignores_sigterm() {
        let (supervisor, mut receiver, stop_sender, _dir) =
            shell_supervisor("trap '' TERM; while :; do sleep 0.1; done");
        let task = tokio::spawn(supervisor.run());
        let ProcessEventKind::Started { pid } = next_event(&mut receiver).await else {
            panic!("not started")
        };
        stop_sender.send(true).unwrap();
        task.await.unwrap();
        let pid = rustix::process::Pid::from_raw(pid as i32).unwrap();
        assert!(rustix::process::test_kill_process(pid).is_err(), "process {pid:?} is still there");
    }
}
