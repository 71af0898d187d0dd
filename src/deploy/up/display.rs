//! Output of `vedette up`: the list of processes, then one line per change. On a terminal, the lines are part
//! of the live view.

use super::{archive, cluster, durability};
use crate::base::model::incident::Outcome;
use crate::base::model::status::Status;
use crate::base::stdx::text::shell_word;
use crate::client::output::events::{self, EventCursor};
use crate::client::output::render;
use crate::client::output::screen::{self, ProcessLine, Screen, View};
use crate::client::output::summary::{self, Naming};
use crate::client::{Failure, output, print};
use crate::deploy::local_fleet::plan::{GROUP, Node, Plan};
use crate::deploy::local_fleet::proxy;
use crate::deploy::local_fleet::supervisor::{ProcessEvent, ProcessEventKind};
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

const NOTES_KEPT: usize = 50;
const NO_SENTINEL: &str = "no sentinel answers";

/// Where `vedette up` writes its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::deploy) enum Messages {
    Stdout,
    /// With `--json`, stdout holds only the JSON line.
    Stderr,
}

impl Messages {
    pub(in crate::deploy) fn print(self, text: &str) -> Result<(), Failure> {
        if self == Messages::Stdout {
            return print(text);
        }
        // A script that reads only the JSON line may close stderr, which must not stop the fleet.
        let _ = io::stderr().write_all(text.as_bytes());
        Ok(())
    }
}

pub(in crate::deploy) struct FleetDisplay {
    messages: Messages,
    view: View,
    screen: Option<Screen>,
    /// Created from the first status, to skip the events that a restarted fleet retains from earlier runs.
    cursor: Option<EventCursor>,
    /// The newest status, by Raft index, whose changes were reported. `None` until the fleet is ready,
    /// because changes during startup are not reported.
    reported: Option<Status>,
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

impl FleetDisplay {
    pub(in crate::deploy) fn new(plan: &Plan, nodes: &[Node], messages: Messages, verbose: bool) -> Self {
        let processes = nodes.iter().map(|node| ProcessLine {
            name: node.name.clone(),
            address: if node.port == 0 { String::new() } else { format!("127.0.0.1:{}", node.port) },
            pid: None,
            restarts: 0,
            state: "starting".to_owned(),
        });
        let view = View {
            processes: processes.collect(),
            as_cluster: plan.cluster.is_some(),
            raw_events: verbose,
            ..View::default()
        };
        FleetDisplay {
            messages,
            view,
            screen: None,
            cursor: None,
            reported: None,
            began_ms: now_ms(),
            last_master: None,
            stdout_closed: false,
        }
    }

    fn print_line(&mut self, line: &str) {
        self.stdout_closed |= self.messages.print(&format!("{line}\n")).is_err();
    }

    /// Switches to the live view if stdin and stdout are terminals.
    pub(in crate::deploy) fn open(&mut self) -> io::Result<()> {
        if self.messages == Messages::Stdout && io::stdout().is_terminal() && io::stdin().is_terminal() {
            self.screen = Some(Screen::open()?);
        }
        Ok(())
    }

    pub(in crate::deploy) fn close(&mut self) {
        self.screen = None;
    }

    pub(in crate::deploy) fn on_process_event(&mut self, event: ProcessEvent) {
        let Some(process) = self.view.processes.get_mut(event.index) else { return };
        let name = match process.address.as_str() {
            "" => process.name.clone(),
            address => format!("{} (port {})", process.name, port_of(address)),
        };
        let restarting = |delay: Duration| format!("restarting in {} s", delay.as_secs());
        let note = match event.kind {
            ProcessEventKind::Started { pid } => {
                let first = process.state == "starting";
                process.pid = Some(pid);
                process.state = "running".to_owned();
                if first {
                    return;
                }
                process.restarts += 1;
                format!("{name} restarted, pid {pid}")
            }
            ProcessEventKind::Ended { how, restart_in } => {
                process.pid = None;
                process.state = restarting(restart_in);
                format!("{name} {how}; {}", process.state)
            }
            ProcessEventKind::CannotStart { why, restart_in } => {
                process.state = restarting(restart_in);
                format!("{name} cannot be started: {why}; {}", process.state)
            }
        };
        self.note(note);
    }

    /// Prints a line, or adds it to the live view.
    fn note(&mut self, note: String) {
        if self.screen.is_none() {
            self.print_line(&note);
        }
        self.view.notes.push((now_ms(), note));
        if self.view.notes.len() > NOTES_KEPT {
            self.view.notes.remove(0);
        }
    }

