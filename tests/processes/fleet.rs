//! A fleet of real processes on loopback: data servers (ours or stock Redis) and our sentinels, each in
//! its own folder of a temporary directory. Everything is killed when it is dropped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use vedette::model::status::{GroupStatus, Status};
use vedette::resp::Reply;

use super::wire::Wire;
use crate::support::{Peer, all_threads_stopped, eventually, free_port};

pub const GROUP: &str = "mymaster";

/// Generous for loaded machines; waits end as soon as their condition holds.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Long Raft timeouts, for tests that a leader change would disturb. Put it in `Plan::extra`, after the
/// group's settings.
pub const PATIENT_RAFT: &str = "raft: { heartbeat-milliseconds: 100, election-milliseconds-min: 1500, election-milliseconds-max: 3000 }\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Data {
    Bundled,
    Stock,
    /// Stock Redis with its own redis.conf, which it may rewrite, and an AOF.
    StockWithFile,
    /// Current Redis or Valkey, which must be installed.
    Peer(Peer),
}

/// One process that can be killed, stopped and started again with the same arguments.
pub struct Process {
    pub name: String,
    pub port: u16,
    program: PathBuf,
    args: Vec<String>,
    log: PathBuf,
    pub child: Option<Child>,
}

impl Process {
    pub fn new(name: String, port: u16, program: PathBuf, args: Vec<String>, log: PathBuf) -> Self {
        Process { name, port, program, args, log, child: None }
    }

    /// Changes the port from the next start on, keeping the directory.
    pub fn move_to(&mut self, port: u16) {
        let at = self.args.iter().position(|word| word == "--port").expect("its port is an argument");
        self.args[at + 1] = port.to_string();
        self.port = port;
    }

    /// Adds command-line arguments, effective from the next start.
    pub fn add_arguments(&mut self, arguments: &[&str]) {
        self.args.extend(arguments.iter().map(|word| (*word).to_owned()));
    }

    pub fn start(&mut self) {
        let log = fs::OpenOptions::new().create(true).append(true).open(&self.log).unwrap();
        let child = Command::new(&self.program)
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|e| {
                panic!("{} cannot be started: {e} (tests/run installs it)", self.program.display())
            });
        self.child = Some(child);
    }

    pub fn pid(&self) -> rustix::process::Pid {
        let child = self.child.as_ref().expect("the process runs");
        rustix::process::Pid::from_child(child)
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Stops the process with SIGTERM, as systemd does.
    pub fn terminate(&mut self) {
        rustix::process::kill_process(self.pid(), rustix::process::Signal::TERM).unwrap();
        self.child.take().expect("the process runs").wait().unwrap();
    }

    pub fn stop(&self) {
        rustix::process::kill_process(self.pid(), rustix::process::Signal::STOP).unwrap();
        let pid = self.child.as_ref().expect("the process runs").id();
        eventually("all threads are stopped", || all_threads_stopped(pid));
    }

    pub fn resume(&self) {
        rustix::process::kill_process(self.pid(), rustix::process::Signal::CONT).unwrap();
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The exit status, if the process has exited on its own.
    pub fn ended(&mut self) -> Option<std::process::ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().ok().flatten())
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.child.is_some() {
            self.resume_quietly();
        }
        self.kill();
    }
}

impl Process {
    fn resume_quietly(&self) {
        let _ = rustix::process::kill_process(self.pid(), rustix::process::Signal::CONT);
    }
}

pub struct Fleet {
    pub dir: tempfile::TempDir,
    pub data: Vec<Process>,
    pub sentinels: Vec<Process>,
}

/// Fleet configuration for a test.
pub struct Plan {
    pub data: Data,
    pub nodes: usize,
    /// A replica silent for half of this cannot be promoted, so it must exceed the stalls of a busy machine.
    pub down_after_ms: u64,
    /// Enables the AOF on the data servers.
    pub append_only: bool,
    /// Lines appended to every sentinel.yaml.
    pub extra: String,
}

impl Default for Plan {
    fn default() -> Self {
        Plan { data: Data::Bundled, nodes: 3, down_after_ms: 2000, append_only: false, extra: String::new() }
    }
}

/// Returns distinct ports that are currently free.
pub fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| free_port()).collect()
}

pub fn vedette() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_vedette"))
}

