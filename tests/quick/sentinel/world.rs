//! Three sentinel cores and a few data servers connected in memory, with scripted faults, 1 ms messages and
//! fixed seeds. Relevant output goes to the transcript.

mod probe_rate;
mod recovery;
mod webhooks;

use super::node::Node;
use super::server_faults::ServerFault;
use super::slowdown::Slowdowns;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::config::sentinel::{SentinelConfig, parse};
use vedette::base::model::Address;
use vedette::base::model::Durability;
use vedette::base::model::event::EventKind;
use vedette::base::model::status::GroupStatus;
use vedette::base::resp::Reply;
use vedette::base::resp::link::LinkError;
use vedette::base::stdx::time::{Instant, Now, Wall};
use vedette::sentinel::consensus::{Persist, Stored};
use vedette::sentinel::ledger::decision::LOG_VERSION;
use vedette::sentinel::{Action, Command, Identity, Input, Sentinel, Verdict};

pub struct World {
    now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), (u64, Message)>,
    pub sentinels: BTreeMap<u64, Sentinel>,
    pub nodes: BTreeMap<Address, Node>,
    /// Open command links, each with the incarnation of the remote process.
    links: BTreeMap<(u64, Address), u64>,
    /// When a request on each link last reached its host.
    acknowledged_at: BTreeMap<(u64, Address), u64>,
    last_event_id: u64,
    /// Time of the last script step other than `run`.
    step_began: u64,
    pub transcript: Vec<String>,
    isolated: BTreeSet<u64>,
    /// The pre-failover hook's delay and verdict. `None` means it never replies.
    pub hook: Option<(u64, Verdict)>,
    /// Sentinel and server pairs that cannot communicate.
    blind: BTreeSet<(u64, Address)>,
    /// Offset applied to every wall clock.
    wall_off_ms: i64,
    pub configs: BTreeMap<u64, SentinelConfig>,
    /// The log version that a sentinel reports, where it is not the current one.
    pub versions: BTreeMap<u64, u16>,
    disks: BTreeMap<u64, Stored>,
    /// A backup of the disks, and the last event ID that it contains.
    backup: (BTreeMap<u64, Stored>, u64),
    /// IDs of the sentinels that published on the hello channel, each with the server's port.
    pub hellos: BTreeSet<(u64, u16)>,
    pub webhooks: webhooks::Webhooks,
    pub slowdowns: Slowdowns,
}

enum Message {
    Input(Input),
    Request { node: Address, life: u64, request: u64, words: Vec<String> },
}

impl World {
    pub fn new(sentinels: u64, replicas: u16, bundled: bool, mode: &str, groups: u16, blast: u64) -> Self {
        let mut all = vec![("m".to_owned(), 6379, replicas)];
        // The other groups: m2 at port 7379, m3 at 8379, ..., each with one replica.
        all.extend((1..groups).map(|group| (format!("m{}", group + 1), 6379 + group * 1000, 1)));
        Self::with_groups(sentinels, &all, bundled, mode, blast)
    }

    /// Each group is a name, the master's port, and the number of replicas on the following ports.
    pub fn with_groups(
        sentinels: u64,
        groups: &[(String, u16, u16)],
        bundled: bool,
        mode: &str,
        blast: u64,
    ) -> Self {
        let mut world = World {
            now: 1000,
            sequence: 0,
            queue: BTreeMap::new(),
            sentinels: BTreeMap::new(),
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            acknowledged_at: BTreeMap::new(),
            last_event_id: 0,
            step_began: 1000,
            transcript: Vec::new(),
            isolated: BTreeSet::new(),
            hook: None,
            blind: BTreeSet::new(),
            wall_off_ms: 0,
            configs: BTreeMap::new(),
            versions: BTreeMap::new(),
            disks: BTreeMap::new(),
            backup: Default::default(),
            hellos: BTreeSet::new(),
            webhooks: Default::default(),
            slowdowns: Slowdowns::default(),
        };
        for &(_, first, replicas) in groups {
            for port in first..=first + replicas {
                let mut node = Node::new(port, bundled);
                if port != first {
                    node.master = false;
                    node.follows = Some(Address::new("127.0.0.1", first));
                }
                world.nodes.insert(node.address.clone(), node);
            }
        }
        let ids: Vec<u64> = (1..=sentinels).collect();
        for &id in &ids {
            let peers: String = ids
                .iter()
                .map(|id| format!("  - {{ id: {id}, address: \"127.0.0.1:{}\" }}\n", 26378 + id))
                .collect();
            let quorum = sentinels / 2 + 1;
            let masters: String = groups
                .iter()
                .map(|(name, port, _)| {
                    format!(
                        "  - name: {name}\n    address: 127.0.0.1:{port}\n    quorum: {quorum}\n    \
                         down-after-milliseconds: 1000\n    mode: {mode}\n"
                    )
                })
                .collect();
            let text = format!(
                "id: {id}\nport: {}\ndir: /tmp/none\npeers:\n{peers}masters:\n{masters}blast-radius-percent: {blast}\n",
                26378 + id
            );
            let config: SentinelConfig = parse(&text).unwrap();
            world.configs.insert(id, config);
            world.start_from_disk(id);
        }
        for &id in &ids {
            for &other in ids.iter().filter(|other| **other != id) {
                world.connect(id, other);
            }
        }
        world
    }

