//! A mock data server with roles, replication IDs, offsets and epochs. Replication is one copy per step,
//! because only the sentinel is under test.

use super::server_faults::ServerFault;
use vedette::base::model::Address;
use vedette::base::model::info::InfoWriter;
use vedette::base::resp::Reply;

/// The reply to `INFO commandstats`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandStats {
    WithWait,
    WithoutWait,
    Missing,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub address: Address,
    pub bundled: bool,
    pub alive: bool,
    pub paused: bool,
    /// Cut off from the sentinels, not from the other servers.
    pub hidden: bool,
    pub incarnation: u64,
    pub master: bool,
    pub awaiting: bool,
    /// Set until it is assigned a role after a restart: whether it was master before.
    pub was_master: Option<bool>,
    /// Its former master, or the replicas that counted for its WAIT.
    pub peers: Vec<String>,
    /// Fenced since its start. It can still serve missing data to a server of the same epoch.
    pub fenced: bool,
    pub follows: Option<Address>,
    pub link_up: bool,
    pub replid: u64,
    pub offset: u64,
    pub replid2: u64,
    pub offset2: u64,
    pub keys: u64,
    /// Reported as `rdb_changes_since_last_save`, if set.
    pub changes: Option<u64>,
    /// Loads from an AOF, so a restart loses the replication ID.
    pub append_only: bool,
    /// Time in ms at which it started empty, if all its data was written since. May precede the simulation.
    pub began_empty: Option<i64>,
    pub synced: bool,
    pub apply_fails: bool,
    pub priority: i64,
    pub epoch: u64,
    /// The group whose commands it accepts.
    pub group: String,
    pub set_version: u64,
    pub lease_until: u64,
    pub heard_at: u64,
    /// The epoch of each promotion.
    pub promoted: Vec<u64>,
    pub wiped: u64,
    /// Its replicas, each with the time and offset of its last acknowledgement.
    pub attached: Vec<(Address, u64, u64)>,
    /// Reported as `repl_backlog_first_byte_offset`, if set.
    pub backlog_start: Option<u64>,
    /// Fenced as master, but still streaming to its replicas.
    pub draining: bool,
    /// The divergent data it reported saving when it was last made a replica.
    pub diverged: Option<String>,
    /// Writes block until this time, as do PUBLISH and the commands queued behind it.
    pub writes_wait_until: u64,
    /// The command of each blocked client.
    pub blocked: Vec<&'static str>,
    /// Reported in INFO, if set.
    pub paused_actions: Option<&'static str>,
    pub config_file: Option<&'static str>,
    pub fault: ServerFault,
    pub min_replicas: (String, String),
    /// Lists its replicas but has not counted them since their sync. Redis counts every 100 ms.
    pub slow_to_count: bool,
    /// Renamed commands, as pairs of original and new name.
    pub renamed: Vec<(String, String)>,
    /// Commands that its ACL refuses.
    pub forbidden: Vec<String>,
    /// Number of subscribed sentinels from another fleet.
    pub listeners: i64,
    /// A stock server's configured master and `min-replicas-to-write`.
    pub file: (Option<Address>, String),
    /// Its `VEDETTE_MACHINE`.
    pub machine: Option<&'static str>,
    /// Lacks the capability `check`, and so is too old.
    pub older_release: bool,
    pub group_id: Option<String>,
    /// Reported as `vedette_node`, if set.
    pub node_id: Option<String>,
    /// The `DURABILITY` option of the last LEASE, if it had one.
    pub durability: Option<String>,
    pub is_log_repaired: bool,
    /// The previous process saved all its data at a clean shutdown.
    pub was_saved: bool,
    /// Enough members of a synchronous sync set were attached at the last LEASE.
    pub renewed_by_replicas: bool,
    pub command_stats: CommandStats,
    /// The most that it receives in one step of replication.
    pub bytes_per_step: u64,
    /// As master, it gets no writes.
    pub is_idle: bool,
    /// Reported as `aof_current_size`, if set.
    pub aof_bytes: Option<u64>,
}