impl Fleet {
    /// Starts all processes and waits until every sentinel reports the master and all its replicas.
    pub fn start(plan: &Plan) -> Self {
        let fleet = Self::launch(plan);
        fleet.await_ready(plan.nodes - 1);
        fleet
    }

    /// Starts a master and its replicas without sentinels.
    pub fn data_only(plan: &Plan) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ports = free_ports(plan.nodes);
        let data = start_data(dir.path(), plan, &ports);
        Fleet { dir, data, sentinels: Vec::new() }
    }

    pub fn launch(plan: &Plan) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ports = free_ports(plan.nodes + 6);
        let (data_ports, rest) = ports.split_at(plan.nodes);
        let data = start_data(dir.path(), plan, data_ports);
        let (sentinel_ports, http) = rest.split_at(3);
        let sentinels = (0..3)
            .map(|index| {
                let mut process =
                    sentinel_process(dir.path(), plan, index, sentinel_ports, http, data_ports[0]);
                process.start();
                process
            })
            .collect();
        Fleet { dir, data, sentinels }
    }

    pub fn await_ready(&self, replicas: usize) {
        let ready = |sentinel: &Process| {
            self.named_by(sentinel).is_some()
                && Wire::once(sentinel.port, &["SENTINEL", "REPLICAS", GROUP])
                    .and_then(|reply| reply.as_array().map(<[Reply]>::len))
                    == Some(replicas)
        };
        self.wait("the fleet is ready", PATIENCE, || {
            self.sentinels.iter().all(ready) && self.sync_set_size() >= replicas
        });
    }

    /// The sync set size that the first sentinel reports: the replicas that count for WAIT and promotion.
    fn sync_set_size(&self) -> usize {
        let reply = Wire::once(self.sentinels[0].port, &["SENTINEL", "REPLICAS", GROUP]);
        let in_set = |map: &Reply| field(map, "vedette-in-sync").as_deref() == Some("yes");
        reply
            .as_ref()
            .and_then(Reply::as_array)
            .map_or(0, |maps| maps.iter().filter(|map| in_set(map)).count())
    }

    /// The master's port according to `sentinel`, if it reports a master.
    pub fn named_by(&self, sentinel: &Process) -> Option<u16> {
        let reply = Wire::once(sentinel.port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP])?;
        reply.as_array()?.get(1)?.as_integer().map(|port| port as u16)
    }

    /// A field of `SENTINEL MASTER`. Retries, because a sentinel without a leader withholds the reply.
    pub fn group_field(&self, sentinel: u16, name: &str) -> String {
        let mut value = None;
        self.wait(&format!("the sentinel reports {name}"), PATIENCE, || {
            let map = Wire::once(sentinel, &["SENTINEL", "MASTER", GROUP]);
            value = map.as_ref().and_then(|map| field(map, name));
            value.is_some()
        });
        value.unwrap()
    }

    /// The master named by the first sentinel that answers. Retries during elections, as a client would.
    pub fn master(&self) -> Option<u16> {
        let began = Instant::now();
        loop {
            let named = self.sentinels.iter().find_map(|sentinel| self.named_by(sentinel));
            if named.is_some() || began.elapsed() > PATIENCE {
                return named;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts one more data server, with a new directory, and returns its index.
    pub fn add_server(&mut self, plan: &Plan, port: u16, master: Option<u16>) -> usize {
        let folders = fs::read_dir(self.dir.path()).unwrap().count();
        let mut process = data_process(self.dir.path(), plan, 100 + folders, port, master);
        process.start();
        self.data.push(process);
        self.data.len() - 1
    }

    /// The group in SENTINEL STATUS of the first sentinel that answers.
    pub fn group_status(&self) -> GroupStatus {
        self.status().groups.remove(0)
    }

    pub fn status(&self) -> Status {
        let mut status = None;
        self.wait("a sentinel reports the group", PATIENCE, || {
            let ask = |sentinel: &Process| Wire::once(sentinel.port, &["SENTINEL", "STATUS"]);
            let reply = self.sentinels.iter().find_map(ask);
            status = reply.and_then(|reply| serde_json::from_str::<Status>(reply.as_str()?).ok());
            status.as_ref().is_some_and(|status| !status.groups.is_empty())
        });
        status.unwrap()
    }

    /// Whether any sentinel has logged this event.
    pub fn has_logged(&self, event: &str) -> bool {
        self.sentinels.iter().any(|sentinel| sentinel.log().contains(event))
    }

    /// Waits until exactly the servers at these ports are in the sync set.
    pub fn await_sync_set(&self, ports: &[u16]) {
        self.wait(&format!("the sync set is {ports:?}"), PATIENCE, || {
            let set = self.group_status().sync_set;
            set.len() == ports.len() && set.iter().all(|member| ports.contains(&member.port))
        });
    }

    /// Retries the write until it is accepted, because a master whose lease lapsed refuses writes briefly.
    pub fn write(&self, port: u16, args: &[&str]) {
        self.wait(&format!("{args:?} is accepted"), PATIENCE, || {
            Wire::once(port, args).is_some_and(|reply| reply.error().is_none())
        });
    }

    /// Retries a sentinel command until it is accepted, because the fleet may have no leader or lose it
    /// before the reply.
    pub fn sentinel_command(&self, port: u16, args: &[&str]) {
        self.wait(&format!("{args:?} is accepted or already in progress"), PATIENCE, || {
            let reply = Wire::once(port, args);
            reply.is_some_and(|reply| {
                reply.is_ok() || reply.error().is_some_and(|error| error.contains("already in progress"))
            })
        });
    }

    pub fn index_of(&self, port: u16) -> usize {
        self.data.iter().position(|process| process.port == port).expect("a data server of this fleet")
    }

    /// Waits until every running sentinel reports the same master other than `old`. Returns its port and the
    /// time taken.
    pub fn await_switch(&self, old: u16, within: Duration) -> (u16, Duration) {
        let started = Instant::now();
        let mut named = None;
        self.wait("every sentinel names another master", within, || {
            let names: Vec<_> =
                self.sentinels.iter().filter(|s| s.child.is_some()).map(|s| self.named_by(s)).collect();
            named = names.first().copied().flatten();
            named.is_some_and(|port| port != old) && names.iter().all(|name| *name == named)
        });
        (named.unwrap(), started.elapsed())
    }

    /// Kills the master, waits for the next one, and starts the killed one again as its replica.
    pub fn fail_over(&mut self, within: Duration) {
        let master = self.master().expect("a master before the failover");
        let index = self.index_of(master);
        self.data[index].kill();
        let (successor, _) = self.await_switch(master, within);
        self.data[index].start();
        self.await_replicas(successor);
    }

    /// Index of the sentinel that is the Raft leader.
    pub fn leader(&self) -> usize {
        let mut leader = None;
        self.wait("a Raft leader", PATIENCE, || {
            leader = self.sentinels.iter().position(|s| {
                s.child.is_some()
                    && Wire::once(s.port, &["INFO"])
                        .and_then(|reply| reply.as_str().map(|text| text.contains("raft_role:leader")))
                        == Some(true)
            });
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Waits until all data servers but the master follow it with the link up.
    pub fn await_replicas(&self, master: u16) {
        self.wait("all others follow the master", PATIENCE, || {
            self.data.iter().filter(|process| process.port != master).all(|process| {
                Wire::once(process.port, &["INFO", "replication"]).is_some_and(|reply| {
                    let text = reply.as_str().unwrap_or("");
                    text.contains(&format!("master_port:{master}\r"))
                        && text.contains("master_link_status:up")
                })
            })
        });
    }

    pub fn wait(&self, what: &str, within: Duration, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + within;
        while !condition() {
            if Instant::now() >= deadline {
                panic!("not within {within:?}: {what}\n{}", self.logs());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// The last lines of every process, for the report of a failed test.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for process in self.data.iter().chain(&self.sentinels) {
            let log = process.log();
            let lines: Vec<_> = log.lines().collect();
            text.push_str(&format!("--- {} (port {})\n", process.name, process.port));
            for line in &lines[lines.len().saturating_sub(25)..] {
                text.push_str(line);
                text.push('\n');
            }
        }
        text
    }
}

fn start_data(dir: &Path, plan: &Plan, ports: &[u16]) -> Vec<Process> {
    let one = |(index, &port): (usize, &u16)| {
        let master = (index > 0).then_some(ports[0]);
        let mut process = data_process(dir, plan, index, port, master);
        process.start();
        process
    };
    ports.iter().enumerate().map(one).collect()
}

fn data_process(dir: &Path, plan: &Plan, index: usize, port: u16, master: Option<u16>) -> Process {
    let kind = plan.data;
    let name = format!("data-{}", index + 1);
    let home = dir.join(&name);
    fs::create_dir_all(&home).unwrap();
    let port_text = port.to_string();
    let mut args: Vec<String> = Vec::new();
    if kind == Data::Bundled {
        args.push("server".into());
    }
    for (key, value) in [
        ("--port", port_text.as_str()),
        ("--bind", "127.0.0.1"),
        ("--dir", home.to_str().unwrap()),
        ("--save", ""),
        ("--appendonly", if plan.append_only { "yes" } else { "no" }),
    ] {
        args.extend([key.to_owned(), value.to_owned()]);
    }
    if let Some(master) = master {
        args.extend(["--replicaof".to_owned(), format!("127.0.0.1 {master}")]);
    }
    if kind == Data::StockWithFile {
        let directive =
            |pair: &[String]| format!("{} {}\n", pair[0].trim_start_matches('-'), quoted(&pair[1]));
        let text: String = args.chunks(2).map(directive).collect();
        let file = dir.join(format!("{name}.conf"));
        // Redis postpones AOF writes of acknowledged commands during a slow fsync, unless every write is
        // synced.
        let text = text.replace("appendonly no", "appendonly yes") + "appendfsync always\n";
        fs::write(&file, text).unwrap();
        args = vec![file.display().to_string()];
    }
    let program = match kind {
        Data::Bundled => vedette(),
        Data::Peer(peer) => peer.server_program().expect("the test has checked that it is installed"),
        Data::Stock | Data::StockWithFile => "redis-server".into(),
    };
    Process::new(name.clone(), port, program, args, dir.join(format!("{name}.log")))
}

/// Quotes an empty value. Other values stay unquoted, because an address and its port are two arguments.
fn quoted(value: &str) -> &str {
    if value.is_empty() { "\"\"" } else { value }
}

fn sentinel_process(
    dir: &Path,
    plan: &Plan,
    index: usize,
    ports: &[u16],
    http: &[u16],
    master: u16,
) -> Process {
    let name = format!("sentinel-{}", index + 1);
    let home = dir.join(&name);
    let peers: String = ports
        .iter()
        .enumerate()
        .map(|(peer, port)| format!("  - {{ id: {}, address: \"127.0.0.1:{port}\" }}\n", peer + 1))
        .collect();
    let text = format!(
        "id: {}\nbind: 127.0.0.1\nport: {}\nhttp: 127.0.0.1:{}\ndir: {}\npeers:\n{peers}masters:\n  - name: {GROUP}\n    address: 127.0.0.1:{master}\n    quorum: 2\n    down-after-milliseconds: {}\n    failovers-max: 0\n    failover-timeout: 20000\n    parallel-syncs: 1\n    mode: safe\n{}",
        index + 1,
        ports[index],
        http[index],
        home.display(),
        plan.down_after_ms,
        plan.extra,
    );
    let config = dir.join(format!("{name}.yaml"));
    fs::write(&config, text).unwrap();
    let args = vec!["sentinel".into(), "--config".into(), config.display().to_string()];
    Process::new(name.clone(), ports[index], vedette(), args, dir.join(format!("{name}.log")))
}

/// A field of an instance map, RESP2 shape.
pub fn field(map: &Reply, name: &str) -> Option<String> {
    let items = map.as_array()?;
    let at = items.iter().step_by(2).position(|key| key.as_str() == Some(name))?;
    items.get(at * 2 + 1)?.as_str().map(str::to_owned)
}

/// ID, address and state of every sentinel, from `SENTINEL PEERS` on `port`.
pub fn peers(port: u16) -> Vec<(u64, String, String)> {
    let Some(reply) = Wire::once(port, &["SENTINEL", "PEERS"]) else { return Vec::new() };
    let one =
        |map: &Reply| Some((field(map, "id")?.parse().ok()?, field(map, "address")?, field(map, "state")?));
    reply.as_array().map_or_else(Vec::new, |maps| maps.iter().filter_map(one).collect())
}
