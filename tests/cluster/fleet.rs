//! A cluster of real processes, started with `vedette up --shards N --json`.

use crate::support::{DEADLINE, Wire, eventually_with_logs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use vedette::model::cluster::status::{ClusterStatus, ShardStatus};
use vedette::model::cluster::{ServerReport, SlotSet};
use vedette::model::info::Info;
use vedette::model::status::Status;

pub const CLUSTER: &str = "mycluster";

/// Dropping it kills `vedette up`, and with it every server and sentinel.
pub struct Fleet {
    up: Child,
    stdout: BufReader<ChildStdout>,
    dir: tempfile::TempDir,
    /// The line that `vedette up` printed.
    pub line: String,
    pub sentinels: Vec<u16>,
    /// The ports of all servers, including spare shards.
    pub servers: Vec<u16>,
}

/// How a command ended.
#[derive(Debug)]
pub struct Ended {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ended {
    pub fn of(child: Child) -> Ended {
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ended { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Starts `vedette` with its output captured.
pub fn vedette<'a>(args: impl IntoIterator<Item = &'a str>) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Room for 18 servers, between the ports that `support::fleet_port_base` hands out. The last two digits
/// differ for each fleet, because its sentinels are 100 ports apart.
fn port_base() -> u32 {
    const OFFSETS: [u32; 9] = [102, 122, 142, 162, 182, 204, 224, 244, 264];
    static NEXT: AtomicU32 = AtomicU32::new(0);
    5_000
        + std::process::id() % 16 * 300
        + OFFSETS[NEXT.fetch_add(1, Ordering::Relaxed) as usize % OFFSETS.len()]
}

fn start_up(dir: &Path, flags: &str) -> (Child, BufReader<ChildStdout>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    command.args(["up", "--json", "--dir"]).arg(dir).args(flags.split_whitespace());
    let stderr = File::create(dir.join("up.log")).unwrap();
    let mut up = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr).spawn().unwrap();
    let mut stdout = BufReader::new(up.stdout.take().unwrap());
    let mut line = String::new();
    // `vedette up` exits if the cluster is not ready in time, so this cannot block forever.
    stdout.read_line(&mut line).unwrap();
    assert!(!line.is_empty(), "{}", std::fs::read_to_string(dir.join("up.log")).unwrap());
    (up, stdout, line)
}

pub fn port_of(address: &Value) -> u16 {
    address.as_str().unwrap().strip_prefix("127.0.0.1:").unwrap().parse().unwrap()
}

impl Fleet {
    /// `flags` must include `--shards`.
    pub fn start(flags: &str) -> Fleet {
        let dir = tempfile::tempdir().unwrap();
        let flags = format!("{flags} --down-after 1000 --port-base {}", port_base());
        let (up, stdout, line) = start_up(dir.path(), &flags);
        let json: Value = serde_json::from_str(&line).unwrap();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let groups = [list(&json["shards"]), list(&json["spare_shards"])].concat();
        let servers = groups
            .iter()
            .flat_map(|group| [vec![group["master"].clone()], list(&group["replicas"])].concat());
        let servers = servers.map(|address| port_of(&address)).collect();
        let sentinels = list(&json["sentinels"]).iter().map(port_of).collect();
        Fleet { up, stdout, dir, line, sentinels, servers }
    }

    pub fn dir(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }

    /// Stops the fleet as Ctrl-C does. Returns what it printed after its first line.
    pub fn stop(&mut self) -> String {
        kill_process(Pid::from_child(&self.up), Signal::INT).unwrap();
        assert_eq!(self.up.wait().unwrap().code(), Some(0), "{}", self.logs());
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        rest
    }

    /// Starts a stopped fleet again.
    pub fn resume(&mut self, flags: &str) {
        (self.up, self.stdout, self.line) = start_up(self.dir.path(), flags);
    }

    /// Starts `vedette cluster ARGS` against one sentinel.
    pub fn spawn_at(&self, sentinel: u16, args: &str) -> Child {
        let line = format!("cluster {args} --sentinel 127.0.0.1:{sentinel}");
        vedette(line.split_whitespace())
    }

    /// Runs `vedette cluster ARGS`.
    pub fn run(&self, args: &str) -> Ended {
        let timeout = format!("--timeout {}", DEADLINE.as_secs());
        let is_bounded = args.starts_with("status") || args.contains("--timeout");
        Ended::of(self.spawn_at(self.leader(), &format!("{args} {}", if is_bounded { "" } else { &timeout })))
    }

    /// Like `run`, for a command that must succeed.
    #[track_caller]
    pub fn ok(&self, args: &str) -> Ended {
        let ended = self.run(args);
        assert_eq!(ended.code, Some(0), "{args}: {ended:?}\n{}", self.logs());
        ended
    }

    fn leader_status(&self) -> (u16, Status) {
        let mut found = None;
        self.eventually("a sentinel leads", || {
            found = self.sentinels.iter().find_map(|&port| {
                let reply = Wire::try_connect(port)?.try_ask(&["SENTINEL", "STATUS"])?;
                let status: Status = serde_json::from_slice(reply.as_bytes()?).unwrap();
                (status.fresh && status.raft_role == "leader").then_some((port, status))
            });
            found.is_some()
        });
        found.unwrap()
    }

    /// The port of the leading sentinel.
    pub fn leader(&self) -> u16 {
        self.leader_status().0
    }

    /// The leader's status.
    pub fn status(&self) -> Status {
        self.leader_status().1
    }

    pub fn cluster(&self) -> ClusterStatus {
        self.status().clusters.into_iter().find(|cluster| cluster.name == CLUSTER).unwrap()
    }

    pub fn shard(&self, name: &str) -> ShardStatus {
        self.cluster().shards.into_iter().find(|shard| shard.name == name).unwrap()
    }

    /// The name and slots of each shard.
    pub fn layout(&self) -> Vec<(String, SlotSet)> {
        self.cluster().shards.into_iter().map(|shard| (shard.name, shard.slots)).collect()
    }

    /// The port of a group's master.
    pub fn master(&self, group: &str) -> u16 {
        self.status().groups.iter().find(|known| known.name == group).unwrap().master.address.port
    }

    /// Kills the servers or sentinels on these ports with SIGKILL. `vedette up` restarts them a second later.
    pub fn kill(&self, ports: &[u16]) {
        assert!(ports.iter().all(|port| self.servers.contains(port) || self.sentinels.contains(port)));
        let pid = |port: &u16| info_field(*port, "process_id").unwrap().parse().unwrap();
        let pids: Vec<i32> = ports.iter().map(pid).collect();
        for pid in pids {
            kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
        }
    }

    /// Kills the masters of these groups together and waits until each group has a master of a later epoch. On a
    /// slow machine, that may be the restarted old master.
    pub fn fail_over(&self, groups: &[&str]) {
        let mut before = self.status().groups;
        before.retain(|group| groups.contains(&group.name.as_str()));
        self.kill(&before.iter().map(|group| group.master.address.port).collect::<Vec<_>>());
        self.eventually("the failovers end", || {
            let now = self.status().groups;
            before.iter().all(|old| {
                now.iter().any(|new| new.name == old.name && new.epoch > old.epoch && new.failover.is_none())
            })
        });
    }

    /// Waits until every process is back, every replica is in sync and every server has the map.
    pub fn wait_until_healthy(&self) {
        self.eventually("the cluster is healthy", || {
            let status = self.status();
            let groups_are_ok = status.groups.iter().all(|group| {
                let follows = |port| info_field(port, "master_link_status").as_deref() == Some("up");
                group.situation == "ok"
                    && group.failover.is_none()
                    && info_field(group.master.address.port, "vedette_vouched").as_deref() == Some("yes")
                    && group
                        .replicas
                        .iter()
                        .all(|replica| replica.in_sync_set && follows(replica.address.port))
            });
            groups_are_ok
                && status.clusters.iter().all(|cluster| cluster.serving && cluster.converged)
                && status.peers.iter().all(|peer| peer.id == status.node || (peer.connected && !peer.down))
        });
    }

    #[track_caller]
    pub fn eventually(&self, what: &str, mut condition: impl FnMut() -> bool) {
        // Most conditions fetch a full status, which is too costly to do every few milliseconds.
        let paced = || {
            let holds = condition();
            if !holds {
                std::thread::sleep(Duration::from_millis(40));
            }
            holds
        };
        eventually_with_logs(what, || self.logs(), paced);
    }

    /// The end of every log, for failure messages.
    pub fn logs(&self) -> String {
        let logs = std::fs::read_dir(self.dir.path().join("log")).unwrap().map(|entry| entry.unwrap().path());
        let tail = |path: std::path::PathBuf| {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            format!("--- {}\n{}\n", path.display(), lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        logs.chain([self.dir.path().join("up.log")]).map(tail).collect()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        let _ = self.up.kill();
        let _ = self.up.wait();
    }
}

/// `None` if the process does not answer or has no such field.
pub fn info_field(port: u16, field: &str) -> Option<String> {
    let reply = Wire::try_connect(port)?.try_ask(&["INFO"])?;
    Info::parse(reply.as_str()?).get(field).map(str::to_owned)
}

pub fn report(port: u16) -> Option<ServerReport> {
    ServerReport::decode(&info_field(port, "vedette_cluster")?)
}
