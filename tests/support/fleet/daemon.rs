//! A process with a log file, which can be killed, stopped and started again with the same arguments.

use crate::support::{all_threads_stopped, eventually, eventually_with_logs, external, vedette};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, ExitStatus, Stdio};

pub(crate) struct Daemon {
    pub(crate) name: String,
    pub(crate) port: u16,
    program: PathBuf,
    args: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Daemon {
    pub(crate) fn new(name: String, port: u16, program: PathBuf, args: Vec<String>, log: PathBuf) -> Self {
        Daemon { name, port, program, args, log, child: None }
    }

    /// Starts `vedette SUBCOMMAND --config FILE`, with `NAME.log` beside the file.
    pub(crate) fn with_config(subcommand: &str, name: &str, port: u16, file: &Path) -> Self {
        let args = vec![subcommand.into(), "--config".into(), file.display().to_string()];
        let log = file.with_file_name(format!("{name}.log"));
        Daemon::new(name.into(), port, vedette(), args, log).started()
    }

    /// Changes the port from the next start on, keeping the directory.
    pub(crate) fn move_to(&mut self, port: u16) {
        let at = self.args.iter().position(|word| word == "--port").expect("its port is an argument");
        self.args[at + 1] = port.to_string();
        self.port = port;
    }

    /// Adds command-line arguments, effective from the next start.
    pub(crate) fn add_arguments(&mut self, arguments: &[&str]) {
        self.args.extend(arguments.iter().map(|word| (*word).to_owned()));
    }

    pub(crate) fn start(&mut self) {
        self.spawn(self.open_log().into());
    }

    pub(crate) fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Like `start`, but only stderr goes to the log.
    pub(super) fn start_piped(&mut self) -> ChildStdout {
        self.spawn(Stdio::piped()).stdout.take().unwrap()
    }

    fn open_log(&self) -> File {
        File::options().create(true).append(true).open(&self.log).unwrap()
    }

    fn spawn(&mut self, stdout: Stdio) -> &mut Child {
        let mut command = external(&self.program);
        command.args(&self.args).stdin(Stdio::null()).stdout(stdout).stderr(self.open_log());
        self.child.insert(
            command
                .spawn()
                .unwrap_or_else(|error| panic!("{} cannot be started: {error}", self.program.display())),
        )
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("the process runs"))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Stops the process with SIGTERM, as systemd does.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.wait();
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        let log = self.log.clone();
        eventually_with_logs("the process exits", || log_tail(&log), || self.ended().is_some());
        self.child.take().unwrap().wait().unwrap()
    }

    pub(crate) fn stop(&self) {
        self.signal(Signal::STOP);
        let pid = self.child.as_ref().unwrap().id();
        eventually("all threads are stopped", || all_threads_stopped(pid));
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The exit status, if the process has exited on its own.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().ok().flatten())
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits for a log line. A thread of its own writes the log, so a line can appear after a later reply.
    #[track_caller]
    pub(crate) fn await_log(&self, text: &str) {
        eventually_with_logs(text, || self.log(), || self.log().contains(text));
    }

    pub(super) fn log_tail(&self) -> String {
        format!("--- {} (port {})\n{}", self.name, self.port, log_tail(&self.log))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The last lines of a log, for failure messages.
pub(super) fn log_tail(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(25)..].join("\n") + "\n"
}