    /// Starts a sentinel from its disk.
    fn start_from_disk(&mut self, id: u64) {
        let identity = Identity { uuid: format!("uuid-{id}"), run_id: format!("{id:040x}") };
        let (now, stored) = (self.current_time(), self.disks.entry(id).or_default().clone());
        let (sentinel, actions) =
            Sentinel::new(&self.configs[&id], identity, stored, id, now, BTreeMap::new()).unwrap();
        self.sentinels.insert(id, sentinel);
        self.start_delivery(id);
        self.execute_all(id, actions);
    }

    fn connect(&mut self, id: u64, other: u64) {
        let up = Input::PeerUp {
            id: other,
            uuid: format!("uuid-{other}"),
            run_id: format!("{other:040x}"),
            address: None,
            log_version: self.versions.get(&other).copied().unwrap_or(LOG_VERSION),
        };
        self.push(1, id, Message::Input(up));
    }

    /// Stops every sentinel and restarts those in `ids`.
    pub fn restart_fleet(&mut self, ids: &[u64]) {
        self.sentinels.clear();
        self.queue.clear();
        self.links.clear();
        ids.iter().for_each(|id| self.start_sentinel(*id));
    }

    /// Stops every sentinel, and changes its log to that of a fleet that never rose above `level`.
    pub fn stop_at_level(&mut self, level: u16) {
        self.restart_fleet(&[]);
        let raise = format!("\"level\":{LOG_VERSION}");
        for disk in self.disks.values_mut() {
            let entry = disk
                .entries
                .iter_mut()
                .find(|entry| String::from_utf8_lossy(&entry.data).contains(&raise))
                .unwrap();
            entry.data =
                String::from_utf8_lossy(&entry.data).replace(&raise, &format!("\"level\":{level}")).into();
        }
    }

    /// Sets the lease in every configuration, effective at the next start.
    pub fn set_lease(&mut self, ms: u64) {
        self.configs.values_mut().for_each(|config| config.lease_milliseconds = ms);
    }

    /// Sets the first group's mode in every configuration, effective at the next start.
    pub fn set_file_durability(&mut self, mode: Durability) {
        self.configs.values_mut().for_each(|config| config.masters[0].durability = mode);
    }

    pub fn status(&self, id: u64) -> vedette::base::model::status::Status {
        self.sentinels[&id].status(self.current_time())
    }

    /// The leader's status of the first group.
    pub fn group_status(&self) -> GroupStatus {
        self.sentinels[&self.leader()].status(self.current_time()).groups.remove(0)
    }

    pub fn copy_disks(&mut self) {
        self.backup = (self.disks.clone(), self.last_event_id);
    }

    /// Restarts every sentinel from the backup.
    pub fn restore_disks(&mut self) {
        (self.disks, self.last_event_id) = self.backup.clone();
        let ids: Vec<u64> = self.disks.keys().copied().collect();
        self.restart_fleet(&ids);
    }

    pub fn start_sentinel(&mut self, id: u64) {
        let others: Vec<u64> = self.sentinels.keys().copied().collect();
        self.start_from_disk(id);
        for other in others {
            self.connect(id, other);
            self.connect(other, id);
        }
    }

