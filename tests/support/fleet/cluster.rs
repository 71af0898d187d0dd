//! A cluster of real processes, started with `vedette up --shards N --json`.

use super::builder::DOWN_AFTER_MS;
use super::daemon::log_tail;
use super::{Up, info_field};
use crate::support::{DEADLINE, Ended, Wire, eventually_with_logs, fleet_port_base, spawn_vedette};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;
use vedette::base::model::cluster::SlotSet;
use vedette::base::model::cluster::status::{ClusterStatus, ShardStatus};
use vedette::base::model::status::Status;

pub(crate) const CLUSTER: &str = "mycluster";

/// Dropping it kills `vedette up`, and with it every server and sentinel.
pub(crate) struct Cluster {
    up: Up,
    dir: tempfile::TempDir,
    /// The line that `vedette up` printed.
    pub(crate) line: String,
    pub(crate) sentinels: Vec<u16>,
    /// The ports of all servers, including spare shards.
    pub(crate) servers: Vec<u16>,
}

pub(crate) fn port_of(address: &Value) -> u16 {
    address.as_str().unwrap().strip_prefix("127.0.0.1:").unwrap().parse().unwrap()
}

impl Cluster {
    /// `flags` must include `--shards`.
    pub(crate) fn start(flags: &str) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let flags = format!("--json {flags} --down-after {DOWN_AFTER_MS} --port-base {}", fleet_port_base());
        let mut up = Up::start(Some(dir.path()), &flags);
        let line = up.next_line();
        let json: Value = serde_json::from_str(&line).unwrap();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let groups = [list(&json["shards"]), list(&json["spare_shards"])].concat();
        let servers = groups
            .iter()
            .flat_map(|group| [vec![group["master"].clone()], list(&group["replicas"])].concat());
        let servers = servers.map(|address| port_of(&address)).collect();
        let sentinels = list(&json["sentinels"]).iter().map(port_of).collect();
        Cluster { up, dir, line, sentinels, servers }
    }

    pub(crate) fn dir(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }

    /// Stops the fleet as Ctrl-C does. Returns what it printed after its first line.
    pub(crate) fn stop(&mut self) -> Vec<String> {
        self.up.stop(Signal::INT)
    }

    /// Starts a stopped fleet again.
    pub(crate) fn resume(&mut self) {
        self.up = Up::start(Some(self.dir.path()), "--json");
        self.line = self.up.next_line();
    }

    /// Starts `vedette cluster ARGS` against one sentinel.
    pub(crate) fn spawn_at(&self, sentinel: u16, args: &str) -> Child {
        let line = format!("cluster {args} --sentinel 127.0.0.1:{sentinel}");
        spawn_vedette(line.split_whitespace())
    }

    /// Runs `vedette cluster ARGS`.
    pub(crate) fn run(&self, args: &str) -> Ended {
        let timeout = format!("--timeout {}", DEADLINE.as_secs());
        let is_bounded = args.starts_with("status") || args.contains("--timeout");
        Ended::of(self.spawn_at(self.leader(), &format!("{args} {}", if is_bounded { "" } else { &timeout })))
    }

    /// Like `run`, for a command that must succeed.
    #[track_caller]
    pub(crate) fn ok(&self, args: &str) -> Ended {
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
    pub(crate) fn leader(&self) -> u16 {
        self.leader_status().0
    }

    /// The leader's status.
    pub(crate) fn status(&self) -> Status {
        self.leader_status().1
    }

    pub(crate) fn cluster(&self) -> ClusterStatus {
        self.status().clusters.into_iter().find(|cluster| cluster.name == CLUSTER).unwrap()
    }

    pub(crate) fn shard(&self, name: &str) -> ShardStatus {
        self.cluster().shards.into_iter().find(|shard| shard.name == name).unwrap()
    }

    /// The name and slots of each shard.
    pub(crate) fn layout(&self) -> Vec<(String, SlotSet)> {
        self.cluster().shards.into_iter().map(|shard| (shard.name, shard.slots)).collect()
    }

    /// The port of a group's master.
    pub(crate) fn master(&self, group: &str) -> u16 {
        self.status().groups.iter().find(|known| known.name == group).unwrap().master.address.port
    }

    /// Kills the servers or sentinels on these ports with SIGKILL. `vedette up` restarts them a second later.
    pub(crate) fn kill(&self, ports: &[u16]) {
        assert!(ports.iter().all(|port| self.servers.contains(port) || self.sentinels.contains(port)));
        let pid = |port: &u16| info_field(*port, "process_id").unwrap().parse().unwrap();
        let pids: Vec<i32> = ports.iter().map(pid).collect();
        for pid in pids {
            kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
        }
    }

    /// Kills the masters of these groups together and waits until each group has a master of a later epoch. On a
    /// slow machine, that may be the restarted old master.
    pub(crate) fn fail_over(&self, groups: &[&str]) {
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
    pub(crate) fn wait_until_healthy(&self) {
        self.eventually("the cluster is healthy", || {
            let status = self.status();
            let groups_are_ok = status.groups.iter().all(|group| {
                let follows = |port| info_field(port, "master_link_status").as_deref() == Some("up");
                group.situation.name() == "ok"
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
    pub(crate) fn eventually(&self, what: &str, mut condition: impl FnMut() -> bool) {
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
    pub(crate) fn logs(&self) -> String {
        let logs = std::fs::read_dir(self.dir.path().join("log")).unwrap().map(|entry| entry.unwrap().path());
        let tail = |path: PathBuf| format!("--- {}\n{}", path.display(), log_tail(&path));
        logs.map(tail).chain([self.up.log()]).collect()
    }
}