impl Node {
    pub fn new(port: u16, bundled: bool) -> Self {
        Node {
            address: Address::new("127.0.0.1", port),
            bundled,
            alive: true,
            paused: false,
            hidden: false,
            incarnation: 1,
            master: true,
            awaiting: false,
            was_master: None,
            peers: Vec::new(),
            fenced: false,
            follows: None,
            link_up: false,
            replid: u64::from(port),
            offset: 100,
            replid2: 0,
            offset2: 0,
            keys: 100,
            changes: None,
            append_only: false,
            began_empty: None,
            synced: true,
            apply_fails: false,
            priority: 100,
            epoch: 0,
            group: String::new(),
            set_version: 0,
            lease_until: 0,
            heard_at: 0,
            promoted: Vec::new(),
            wiped: 0,
            attached: Vec::new(),
            backlog_start: None,
            draining: false,
            diverged: None,
            writes_wait_until: 0,
            blocked: Vec::new(),
            paused_actions: None,
            config_file: None,
            fault: ServerFault::None,
            min_replicas: ("0".into(), "10".into()),
            slow_to_count: false,
            renamed: Vec::new(),
            forbidden: Vec::new(),
            listeners: 0,
            file: (None, "0".into()),
            machine: None,
            older_release: false,
            group_id: None,
            node_id: None,
            durability: None,
            is_log_repaired: false,
            was_saved: false,
            renewed_by_replicas: false,
            command_stats: CommandStats::WithWait,
            bytes_per_step: u64::MAX,
            is_idle: false,
            aof_bytes: None,
        }
    }

    pub fn serves(&self) -> bool {
        self.alive && !self.paused
    }

    pub fn restart(&mut self, empty: bool) {
        self.alive = true;
        self.draining = false;
        self.fenced = false;
        self.incarnation += 1;
        self.began_empty = None;
        self.awaiting = self.bundled && self.epoch > 0;
        self.was_master = self.awaiting.then_some(self.was_master.unwrap_or(self.master));
        self.master = self.master && !self.awaiting;
        self.link_up = false;
        self.follows = None;
        self.lease_until = 0;
        self.min_replicas = ("0".into(), "10".into());
        if empty {
            self.replid = self.incarnation * 1_000_000 + u64::from(self.address.port);
            self.offset = 0;
            self.keys = 0;
            self.replid2 = 0;
            self.synced = false;
        }
    }

    /// Restarts a stock server without `replicaof`. An RDB file keeps the old replication ID as the secondary
    /// one; an AOF does not.
    pub fn restart_alone(&mut self, append_only: bool) {
        let before = (self.replid, self.offset);
        self.restart(false);
        self.append_only = append_only;
        self.master = true;
        self.replid = self.incarnation * 1_000_000 + u64::from(self.address.port);
        (self.replid2, self.offset2) = if append_only { (0, 0) } else { before };
        if append_only {
            self.offset = 0;
        }
    }

    /// Restarts a stock server from its AOF, in the role that its configuration file gives.
    pub fn restart_as_written(&mut self) {
        self.restart_alone(true);
        self.min_replicas.0.clone_from(&self.file.1);
        if let Some(master) = self.file.0.clone() {
            self.follow(master);
            // It has no offset to resume from until it has synced.
            (self.offset, self.synced) = (1, false);
        }
    }

    /// Restarts empty and takes client writes before any sentinel observes it.
    pub fn restart_written(&mut self, began: i64, keys: u64) {
        self.restart(true);
        self.master = !self.bundled;
        (self.keys, self.offset) = (keys, keys);
        self.began_empty = Some(began);
    }

    /// One step of replication from its master, if it has one that serves.
    pub fn stream(&mut self, now: u64, master: Option<&Node>) {
        let gives = |m: &Node| {
            m.fenced && m.epoch == self.epoch && m.replid == self.replid && m.offset >= self.offset
        };
        let from = master.filter(|m| {
            m.serves() && (m.master || m.draining || gives(m)) && (m.epoch >= self.epoch || !self.bundled)
        });
        let Some(master) = from else {
            self.link_up &= master.is_some_and(|m| m.alive && m.master);
            return;
        };
        let continues =
            self.replid == master.replid || (self.replid == master.replid2 && self.offset <= master.offset2);
        if !continues && self.synced && self.offset > master.offset {
            self.wiped += 1;
        }
        self.replid = master.replid;
        self.replid2 = master.replid2;
        self.offset2 = master.offset2;
        self.offset = master.offset.min(self.offset.saturating_add(self.bytes_per_step));
        self.keys = master.keys;
        self.synced = true;
        self.link_up = true;
        self.heard_at = now;
    }