    pub fn current_time(&self) -> Now {
        let now = Now::at_millis(self.now);
        Now { mono: now.mono, wall: Wall(now.wall.as_millis().saturating_add_signed(self.wall_off_ms)) }
    }

    /// Steps every wall clock. Monotonic clocks are unaffected.
    pub fn step_clock(&mut self, ms: i64) {
        self.wall_off_ms += ms;
    }

    pub fn vanish(&mut self, node: &Address) {
        let node = self.nodes.get_mut(node).unwrap();
        (node.hidden, node.paused) = (true, true);
    }

    pub fn restart_written(&mut self, node: &Address, keys: u64, seconds_ago: i64) {
        let began = self.now as i64 - seconds_ago * 1000;
        self.nodes.get_mut(node).unwrap().restart_written(began, keys);
    }

    fn push(&mut self, delay: u64, to: u64, message: Message) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), (to, message));
    }

    /// The Unix time in seconds at `ms` milliseconds from now.
    pub fn wall_in(&self, ms: u64) -> String {
        let at = self.current_time().wall.as_millis() + ms;
        format!("{}.{:03}", at / 1000, at % 1000)
    }

    pub fn leader(&self) -> u64 {
        let leads = |s: &&Sentinel| {
            s.role() == vedette::sentinel::consensus::Role::Leader && s.is_fresh(self.current_time().mono)
        };
        self.sentinels.values().find(leads).map_or(0, Sentinel::id)
    }

    pub fn isolate(&mut self, id: u64) {
        self.isolated.insert(id);
    }

    pub fn heal_partitions(&mut self) {
        self.isolated.clear();
    }

    /// Silently drops traffic between the leader and this server, or restores it.
    pub fn blind_leader(&mut self, node: &Address, blind: bool) {
        if blind {
            self.blind.insert((self.leader(), node.clone()));
        } else {
            self.blind.clear();
        }
    }

    pub fn blind_all(&mut self, node: &Address) {
        self.blind.extend(self.sentinels.keys().map(|id| (*id, node.clone())));
    }

    pub fn mark(&mut self) {
        self.step_began = self.now;
    }

    pub fn run(&mut self, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            self.now += 1;
            if self.now.is_multiple_of(10) {
                self.replicate();
            }
            while let Some(entry) = self.queue.first_entry().filter(|e| e.key().0 <= self.now) {
                let (to, message) = entry.remove();
                self.deliver(to, message);
            }
            let due: Vec<u64> = self
                .sentinels
                .iter()
                .filter(|(_, s)| s.next_wakeup().is_some_and(|at| at <= Instant::from_millis(self.now)))
                .map(|(id, _)| *id)
                .collect();
            for id in due {
                self.handle(id, Input::Tick);
            }
        }
    }

    fn replicate(&mut self) {
        let before = self.nodes.clone();
        let mut attached: BTreeMap<&Address, Vec<_>> = BTreeMap::new();
        for other in before.values().filter(|other| other.alive && other.link_up) {
            if let Some(master) = &other.follows {
                attached.entry(master).or_default().push((
                    other.address.clone(),
                    other.heard_at,
                    other.offset,
                ));
            }
        }
        for node in self.nodes.values_mut() {
            let writes = node.master && node.serves() && node.fault.takes_writes() && !node.is_idle;
            if writes && node.writes_wait_until <= self.now {
                node.offset += 1;
            }
            node.attached = attached.remove(&node.address).unwrap_or_default();
            if let Some(master) = node.follows.clone().filter(|_| node.serves()) {
                let master = before.get(&master);
                // The connection stays open but carries no data.
                let blocked = master.is_some_and(|master| master.fault.blocks());
                if !blocked && node.fault != ServerFault::Syncing {
                    node.stream(self.now, master);
                }
            }
        }
    }

    pub fn kill(&mut self, node: &Address) {
        self.nodes.get_mut(node).unwrap().alive = false;
        let ends: Vec<u64> = self.links.keys().filter(|(_, n)| n == node).map(|(id, _)| *id).collect();
        for id in ends {
            self.links.remove(&(id, node.clone()));
            let down = Input::LinkDown { instance: node.clone(), why: LinkError::Reset };
            self.push(1, id, Message::Input(down));
        }
    }

    fn deliver(&mut self, to: u64, message: Message) {
        match message {
            Message::Input(input) => self.handle(to, input),
            Message::Request { node, life, request, words } => {
                let seen = !self.blind.contains(&(to, node.clone()));
                let current = seen && self.links.get(&(to, node.clone())) == Some(&life);
                let Some(server) = self.nodes.get_mut(&node).filter(|n| current && n.alive && !n.hidden)
                else {
                    return;
                };
                self.acknowledged_at.insert((to, node.clone()), self.now);
                let waits = server.writes_wait_until > self.now && words[0] == "PUBLISH";
                if waits {
                    return self.push(1, to, Message::Request { node, life, request, words });
                }
                if server.paused {
                    return self.push(20, to, Message::Request { node, life, request, words });
                }
                if matches!(
                    (server.fault, words[0].as_str()),
                    (ServerFault::Busy, "SCRIPT") | (ServerFault::BusyFunction, "FUNCTION")
                ) {
                    server.fault = ServerFault::None;
                }
                let mut reply = match server.fault.refusal(&words[0]) {
                    Some(refusal) => Reply::Error(refusal.to_owned()),
                    None => server.command(self.now, &words),
                };
                let delay = 1 + self.slowdowns.apply(self.now, to, node.port, &words, &mut reply);
                self.push(delay, to, Message::Input(Input::Replied { instance: node, request, reply }));
            }
        }
    }

    pub fn command(&mut self, command: &Command) {
        let id = *self.sentinels.keys().next().unwrap();
        let now = self.current_time();
        let mut actions = Vec::new();
        self.sentinels.get_mut(&id).unwrap().propose_command(now, 7, command, &mut actions);
        self.execute_all(id, actions);
    }

    pub fn handle(&mut self, id: u64, input: Input) {
        let now = self.current_time();
        let mut actions = Vec::new();
        if let Some(sentinel) = self.sentinels.get_mut(&id) {
            sentinel.handle(now, input, &mut actions);
            self.execute_all(id, actions);
        }
    }

    fn execute_all(&mut self, id: u64, actions: Vec<Action>) {
        self.run_delivery(id, &actions);
        for action in actions {
            match action {
                Action::SendPeer { to, message } => {
                    if !self.isolated.contains(&id) && !self.isolated.contains(&to) {
                        self.push(1, to, Message::Input(Input::Peer { from: id, message }));
                    }
                }
                Action::Dial { instance, timeout_ms } => self.dial(id, instance, timeout_ms),
                Action::Hangup { instance } => {
                    self.links.remove(&(id, instance.clone()));
                    self.push(1, id, Message::Input(Input::LinkDown { instance, why: LinkError::Reset }));
                }
                Action::CheckAcks { instance } => {
                    let link = (id, instance.clone());
                    let is_silent = self.nodes[&instance].hidden || self.blind.contains(&link);
                    let age = self.now - self.acknowledged_at.get(&link).unwrap_or(&0);
                    let unacknowledged = is_silent.then(|| std::time::Duration::from_millis(age));
                    self.push(0, id, Message::Input(Input::AcksChecked { instance, unacknowledged }));
                }
                Action::Send { instance, request, argv } => {
                    let words: Vec<String> =
                        argv.into_iter().map(|w| String::from_utf8(w).unwrap()).collect();
                    if words[0] == "PUBLISH" {
                        self.hellos.insert((id, instance.port));
                    }
                    let routine = ["PING", "INFO", "PUBLISH", "PUBSUB"].contains(&words[0].as_str())
                        || words
                            .get(1)
                            .is_some_and(|word| ["LEASE", "CHECK", "FLEET"].contains(&word.as_str()))
                        || words.get(2).is_some_and(|word| word == "acl-check")
                        || words.starts_with(&["CLIENT".into(), "LIST".into()])
                        || words.starts_with(&["CONFIG".into(), "GET".into()]);
                    if !routine {
                        self.record(format!(
                            "  {} <- {}",
                            instance.port,
                            super::node::without_group_options(&words).join(" ")
                        ));
                    }
                    if let Some(&life) = self.links.get(&(id, instance.clone())) {
                        self.push(1, id, Message::Request { node: instance, life, request, words });
                    }
                }
                Action::Emit { event, .. } => {
                    if event.id > self.last_event_id {
                        assert_eq!(event.id, self.last_event_id + 1, "events are dense");
                        self.last_event_id = event.id;
                        let details: String = event
                            .details
                            .iter()
                            .filter(|(name, _)| !name.contains("offset"))
                            .map(|(name, value)| format!(" {name}={value}"))
                            .collect();
                        let when = match event.kind {
                            EventKind::SwitchMaster => format!(" ({} ms)", self.now - self.step_began),
                            _ => String::new(),
                        };
                        self.record(format!("{} {}{details}{when}", event.kind.name(), event.payload));
                    }
                }
                Action::Respond { bytes, .. } => {
                    self.record(format!("  answer {}", String::from_utf8_lossy(&bytes).trim_end()));
                }
                Action::Exit { status, why } => {
                    self.record(format!("  s{id} ends with {status}: {why}"));
                    self.sentinels.remove(&id);
                    return;
                }
                // These scripts request no drills. An unexpected one would show up in the events.
                Action::CheckPreflight { .. } | Action::Drill(_) | Action::DrillAbort { .. } => {}
                Action::Fatal { message, .. } => panic!("s{id}: {message}"),
                Action::Persist(persist) => apply_write(self.disks.entry(id).or_default(), persist),
                Action::Watch { .. }
                | Action::Unwatch { .. }
                | Action::Webhook { .. }
                | Action::HookJobs { .. } => {}
                Action::AskHook { group, epoch, body, .. } => self.ask_hook(id, group, epoch, &body),
            }
        }
    }

    fn ask_hook(&mut self, id: u64, group: String, epoch: u64, body: &[u8]) {
        let body: serde_json::Value = serde_json::from_slice(body).unwrap();
        self.record(format!("  hook? {} of {} at {}", body["cause"], body["group"], body["epoch"]));
        if let Some((delay, verdict)) = self.hook.clone() {
            self.push(delay, id, Message::Input(Input::HookAnswered { group, epoch, verdict }));
        }
    }

    fn record(&mut self, line: String) {
        if self.transcript.last() != Some(&line) {
            self.transcript.push(line);
        }
    }

    fn dial(&mut self, id: u64, instance: Address, timeout_ms: u64) {
        let node = &self.nodes[&instance];
        let unseen = self.blind.contains(&(id, instance.clone()));
        let (delay, input) = if node.hidden || unseen || node.fault == ServerFault::NoDescriptors {
            (timeout_ms.min(200), Input::LinkDown { instance, why: LinkError::Timeout })
        } else if !node.alive {
            (1, Input::LinkDown { instance, why: LinkError::Refused })
        } else {
            self.links.insert((id, instance.clone()), node.incarnation);
            self.slowdowns.reconnect(id, instance.port);
            (1, Input::LinkUp { instance })
        };
        self.push(delay, id, Message::Input(input));
    }

    /// Checks the invariants that hold throughout every script.
    pub fn check(&self, lines: &[String]) {
        let lines = lines.join("\n");
        let mut by_epoch: BTreeMap<u64, BTreeSet<&Address>> = BTreeMap::new();
        for node in self.nodes.values().filter(|node| node.bundled) {
            for epoch in &node.promoted {
                by_epoch.entry(*epoch).or_default().insert(&node.address);
            }
        }
        assert!(
            by_epoch.values().all(|lines| lines.len() == 1),
            "one master per epoch: {by_epoch:?}\n{lines}"
        );
        assert!(
            self.nodes.values().all(|node| node.wiped == 0),
            "a resync overwrote a server that had more data:\n{lines}"
        );
    }

    /// Describes the writable servers, the replication topology and the master that the fleet reports.
    pub fn describe(&self) -> Vec<String> {
        let mut lines: Vec<String> = self
            .nodes
            .values()
            .map(|node| {
                let state = match () {
                    () if !node.alive => "dead".to_owned(),
                    () if node.awaiting => "awaiting".to_owned(),
                    () if node.master && node.durability.is_some() => {
                        let grant = if node.lease_until > self.now { "a grant" } else { "no grant" };
                        format!("master, {}, {grant}", node.durability.as_deref().unwrap_or_default())
                    }
                    () if node.master && node.bundled && node.lease_until <= self.now => {
                        "master, no lease".to_owned()
                    }
                    () if node.master => "master".to_owned(),
                    () => format!("replica of {}", node.follows.as_ref().map_or(0, |m| m.port)),
                };
                format!("  {}: {state}", node.address.port)
            })
            .collect();
        for (id, sentinel) in &self.sentinels {
            let status = sentinel.status(self.current_time());
            let group = &status.groups[0];
            let set: Vec<String> = group.sync_set.iter().map(|a| a.port.to_string()).collect();
            let fresh = if status.fresh { "" } else { ", not fresh" };
            let line = format!("{} is master, in sync: {}{fresh}", group.master.address.port, set.join(" "));
            lines.push(format!("  s{id}: {line}"));
        }
        lines
    }

    /// The master that each sentinel gives to clients.
    pub fn named(&self) -> String {
        let port = |sentinel: &Sentinel| {
            let master = sentinel.master_for_clients(self.current_time().mono, "m");
            master.map_or("nobody".to_owned(), |master| master.port.to_string())
        };
        format!("  named: {}", self.sentinels.values().map(port).collect::<Vec<_>>().join(" "))
    }

    /// The situation that each sentinel reports, shown once if all agree.
    pub fn situation(&self) -> Vec<String> {
        let summary = |sentinel: &Sentinel| -> Vec<String> {
            let status = sentinel.status(self.current_time());
            let all = status.held.map(|held| format!("all held: {}", held.reason));
            let groups = status.groups.iter().map(|g| format!("{} {}: {}", g.name, g.situation, g.summary));
            all.into_iter().chain(groups).collect()
        };
        let each: Vec<(u64, Vec<String>)> = self.sentinels.iter().map(|(id, s)| (*id, summary(s))).collect();
        if each.iter().all(|(_, lines)| *lines == each[0].1) {
            return each[0].1.iter().map(|line| format!("  all: {line}")).collect();
        }
        let lines = each.iter().flat_map(|(id, lines)| lines.iter().map(move |l| format!("  s{id}: {l}")));
        lines.collect()
    }

    /// A summary of the leader's SENTINEL EXPLAIN.
    pub fn explain(&self) -> Vec<String> {
        let sentinel = &self.sentinels[&self.leader()];
        let summary = sentinel.explain(self.current_time(), "m").expect("the group is there");
        let successor = summary.successor.map_or("nobody".to_owned(), |a| a.port.to_string());
        let mut lines = vec![format!(
            "  successor {successor}, loss {:?} bytes, {:?} ms after a crash, {:?} ms after silence",
            summary.loss_bytes, summary.estimated_ms, summary.estimated_silent_ms
        )];
        lines.extend(summary.blockers.iter().map(|b| format!("  blocked by {}: {}", b.what, b.reason)));
        lines.extend(summary.handover_to.iter().map(|a| format!("  then handed over to {}", a.port)));
        lines.extend(
            summary.candidates.iter().map(|c| format!("  {}: {}", c.address.port, c.reasons.join("; "))),
        );
        lines
    }

    pub fn stop_leader(&mut self) {
        let leader = self.leader();
        self.sentinels.remove(&leader);
    }

    /// Fails the leader's log writes, so that it reports the error and exits.
    pub fn fail_disk_of_leader(&mut self) {
        let leader = self.leader();
        let ended = self.sentinels.remove(&leader).unwrap();
        for (to, message) in ended.disk_failure_notices() {
            self.push(1, to, Message::Input(Input::Peer { from: leader, message }));
        }
    }

    /// Simulates a suspend of the whole machine.
    pub fn sleep(&mut self, ms: u64) {
        self.now += ms;
    }
}

fn apply_write(disk: &mut Stored, persist: Persist) {
    if let Some(snapshot) = persist.snapshot {
        disk.entries.retain(|entry| entry.index > snapshot.index);
        disk.snapshot = Some(snapshot);
    }
    if let Some(from) = persist.truncate_from {
        disk.entries.retain(|entry| entry.index < from);
    }
    disk.entries.extend(persist.entries);
    disk.hard_state = persist.hard_state.unwrap_or(disk.hard_state);
}