    /// `None` means that no sentinel replied.
    pub(in crate::deploy) fn on_status(&mut self, status: Option<Status>) {
        let Some(status) = status else {
            if self.view.error.replace(NO_SENTINEL.to_owned()).is_none() && self.reported.is_some() {
                self.note(NO_SENTINEL.to_owned());
            }
            return;
        };
        self.view.error = None;
        if self.view.raw_events && self.screen.is_none() {
            let cursor = self.cursor.get_or_insert_with(|| EventCursor::since(&status, self.began_ms));
            for event in cursor.take_new(&status) {
                self.print_line(&events::line(event));
            }
        }
        if self.reported.is_some() {
            self.report_changes(&status);
        } else {
            self.last_master = master_of(&status).or(self.last_master.take());
        }
        self.view.status = Some(status);
    }

    /// Called once the fleet is ready. Reports the failovers that a restart from `--dir` needed, because they
    /// may have lost data.
    pub(in crate::deploy) fn start_reporting(&mut self) {
        let Some(status) = self.view.status.clone() else { return };
        for incident in status.incidents.iter().rev().filter(|incident| incident.outcome != Outcome::Aborted)
        {
            if summary::settled_at_ms(incident).is_some_and(|at_ms| at_ms >= self.began_ms)
                && let Some(line) = summary::outcome(incident, &status, Naming::Port)
            {
                self.note(line);
            }
        }
        self.reported = Some(status);
    }

    fn report_changes(&mut self, status: &Status) {
        if let Some(line) =
            self.view.status.as_ref().and_then(|before| summary::leadership_change(before, status))
        {
            self.note(line);
        }
        // The status may come from another sentinel than the last one, and that sentinel may lag.
        let Some(before) = self.reported.take_if(|before| before.raft_applied <= status.raft_applied) else {
            return;
        };
        for line in summary::changes(&before, status, Naming::Port) {
            // A refused failover is retried, and each attempt ends with the same reason.
            if self.view.notes.last().is_none_or(|(_, last)| *last != line) {
                self.note(line);
            }
        }
        self.reported = Some(status.clone());
        // Scripts wait for this line. The live view shows the master in its table.
        if let Some(master) = master_of(status)
            && let Some(old) = self.last_master.replace(master.clone())
            && old != master
            && self.screen.is_none()
        {
            self.print_line(&format!("the master is now {master} (was {old})"));
        }
    }

    /// Redraws. Returns true if the user wants to stop.
    pub(in crate::deploy) fn refresh(&mut self) -> io::Result<bool> {
        match &mut self.screen {
            None => Ok(self.stdout_closed),
            Some(open) => {
                self.view.hint = hint(&self.view, self.last_master.as_deref());
                open.draw(&self.view)?;
                screen::quit_requested(Duration::ZERO)
            }
        }
    }

    pub(in crate::deploy) fn all_running(&self) -> bool {
        self.view.processes.iter().all(|process| process.pid.is_some())
    }

    /// Whether every process has run without interruption.
    pub(in crate::deploy) fn has_no_restarts(&self) -> bool {
        self.all_running() && self.view.processes.iter().all(|process| process.restarts == 0)
    }

    /// Describes why the fleet is not ready.
    pub(in crate::deploy) fn not_ready_reason(&self) -> String {
        let down: Vec<&str> =
            self.view.processes.iter().filter(|p| p.pid.is_none()).map(|p| p.name.as_str()).collect();
        match (&self.view.status, down.as_slice()) {
            (_, [_, ..]) => format!("not running: {}", down.join(", ")),
            (None, _) => NO_SENTINEL.to_owned(),
            (Some(status), _) if self.view.as_cluster => {
                let cluster = cluster::find(status).map(|cluster| output::cluster::status(cluster, status));
                format!(
                    "the sentinels report:\n{}{}",
                    render::status(status, true),
                    cluster.unwrap_or_default()
                )
            }
            (Some(status), _) => format!("the sentinels report:\n{}", render::status(status, true)),
        }
    }