    pub fn command(&mut self, now: u64, args: &[String]) -> Reply {
        if self.renamed.iter().any(|(old, _)| *old == args[0]) {
            return Reply::Error(format!("ERR unknown command '{}'", args[0]));
        }
        let mut args = args.to_vec();
        if let Some((old, _)) = self.renamed.iter().find(|(_, new)| *new == args[0]) {
            args[0].clone_from(old);
        }
        let args = &args;
        let word = |at: usize| args.get(at).map_or("", String::as_str);
        if self.forbidden.iter().any(|name| name == word(0)) {
            return Reply::Error(format!(
                "NOPERM this user has no permissions to run the '{}' command",
                word(0)
            ));
        }
        match word(0) {
            "PING" => Reply::Simple("PONG".into()),
            "PUBLISH" => Reply::Integer(self.listeners),
            "PUBSUB" => Reply::Array(vec![Reply::Bulk(word(2).into()), Reply::Integer(self.listeners)]),
            "INFO" if word(1) == "commandstats" => Reply::Bulk(Vec::from(match self.command_stats {
                CommandStats::WithWait => "# Commandstats\r\ncmdstat_wait:calls=1,usec=1\r\n",
                CommandStats::WithoutWait => "# Commandstats\r\ncmdstat_set:calls=1,usec=1\r\n",
                CommandStats::Missing => "",
            })),
            "INFO" => Reply::Bulk(self.info(now).into_bytes()),
            "REPLICAOF" | "SLAVEOF" if word(1) == "NO" => {
                self.become_master();
                Reply::Simple("OK".into())
            }
            "REPLICAOF" | "SLAVEOF" => {
                let Ok(port) = word(2).parse() else { return Reply::Error("ERR Invalid master port".into()) };
                self.follow(Address::new(word(1), port));
                Reply::Simple("OK".into())
            }
            "CONFIG" if word(1) == "GET" => {
                let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
                let (count, lag) = &self.min_replicas;
                Reply::Array(vec![
                    text("min-replicas-to-write"),
                    text(count),
                    text("min-replicas-max-lag"),
                    text(lag),
                ])
            }
            "CONFIG" if word(1) == "REWRITE" => {
                self.file = (self.follows.clone(), self.min_replicas.0.clone());
                Reply::Simple("OK".into())
            }
            "CONFIG" => {
                match word(2) {
                    "min-replicas-to-write" => self.min_replicas.0 = word(3).to_owned(),
                    "repl-ping-replica-period" => {}
                    _ => self.min_replicas.1 = word(3).to_owned(),
                }
                Reply::Simple("OK".into())
            }
            "CLIENT" if word(1) == "LIST" && !self.blocked.is_empty() => {
                let blocked =
                    self.blocked.iter().map(|command| format!("id=1 age=9 flags=b cmd={command}\n"));
                Reply::Bulk((String::from_iter(blocked) + "id=2 flags=N cmd=set\n").into_bytes())
            }
            "CLIENT" if word(1) == "PAUSE" => {
                self.writes_wait_until = self.writes_wait_until.max(now + word(2).parse::<u64>().unwrap());
                Reply::Simple("OK".into())
            }
            "CLIENT" if word(1) == "UNPAUSE" => {
                self.writes_wait_until = 0;
                Reply::Simple("OK".into())
            }
            "VEDETTE" if word(1) == "CHECK" => Reply::Bulk(b"{}".to_vec()),
            "VEDETTE" if word(1) == "FLEET" => Reply::Simple("OK".into()),
            "VEDETTE" => self.supervised(now, args),
            _ => Reply::Simple("OK".into()),
        }
    }

