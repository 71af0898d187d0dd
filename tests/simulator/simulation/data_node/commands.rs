//! The modelled data node's replies to sentinels: PING, INFO, REPLICAOF and, for bundled nodes, the VEDETTE
//! commands. These commands change the node's role; replication is modelled separately.

use super::{DataNode, Following, GroupName, Output, Role};
use vedette::base::model::Address;
use vedette::base::model::info::InfoWriter;
use vedette::base::resp::Reply;

impl DataNode {
    pub fn command(&mut self, now_us: u64, argv: &[Vec<u8>], out: &mut Vec<Output>) -> Reply {
        if let Some(reply) = self.map_command(now_us, argv, out) {
            return reply;
        }
        let args: Vec<&str> = argv.iter().map(|word| std::str::from_utf8(word).unwrap_or("")).collect();
        match args.iter().map(|word| word.to_ascii_uppercase()).collect::<Vec<_>>().as_slice() {
            [name, ..] if name == "PING" && self.disk_full => {
                Reply::Error("MISCONF Errors writing to the AOF file: No space left on device".into())
            }
            [name, ..] if name == "PING" => Reply::Simple("PONG".into()),
            [name, section] if name == "INFO" && section == "COMMANDSTATS" => {
                let called = if self.is_wait_unused { "set" } else { "wait" };
                Reply::Bulk(format!("# Commandstats\r\ncmdstat_{called}:calls=1,usec=1\r\n").into_bytes())
            }
            [name, ..] if name == "INFO" => Reply::Bulk(self.info(now_us).into_bytes()),
            [name, ..] if name == "PUBLISH" => Reply::Integer(0),
            [name, pause, ms, ..] if name == "CLIENT" && pause == "PAUSE" => {
                // Redis keeps the later of two deadlines.
                let until_us = now_us + ms.parse::<u64>().unwrap_or(0) * 1000;
                self.paused_until_us = self.paused_until_us.max(until_us);
                Reply::Simple("OK".into())
            }
            [name, unpause] if name == "CLIENT" && unpause == "UNPAUSE" => {
                self.unpause(now_us, out);
                Reply::Simple("OK".into())
            }
            [name, rewrite] if name == "CONFIG" && rewrite == "REWRITE" && self.has_fixed_config => {
                Reply::Error("ERR The server is running without a config file".into())
            }
            [name, rewrite] if name == "CONFIG" && rewrite == "REWRITE" && !self.bundled => {
                self.file = match &self.role {
                    Role::Replica { master } => Some(master.clone()),
                    Role::Master | Role::Awaiting => None,
                };
                Reply::Simple("OK".into())
            }
            [name, ..] if name == "CONFIG" => self.config(&args[1..]),
            [name, ..] if name == "CLIENT" => Reply::Simple("OK".into()),
            [name, ..] if name == "ROLE" => Reply::Array(vec![Reply::Bulk(self.role_name().into())]),
            [name, ..] if (name == "REPLICAOF" || name == "SLAVEOF") && self.failover.is_some() => {
                Reply::Error("ERR REPLICAOF not allowed while failing over.".into())
            }
            [name, to, _, port] if name == "FAILOVER" && to == "TO" && !self.bundled => match port.parse() {
                Ok(port) => self.begin_failover(now_us, Address::new(args[2], port)),
                Err(_) => Reply::Error("ERR value is not an integer or out of range".into()),
            },
            [name, no, one] if (name == "REPLICAOF" || name == "SLAVEOF") && no == "NO" && one == "ONE" => {
                self.become_master(out);
                Reply::Simple("OK".into())
            }
            [name, _, _] if name == "REPLICAOF" || name == "SLAVEOF" => {
                let Ok(port) = args[2].parse() else {
                    return Reply::Error("ERR Invalid master port".into());
                };
                self.follow(now_us, Address::new(args[1], port), out);
                Reply::Simple("OK".into())
            }
            [name, ..] if name == "VEDETTE" && self.bundled => self.supervised(now_us, &args[1..], out),
            _ => Reply::Error("ERR unknown command".into()),
        }
    }