    /// Returns the startup overview: addresses, pids, roles and example commands.
    pub(in crate::deploy) fn overview(&mut self, plan: &Plan, dir: &Path) -> String {
        let master = self.last_master.clone().unwrap_or_default();
        let page =
            plan.sentinels.first().map_or(String::new(), |ports| format!("http://127.0.0.1:{}/", ports.http));
        self.view.title = format!("{page}  fleet in {}", dir.display());
        let durability =
            self.view.status.as_ref().map_or(String::new(), |status| durability::overview(plan, status));
        let archive = plan.archive.as_ref().map_or(String::new(), |url| format!("  archive      {url}\n"));
        if let Some(status) = self.view.status.as_ref().filter(|_| self.view.as_cluster) {
            return format!(
                "\nThe cluster is up:\n\n{}\n{durability}{archive}  status page  {page}\n  directory    {}\n\nTry this in another \
                 terminal:\n\n  {}\n\nCtrl-C stops everything.\n\n",
                cluster::tables(status, &self.view.processes),
                dir.display(),
                cluster::examples(status, &self.view.processes).join("\n  "),
            );
        }
        let mut text = String::from("\nThe fleet is up:\n\n");
        // Stays empty if the master is a server that the user has added.
        let mut kill_example = String::new();
        for process in &self.view.processes {
            let role = match (process.address == master, process.name.starts_with("server")) {
                _ if process.name == archive::PROCESS => archive::PROCESS,
                _ if process.name == proxy::PROCESS => proxy::PROCESS,
                (true, _) => "master",
                (false, true) => "replica",
                (false, false) => "sentinel",
            };
            let pid = process.pid.unwrap_or(0);
            if role == "master" {
                kill_example = format!("  kill -9 {pid}          # kill the master; a replica takes over\n");
            }
            text.push_str(&format!("  {role:<9} {:<18} pid {pid:<8} {}\n", process.address, process.name));
        }
        let sentinel = plan.sentinels.first().map_or(0, |ports| ports.port);
        let (program, to) = (program(), sentinel_flag(sentinel));
        text.push_str(&format!(
            "\n{durability}{archive}  status page  {page}\n  directory    {}\n\nTry this in another terminal:\n\n\
             \x20 {}\n\
             \x20 redis-cli -p {sentinel} sentinel get-master-addr-by-name {GROUP}\n\
             \x20 {program} status{to}\n\
             {kill_example}\
             \x20 {program} failover {GROUP}{to}\n\nCtrl-C stops everything.\n\n",
            dir.display(),
            write_example(&self.view.processes, port_of(&master)),
        ));
        text
    }
}

fn master_of(status: &Status) -> Option<String> {
    status.groups.iter().find(|group| group.name == GROUP).map(|group| group.master.address.to_string())
}

/// The footer of the live view. Its lines fit 80 columns.
fn hint(view: &View, master: Option<&str>) -> String {
    if let Some(status) = view.status.as_ref().filter(|_| view.as_cluster) {
        let examples = cluster::examples(status, &view.processes).join("\n     ");
        return format!("try  {examples}\nq or Ctrl-C quits");
    }
    let known = view.processes.iter().find(|process| Some(process.address.as_str()) == master);
    let try_first = match (master.map(port_of), known.and_then(|process| process.pid)) {
        (Some(port), Some(pid)) => {
            format!("try  {}   kill -9 {pid} (the master)\n", write_example(&view.processes, port))
        }
        _ => String::new(),
    };
    let to = first_sentinel_flag(&view.processes);
    format!("{try_first}     {} failover {GROUP}{to}   q or Ctrl-C quits", program())
}

fn write_example(processes: &[ProcessLine], master_port: &str) -> String {
    counter_example(processes).unwrap_or_else(|| format!("redis-cli -p {master_port} set greeting hello"))
}

/// A counter through the proxy, if there is one. Its key is in slot 3432, so on the first of up to four shards.
pub(in crate::deploy) fn counter_example(processes: &[ProcessLine]) -> Option<String> {
    let proxy = processes.iter().find(|process| process.name == proxy::PROCESS)?;
    Some(format!("redis-cli -p {} -r -1 -i 0.2 incr n", port_of(&proxy.address)))
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or("")
}

/// The `-s` flag for example commands. Empty for the default port.
fn sentinel_flag(port: u16) -> String {
    if port == 26379 { String::new() } else { format!(" -s 127.0.0.1:{port}") }
}

pub(in crate::deploy) fn first_sentinel_flag(processes: &[ProcessLine]) -> String {
    let sentinel = processes.iter().find(|process| process.name == "sentinel-1");
    sentinel.and_then(|process| port_of(&process.address).parse().ok()).map_or(String::new(), sentinel_flag)
}

/// The program name as the user typed it, since it may not be installed in `PATH`.
pub(in crate::deploy) fn program() -> String {
    shell_word(std::env::args().next().as_deref().unwrap_or("vedette"))
}