    fn supervised(&mut self, now: u64, args: &[String]) -> Reply {
        let number = |at: usize| args.get(at).and_then(|w| w.parse::<u64>().ok()).unwrap_or(0);
        let epoch = number(3);
        if epoch < self.epoch {
            return Reply::Error(format!("STALEEPOCH {}", self.epoch));
        }
        if !self.group.is_empty() && self.group != args[2] {
            return Reply::Error(format!("WRONGGROUP this server belongs to group '{}'", self.group));
        }
        self.group.clone_from(&args[2]);
        if let [.., option, id] = args
            && option == "GROUPID"
        {
            self.group_id = Some(id.clone());
        }
        let args = without_group_options(args);
        let int = |n: u64| Reply::Integer(n as i64);
        let durability = args.iter().position(|word| word == "DURABILITY").map(|at| args[at + 1..].join(" "));
        // Sync set versions are compared only within an epoch.
        if epoch > self.epoch {
            self.set_version = 0;
        }
        match args[1].as_str() {
            "LEASE" if !self.master => Reply::Error("NOTMASTER".into()),
            "LEASE" => {
                self.epoch = epoch;
                if number(5) > 0 {
                    self.lease_until = number(5) + number(4);
                }
                if number(7) >= self.set_version {
                    self.set_version = number(7);
                    self.peers = split_list(args.get(8));
                }
                let attached =
                    self.attached.iter().filter(|(at, ..)| self.peers.contains(&at.to_string())).count();
                self.renewed_by_replicas = durability.is_some() && (1..=attached as u64).contains(&number(6));
                self.durability = durability;
                Reply::Array(vec![
                    int(now),
                    int(epoch),
                    int(if self.renewed_by_replicas { 2 } else { u64::from(self.lease_until > now) }),
                    int(self.set_version),
                ])
            }
            "FENCE" => {
                self.epoch = epoch;
                self.draining |= self.master;
                self.master = false;
                self.awaiting = true;
                self.fenced = true;
                self.follows = None;
                self.link_up = false;
                self.lease_until = 0;
                Reply::Array(vec![
                    Reply::Bulk(b"node".to_vec()),
                    Reply::Bulk(format!("{:040x}", self.replid).into_bytes()),
                    int(self.offset),
                    Reply::Bulk(format!("{:040x}", self.replid2).into_bytes()),
                    int(self.offset2 + 1),
                    int(now - self.heard_at),
                    int(u64::from(self.synced)),
                ])
            }
            "PROMOTE" => {
                self.epoch = epoch;
                self.become_master();
                Reply::Simple("OK".into())
            }
            "FOLLOW" => {
                self.epoch = epoch;
                if let Some(at) = args.iter().position(|word| word == "FORK") {
                    let (history, from, to) = (&args[at + 1], number(at + 2), self.offset);
                    let bytes = to - from;
                    let file = format!("divergent-{}-{from}-{to}.resp", &history[34..]);
                    self.diverged = Some(format!(
                        "replid={history},from={from},to={to},commands=1,bytes={bytes},file={file}"
                    ));
                }
                let master = Address::new(args[4].clone(), args[5].parse().unwrap());
                self.peers = vec![master.to_string()];
                if self.master || self.follows.as_ref() != Some(&master) {
                    self.follow(master);
                }
                Reply::Simple("OK".into())
            }
            _ => Reply::Error("ERR syntax error".into()),
        }
    }

    pub fn become_master(&mut self) {
        if self.master {
            return;
        }
        self.promoted.push(self.epoch);
        self.master = true;
        self.awaiting = false;
        self.was_master = None;
        self.fenced = false;
        self.follows = None;
        self.link_up = false;
        self.synced = true;
        (self.replid2, self.offset2) = (self.replid, self.offset);
        self.replid = self.replid * 10 + self.incarnation;
    }

    /// Simulates another server taking over this address, with data that does not belong to this group.
    pub fn take_foreign_data(&mut self) {
        self.restart(false);
        self.master = !self.bundled;
        self.group_id = None;
        self.keys = 5000;
        self.awaiting = self.bundled;
        (self.replid, self.replid2) = (999, 0);
        self.offset = 5000;
        self.synced = true;
    }

    pub fn follow(&mut self, master: Address) {
        self.master = false;
        self.draining = false;
        self.awaiting = false;
        self.was_master = None;
        self.fenced = false;
        self.link_up = false;
        self.follows = Some(master);
    }

