//! Output of `vedette up`: a summary, then the live view, or plain lines if there is no terminal.

use super::child::{ProcessEvent, ProcessEventKind};
use super::plan::{GROUP, Node, Plan};
use crate::cli::events::{self, EventCursor};
use crate::cli::screen::{self, ProcessLine, Screen, View};
use crate::cli::{print, render};
use crate::model::status::Status;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

const NOTES_KEPT: usize = 50;

pub(super) struct Show {
    view: View,
    screen: Option<Screen>,
    /// Created from the first status, to skip the events that a restarted fleet retains from earlier runs.
    cursor: Option<EventCursor>,
    began_ms: u64,
    last_master: Option<String>,
    /// True once a write to stdout has failed.
    stdout_closed: bool,
}

/// Unix time in milliseconds.
fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

impl Show {
    pub(super) fn new(nodes: &[Node]) -> Self {
        let processes = nodes.iter().map(|node| ProcessLine {
            name: node.name.clone(),
            address: format!("127.0.0.1:{}", node.port),
            pid: None,
            restarts: 0,
            state: "starting".to_owned(),
        });
        let view = View { processes: processes.collect(), ..View::default() };
        Show { view, screen: None, cursor: None, began_ms: now_ms(), last_master: None, stdout_closed: false }
    }

    fn print_line(&mut self, line: &str) {
        self.stdout_closed |= print(format!("{line}\n")).is_err();
    }

    /// Switches to the live view if stdin and stdout are terminals.
    pub(super) fn open(&mut self) -> io::Result<()> {
        if io::stdout().is_terminal() && io::stdin().is_terminal() {
            self.screen = Some(Screen::open()?);
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.screen = None;
    }

    pub(super) fn on_process_event(&mut self, events: ProcessEvent) {
        let Some(process) = self.view.processes.get_mut(events.index) else { return };
        let again = |pause: Duration| format!("starts again in {} s", pause.as_secs());
        let note = match events.kind {
            ProcessEventKind::Started { pid } => {
                let first = process.state == "starting";
                process.pid = Some(pid);
                process.state = "running".to_owned();
                if first {
                    return;
                }
                process.restarts += 1;
                format!("{} runs again, pid {pid}", process.name)
            }
            ProcessEventKind::Ended { how, again: pause } => {
                process.pid = None;
                process.state = again(pause);
                format!("{} {how}; {}", process.name, process.state)
            }
            ProcessEventKind::CannotStart { why, again: pause } => {
                process.state = again(pause);
                format!("{} cannot be started: {why}; {}", process.name, process.state)
            }
        };
        if self.screen.is_none() {
            self.stdout_closed |= print(format!("{note}\n")).is_err();
        }
        self.view.notes.push((now_ms(), note));
        if self.view.notes.len() > NOTES_KEPT {
            self.view.notes.remove(0);
        }
    }

    pub(super) fn status(&mut self, status: Option<Status>) {
        let Some(status) = status else {
            self.view.error = Some("no sentinel answers".to_owned());
            return;
        };
        self.view.error = None;
        let master = status.groups.iter().find(|group| group.name == GROUP);
        let master = master.map(|group| group.master.address.to_string());
        if self.screen.is_none() {
            let teller = self.cursor.get_or_insert_with(|| EventCursor::since(&status, self.began_ms));
            let events: Vec<String> = teller.take_new(&status).into_iter().map(events::line).collect();
            events.iter().for_each(|line| self.print_line(line));
            if let (Some(before), Some(now)) = (&self.last_master, &master)
                && before != now
            {
                let line = format!("the master is now {now} (was {before})");
                self.print_line(&line);
            }
        }
        self.last_master = master.or(self.last_master.take());
        self.view.status = Some(status);
    }

    /// Redraws. Returns true if the user wants to stop.
    pub(super) fn refresh(&mut self) -> io::Result<bool> {
        match &mut self.screen {
            None => Ok(self.stdout_closed),
            Some(open) => {
                self.view.hint = hint(&self.view, self.last_master.as_deref());
                open.draw(&self.view)?;
                screen::asked_to_quit(Duration::ZERO)
            }
        }
    }

    pub(super) fn all_running(&self) -> bool {
        self.view.processes.iter().all(|process| process.pid.is_some())
    }

    /// Describes why the fleet is not ready.
    pub(super) fn not_ready_reason(&self) -> String {
        let down: Vec<&str> =
            self.view.processes.iter().filter(|p| p.pid.is_none()).map(|p| p.name.as_str()).collect();
        match (&self.view.status, down.as_slice()) {
            (_, [_, ..]) => format!("not running: {}", down.join(", ")),
            (None, _) => "no sentinel answers".to_owned(),
            (Some(status), _) => format!("the sentinels report:\n{}", render::status(status)),
        }
    }

    /// Addresses, pids and roles, and what to try next.
    pub(super) fn summary(&mut self, plan: &Plan, dir: &Path) -> String {
        let master = self.last_master.clone().unwrap_or_default();
        let page =
            plan.sentinels.first().map_or(String::new(), |ports| format!("http://127.0.0.1:{}/", ports.http));
        self.view.title = format!("fleet in {}  {page}", dir.display());
        let mut text = String::from("\nThe fleet is up:\n\n");
        let mut master_pid = 0;
        for process in &self.view.processes {
            let role = match (process.address == master, process.name.starts_with("server")) {
                (true, _) => "master",
                (false, true) => "replica",
                (false, false) => "sentinel",
            };
            let pid = process.pid.unwrap_or(0);
            if role == "master" {
                master_pid = pid;
            }
            text.push_str(&format!("  {role:<9} {:<18} pid {pid:<8} {}\n", process.address, process.name));
        }
        let sentinel = plan.sentinels.first().map_or(0, |ports| ports.port);
        let (program, to) = (program(), sentinel_flag(sentinel));
        text.push_str(&format!(
            "\n  status page  {page}\n  directory    {}\n\nTry this in another terminal:\n\n\
             \x20 redis-cli -p {} set greeting hello\n\
             \x20 redis-cli -p {sentinel} sentinel get-master-addr-by-name {GROUP}\n\
             \x20 {program} status{to}\n\
             \x20 kill -9 {master_pid}          # the master: a replica takes over\n\
             \x20 {program} failover {GROUP}{to}\n\nCtrl-C stops everything.\n\n",
            dir.display(),
            port_of(&master),
        ));
        text
    }
}

/// The footer of the live view: two lines that fit 80 columns.
fn hint(view: &View, master: Option<&str>) -> String {
    let known = view.processes.iter().find(|process| Some(process.address.as_str()) == master);
    let try_first = match (master.map(port_of), known.and_then(|process| process.pid)) {
        (Some(port), Some(pid)) => {
            format!("try  redis-cli -p {port} set greeting hello   kill -9 {pid} (the master)\n")
        }
        _ => String::new(),
    };
    let sentinel = view.processes.iter().find(|process| process.name == "sentinel-1");
    let to = sentinel
        .and_then(|process| port_of(&process.address).parse().ok())
        .map_or(String::new(), sentinel_flag);
    format!("{try_first}     {} failover {GROUP}{to}   q or Ctrl-C stops all", program())
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or("")
}

/// The `-s` flag for example commands. Empty for the default port.
fn sentinel_flag(port: u16) -> String {
    if port == 26379 { String::new() } else { format!(" -s 127.0.0.1:{port}") }
}

/// The program name as the user typed it, since it may not be installed in `PATH`.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "vedette".to_owned())
}