    fn config(&mut self, args: &[&str]) -> Reply {
        match (&mut self.min_replicas, args) {
            (Some(min), ["GET", "*-replica*"]) => {
                let (count, lag) = (min.count.to_string(), min.lag_s.to_string());
                let fields = ["min-replicas-to-write", &count, "min-replicas-max-lag", &lag];
                return Reply::Array(fields.map(|field| Reply::Bulk(field.into())).to_vec());
            }
            (Some(min), ["SET", "min-replicas-to-write", count]) => min.count = count.parse().unwrap(),
            (Some(min), ["SET", "min-replicas-max-lag", lag]) => min.lag_s = lag.parse().unwrap(),
            _ => {}
        }
        Reply::Simple("OK".into())
    }

    fn role_name(&self) -> &'static str {
        if self.role == Role::Master { "master" } else { "slave" }
    }

    fn supervised(&mut self, now_us: u64, args: &[&str], out: &mut Vec<Output>) -> Reply {
        // The model has no logins and no ACL, so a readiness check finds nothing.
        if args.first() == Some(&"CHECK") {
            return Reply::Bulk(b"{}".to_vec());
        }
        // Its worlds have one fleet, so the model records no claim.
        if args.first() == Some(&"FLEET") {
            return Reply::Simple("OK".into());
        }
        let (args, id) = match args {
            [command @ .., "GROUPID", id] => (command, *id),
            command => (command, ""),
        };
        let (args, down_after_ms) = match args {
            [command @ .., "DOWNAFTER", ms] => (command, ms.parse::<u64>().ok()),
            command => (command, None),
        };
        let (Some(verb), Some(name), Some(Ok(epoch))) =
            (args.first(), args.get(1), args.get(2).map(|w| w.parse::<u64>()))
        else {
            return Reply::Error("ERR syntax error".into());
        };
        let stale_without_id = id.is_empty() && self.group.name == *name && epoch < self.epoch;
        if !self.group.id.is_empty() && self.group.id != id && !stale_without_id {
            return Reply::Error(format!("WRONGGROUP {}", self.group.name));
        }
        if epoch < self.epoch && !self.bugs.obeys_the_past {
            return Reply::Error(format!("STALEEPOCH {}", self.epoch));
        }
        let group = GroupName { name: (*name).to_owned(), id: id.to_owned() };
        if self.group.conflicts_with(&group) {
            return Reply::Error(format!("WRONGGROUP {}", self.group.name));
        }
        let verb = verb.to_ascii_uppercase();
        self.hold.down_after_us = down_after_ms.map_or(self.hold.down_after_us, |ms| ms * 1000);
        // A never-supervised server would lose its supervision at restart. Others apply the command in memory
        // until they restart.
        if self.disk_full && self.epoch == 0 {
            return Reply::Error("ERR cannot write the state file: No space left on device".into());
        }
        match self.disk_full {
            true if self.stale_state_file.is_none() => {
                self.stale_state_file = Some((self.group.clone(), self.epoch, self.assigned_role))
            }
            true => {}
            false => self.stale_state_file = None,
        }
        // Sync set versions are compared only within an epoch.
        if epoch > self.epoch {
            self.set_version = 0;
        }
        match verb.as_str() {
            "LEASE" => {
                if self.role != Role::Master {
                    return Reply::Error("NOTMASTER".into());
                }
                self.group = group;
                self.epoch = epoch;
                let number = |index: usize| args.get(index).and_then(|w| w.parse::<u64>().ok()).unwrap_or(0);
                let (ttl_ms, echo_ms) = (number(3), number(4));
                self.ttl_us = ttl_ms * 1000;
                if echo_ms > 0 {
                    let from_us = if self.bugs.lease_from_receipt { now_us } else { echo_ms * 1000 };
                    self.lease_end_us = self.lease_end_us.max(from_us + ttl_ms * 1000);
                }
                self.quorum = number(5) as usize;
                if number(6) >= self.set_version {
                    self.set_version = number(6);
                    let acks_at = args.iter().position(|word| *word == "ACKS");
                    self.required_acks = acks_at.map_or(0, |at| number(at + 1) as usize);
                    self.set = args
                        .get(7)
                        .map(|list| list.split(',').filter_map(|text| text.parse().ok()).collect())
                        .unwrap_or_default();
                }
                self.may_request_lease = args.get(8) == Some(&"CALL");
                (self.assigned_role, self.assigned_since_start) = ("master", true);
                self.replace_peers(self.set.clone());
                self.settle_writes(now_us, out);
                Reply::Array(self.lease_reply_fields(now_us).into())
            }
            // Stale command: a role has since been assigned in the same epoch.
            "FENCE" if epoch == self.epoch && self.assigned_since_start && self.assigned_role != "still" => {
                Reply::Error(format!("STALEEPOCH {}", self.epoch))
            }
            "FENCE" => {
                self.group = group;
                if self.bugs.fence_is_talk {
                    self.epoch = epoch;
                } else if epoch > self.epoch || self.role != Role::Awaiting {
                    if self.role == Role::Master {
                        // Attached replicas may still receive data already sent.
                        self.synced = true;
                        self.fenced_at = Some(epoch);
                    } else {
                        self.close_links(out);
                        self.fenced_at = None;
                    }
                    self.following = None;
                    self.fail_pending(out);
                    self.clear_sync_set();
                    self.role = Role::Awaiting;
                    self.supplies = false;
                    self.epoch = epoch;
                }
                (self.assigned_role, self.assigned_since_start) = ("still", true);
                let (id2, second) = self.replid2.map_or((0, 0), |(id, offset)| (id, offset + 1));
                let silence = self.stream_heard_us.map_or(-1, |heard| ((now_us - heard) / 1000) as i64);
                Reply::Array(vec![
                    Reply::Bulk(self.uuid().into()),
                    Reply::Bulk(replid_text(self.replid).into()),
                    Reply::Integer(self.offset() as i64),
                    Reply::Bulk(replid_text(id2).into()),
                    Reply::Integer(second as i64),
                    Reply::Integer(silence),
                    Reply::Integer(i64::from(self.synced)),
                ])
            }
            "SUPPLY"
                if epoch != self.epoch || !self.assigned_since_start || self.assigned_role != "still" =>
            {
                Reply::Error(format!("NOTFENCED this server is not fenced at epoch {epoch}"))
            }
            "SUPPLY" if !self.synced => Reply::Error("NOTSYNCED this server holds no complete copy".into()),
            "SUPPLY" => {
                self.group = group;
                self.supplies = true;
                Reply::Simple("OK".into())
            }
            "PROMOTE" => {
                if self.role == Role::Master && self.epoch == epoch {
                    return Reply::Simple("OK".into());
                }
                self.group = group;
                self.epoch = epoch;
                self.become_master(out);
                (self.assigned_role, self.assigned_since_start) = ("master", true);
                Reply::Simple("OK".into())
            }
            "FOLLOW" => {
                let Some(Ok(port)) = args.get(4).map(|word| word.parse()) else {
                    return Reply::Error("ERR syntax error".into());
                };
                let master = Address::new(args[3], port);
                self.group = group;
                self.epoch = epoch;
                (self.assigned_role, self.assigned_since_start) = ("replica", true);
                self.replace_peers(vec![master.clone()]);
                self.supplies = false;
                self.stock_master = args.get(5).is_some_and(|word| *word == "STOCK");
                if self.role != (Role::Replica { master: master.clone() }) {
                    self.follow(now_us, master, out);
                }
                Reply::Simple("OK".into())
            }
            _ => Reply::Error("ERR unknown subcommand".into()),
        }
    }

    pub(super) fn become_master(&mut self, out: &mut Vec<Output>) {
        if self.role == Role::Master {
            return;
        }
        self.close_links(out);
        self.following = None;
        // A server without data has no replication ID to continue.
        let continues = !self.bundled || self.synced;
        self.replid2 = continues.then_some((self.replid, self.offset()));
        if !self.bugs.history_kept {
            self.replid = self.fresh_replid();
        }
        self.role = Role::Master;
        (self.supplies, self.apply_error) = (false, false);
        // A promoted stock replica keeps its backlog, and with it both replication ids.
        self.backlog |= self.detailed && self.offset() > 0;
        self.fenced_at = None;
        self.paused_until_us = 0;
        self.synced = true;
        self.lease_end_us = 0;
        self.set.clear();
        self.set_version = 0;
        self.produced.clear();
        self.disconnected_acks.clear();
        self.may_request_lease = false;
        out.push(Output::BecameMaster { epoch: self.epoch });
    }

    /// Clears the sync set, which only a master has.
    fn clear_sync_set(&mut self) {
        self.may_request_lease = false;
        self.lease_end_us = 0;
        self.set.clear();
        self.set_version = 0;
    }

    pub(super) fn follow(&mut self, now_us: u64, master: Address, out: &mut Vec<Output>) {
        self.close_links(out);
        self.fail_pending(out);
        self.clear_sync_set();
        self.fenced_at = None;
        self.start_following(now_us, master);
    }

    pub(super) fn start_following(&mut self, now_us: u64, master: Address) {
        self.role = Role::Replica { master };
        self.following =
            Some(Following { link: 0, connected: false, since_us: 0, heard_us: 0, retry_us: now_us });
    }

    pub fn run_id(&self) -> String {
        format!("{:0>40x}", self.run * 100_000 + 7000 + self.seed)
    }

    pub fn info(&self, now_us: u64) -> String {
        let mut info = InfoWriter::default();
        info.section("Server").field("redis_version", "7.0.15").field("redis_mode", "standalone");
        info.field("run_id", self.run_id());
        info.field("tcp_port", self.address.port);
        if self.reports_file {
            info.field("config_file", if self.has_fixed_config { "" } else { "redis.conf" });
        }
        if let Some(zone) = self.zone {
            info.field("availability_zone", zone);
        }
        if self.detailed {
            let uptime_us = now_us - self.started_us.unwrap_or(now_us);
            info.field("uptime_in_seconds", uptime_us / 1_000_000);
        }
        info.section("Persistence").field("loading", 0);
        if self.detailed {
            self.write_data_set_info(&mut info);
        }
        info.section("Replication").field("role", self.role_name());
        if self.role != Role::Master {
            let (host, port) = match &self.role {
                Role::Replica { master } => (master.host.clone(), master.port),
                _ => (String::new(), 0),
            };
            let up = self.following.as_ref().is_some_and(|following| following.connected);
            let silent_s = self.following.as_ref().map_or(-1, |following| {
                if following.connected { ((now_us - following.heard_us) / 1_000_000) as i64 } else { -1 }
            });
            info.field("master_host", host).field("master_port", port);
            info.field("master_link_status", if up { "up" } else { "down" });
            info.field("master_last_io_seconds_ago", silent_s).field("master_sync_in_progress", 0);
            let offset = if self.is_append_only && !self.synced { 1 } else { self.offset() };
            info.field("slave_read_repl_offset", offset).field("slave_repl_offset", offset);
            if !up {
                info.field("master_link_down_since_seconds", if self.synced { 1 } else { -1 });
            }
            info.field("slave_priority", self.priority)
                .field("slave_read_only", 1)
                .field("replica_announced", 1);
        }
        info.field("connected_slaves", self.attached.len());
        if self.min_replicas.is_some_and(|min| min.count > 0) {
            info.field("min_slaves_good_slaves", self.attached.len());
        }
        for (index, replica) in self.attached.values().enumerate() {
            info.field(
                &format!("slave{index}"),
                format!(
                    "ip={},port={},state=online,offset={},lag={}",
                    replica.address.host,
                    replica.address.port,
                    replica.acked,
                    now_us.saturating_sub(replica.heard_us) / 1_000_000
                ),
            );
        }
        for (index, address) in (self.attached.len()..).zip(self.presence.listed(now_us)) {
            let line = format!("ip={},port={},state=awaiting,offset=0,lag=0", address.host, address.port);
            info.field(&format!("slave{index}"), line);
        }
        info.field("master_failover_state", self.failover_state())
            .field("master_replid", replid_text(self.replid));
        let (id2, second) = self.replid2.map_or((0, -1), |(id, offset)| (id, offset as i64 + 1));
        info.field("master_replid2", replid_text(id2)).field("master_repl_offset", self.offset());
        info.field("second_repl_offset", second);
        if self.bundled {
            let role = match self.role {
                _ if self.epoch == 0 => "unsupervised",
                Role::Master => "master",
                Role::Replica { .. } => "replica",
                Role::Awaiting => "awaiting",
            };
            let until = self.lease_valid_until();
            let vouched = match until {
                u64::MAX => "unsupervised",
                until if self.role == Role::Master && now_us < until => "yes",
                _ => "no",
            };
            info.section("Vedette")
                .field("vedette_version", env!("CARGO_PKG_VERSION"))
                .field("vedette_node", self.uuid());
            info.field("vedette_capabilities", "check").field("vedette_group_id", &self.group.id);
            info.field("vedette_group", &self.group.name)
                .field("vedette_epoch", self.epoch)
                .field("vedette_role", role);
            info.field("vedette_vouched", vouched);
            info.field("vedette_lease_ms_left", self.lease_end_us.saturating_sub(now_us) / 1000);
            info.field("vedette_set_version", self.set_version);
            let silence = self.stream_heard_us.map_or(-1, |heard| ((now_us - heard) / 1000) as i64);
            info.field("vedette_link_silence_ms", silence).field("vedette_synced", u8::from(self.synced));
            if let Some(cluster) = &self.cluster {
                info.field("vedette_cluster", cluster.report(self).encode());
                // Without it, no `+data-loss-risk` follows if a whole shard restarts empty, which I22 requires.
                if self.role == Role::Master {
                    info.field("vedette_wrote", self.offset());
                }
            }
            if self.apply_error {
                info.field("vedette_apply_error", "SET: syntax error");
            }
            if self.role == Role::Awaiting {
                if !self.assigned_since_start {
                    info.field("vedette_was", self.assigned_role);
                }
                let peers: Vec<String> = self.peers.iter().map(Address::to_string).collect();
                info.field("vedette_last_peers", peers.join(","));
            }
        }
        info.finish()
    }

    /// The fields from which a sentinel infers where a stock server's data came from.
    fn write_data_set_info(&self, info: &mut InfoWriter) {
        let keys =
            self.cluster.as_ref().map_or_else(|| self.writes().count(), |cluster| cluster.visible_keys());
        info.field("rdb_changes_since_last_save", u8::from(self.dirty)).field("rdb_saves", 0);
        info.field("rdb_last_load_keys_loaded", self.keys_loaded);
        info.field("aof_enabled", u8::from(self.is_append_only));
        if self.is_append_only {
            info.field("aof_base_size", self.keys_loaded)
                .field("aof_current_size", keys)
                .field("repl_backlog_active", u8::from(self.backlog));
        }
        info.section("Stats").field("total_commands_processed", keys.saturating_sub(self.keys_loaded));
        info.section("Keyspace");
        if keys > 0 {
            info.field("db0", format!("keys={keys},expires=0,avg_ttl=0"));
        }
    }
}

/// Formats a replication ID as 40 hex digits. All zeros means none.
fn replid_text(id: u64) -> String {
    format!("{id:0>40x}")
}