    fn info(&self, now: u64) -> String {
        let mut info = InfoWriter::default();
        info.section("Server")
            .field("redis_version", "7.0.15")
            .field(
                "aof_enabled",
                u8::from(self.append_only && !(self.bundled && self.fault == ServerFault::Loading)),
            )
            .field("run_id", format!("{:040x}", self.incarnation * 100_000 + u64::from(self.address.port)));
        info.field("loading", u8::from(self.fault == ServerFault::Loading));
        if self.append_only && self.fault == ServerFault::CannotPersist {
            info.field("aof_last_write_status", "err");
        }
        if let Some(bytes) = self.aof_bytes {
            info.field("aof_current_size", bytes);
        }
        if let Some(changes) = self.changes {
            info.field("rdb_changes_since_last_save", changes);
        }
        if !self.blocked.is_empty() {
            info.field("blocked_clients", self.blocked.len());
        }
        if let Some(path) = self.config_file {
            info.field("config_file", path);
        }
        if let Some(actions) = self.paused_actions {
            info.field("paused_actions", actions);
        }
        info.section("Replication").field("role", if self.master { "master" } else { "slave" });
        if let Some(master) = &self.follows {
            info.field("master_host", &master.host).field("master_port", master.port);
        }
        info.field("master_link_status", if self.link_up { "up" } else { "down" });
        info.field("slave_repl_offset", self.offset).field("slave_priority", self.priority);
        let state = if self.slow_to_count { "wait_bgsave" } else { "online" };
        for (at, (replica, acknowledged_at, offset)) in self.attached.iter().enumerate() {
            let lag = now.saturating_sub(*acknowledged_at) / 1000;
            info.field(
                &format!("slave{at}"),
                format!("ip={},port={},state={state},offset={offset},lag={lag}", replica.host, replica.port),
            );
        }
        info.field("master_replid", format!("{:040x}", self.replid));
        info.field("master_replid2", format!("{:040x}", self.replid2));
        info.field("master_repl_offset", self.offset).field("second_repl_offset", self.offset2 + 1);
        if let Some(start) = self.backlog_start {
            info.field("repl_backlog_first_byte_offset", start);
        }
        if let Some(began) = self.began_empty {
            info.field("uptime_in_seconds", (now as i64 - began) / 1000)
                .field("rdb_last_load_keys_loaded", 0)
                .field("total_commands_processed", self.keys);
        }
        if self.keys > 0 {
            info.field("db0", format!("keys={},expires=0,avg_ttl=0", self.keys));
        }
        if self.bundled {
            let role = match (self.master, self.awaiting) {
                (true, _) if self.epoch == 0 => "unsupervised",
                (true, _) => "master",
                (_, true) => "awaiting",
                _ => "replica",
            };
            info.section("Vedette").field("vedette_role", role).field("vedette_epoch", self.epoch);
            if self.master {
                info.field("vedette_wrote", self.offset);
            }
            if let Some(machine) = self.machine {
                info.field("vedette_machine", machine);
            }
            if !self.older_release {
                info.field("vedette_capabilities", "check");
            }
            if let Some((mode, _acks)) = self.durability.as_ref().and_then(|option| option.split_once(' ')) {
                info.field("vedette_durability", mode);
            }
            if self.append_only {
                info.field("vedette_fsynced_offset", self.offset);
                if self.incarnation > 1 && !self.is_log_repaired {
                    let previous = (self.incarnation - 1) * 100_000 + u64::from(self.address.port);
                    info.field("vedette_log_written_by", format!("{previous:040x}"));
                    if self.was_saved {
                        info.field("vedette_saved_by", format!("{previous:040x}"));
                    }
                }
            }
            if let Some(id) = &self.group_id {
                info.field("vedette_group_id", id);
            }
            if let Some(id) = &self.node_id {
                info.field("vedette_node", id);
            }
            info.field("vedette_set_version", self.set_version);
            info.field("vedette_group", if self.epoch > 0 { &self.group } else { "" });
            info.field("vedette_link_silence_ms", now - self.heard_at);
            info.field("vedette_synced", u64::from(self.synced));
            if let Some(was_master) = self.was_master.filter(|_| self.awaiting && !self.fenced) {
                info.field("vedette_was", if was_master { "master" } else { "replica" });
            }
            if self.apply_fails {
                info.field("vedette_apply_error", "unknown command");
            }
            if self.awaiting {
                info.field("vedette_last_peers", self.peers.join(","));
            }
            if let Some(diverged) = &self.diverged {
                info.field("vedette_diverged", diverged);
            }
        }
        info.finish()
    }
}

fn split_list(args: Option<&String>) -> Vec<String> {
    args.map_or(Vec::new(), |args| {
        args.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
    })
}

/// A command without the options that end every `VEDETTE` command of its kind.
pub fn without_group_options(words: &[String]) -> &[String] {
    let end = words.iter().position(|word| word == "DOWNAFTER" || word == "GROUPID");
    &words[..end.unwrap_or(words.len())]
}
