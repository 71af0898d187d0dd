//! The simulated sentinels: starts and kills them, feeds them inputs and executes their actions. Invariants
//! are left to the checkers.

use super::{Event, FIRST_LINK, GROUP, MS, PEERS, World, node_address, sentinel_address};
use crate::simulation::adapter;
use crate::simulation::combined::Defect;
use vedette::base::config::sentinel::{MasterConfig, PeerConfig, SentinelConfig};
use vedette::base::model::Address;
use vedette::base::model::event::{Event as ModelEvent, EventKind};
use vedette::base::model::policy::Mode;
use vedette::base::resp::Reply;
use vedette::base::resp::link::LinkError;
use vedette::sentinel::ledger::decision::LOG_VERSION;
use vedette::sentinel::{Action, Identity, Input, Sentinel};

impl World {
    pub(super) fn config(&self, index: usize) -> SentinelConfig {
        // Parse a minimal file so that other settings get their real defaults.
        let groups = match self.cluster {
            Some(_) => self.cluster_config() + self.webhook_config(),
            None => format!("masters: [{{ name: {GROUP}, address: \"{}\", quorum: 1 }}]", node_address(0)),
        };
        let text =
            format!("{{ id: 1, dir: /nowhere, peers: [{{ id: 1, address: 127.0.0.1:1 }}], {groups} }}");
        let defaults = vedette::base::config::sentinel::parse(&text).unwrap();
        let combined = self.plan.combined.as_ref();
        let master = |master: &MasterConfig| MasterConfig {
            quorum: self.plan.sentinels / 2 + 1,
            down_after_milliseconds: self.plan.down_after_ms,
            host_timeout_milliseconds: self.plan.host_timeout_ms,
            failover_timeout: if self.plan.has_default_timeouts() { master.failover_timeout } else { 10_000 },
            // The other worlds are meant to have far more failovers than the limit allows.
            failovers_max: combined.map_or(0, |plan| plan.failovers_max),
            mode: if self.plan.safe { Mode::Safe } else { Mode::Available },
            ..master.clone()
        };
        let is_initial_voter =
            index < self.plan.sentinels && self.joining.survivor.is_none_or(|survivor| survivor == index);
        let peers = if is_initial_voter {
            (0..self.plan.sentinels).collect()
        } else {
            self.joining.listed_voters.clone()
        };
        let mut config = SentinelConfig {
            id: index as u64 + 1,
            bind: "10.0.0.1".into(),
            announce_ip: self.joining.enabled.then(|| self.joining.address(index).host),
            announce_port: self.joining.enabled.then(|| self.joining.address(index).port),
            lease_milliseconds: self.plan.lease_ms,
            port: sentinel_address(index).port,
            peers: peers
                .into_iter()
                .map(|peer| PeerConfig { id: peer as u64 + 1, address: self.joining.address(peer) })
                .collect(),
            join: (0..self.plan.sentinels)
                .filter(|peer| !is_initial_voter && *peer != index)
                .map(|peer| self.joining.address(peer))
                .collect(),
            masters: defaults.masters.iter().map(master).collect(),
            ..defaults
        };
        if let Some(layout) = &self.plan.layout {
            layout.configure_sentinel(&mut config, index);
        }
        config
    }

    pub fn start_sentinel(&mut self, index: usize) {
        let config = self.config(index);
        let seed = self.rng.u64(..);
        let now = self.sentinel_now(index);
        let stored = self.sentinels[index].disk.stored.clone();
        let life = self.sentinels[index].life + 1;
        let identity = Identity { uuid: self.joining.uuid(index), run_id: adapter::run_id(index, life) };
        let mut bugs = self.plan.bugs;
        bugs.fsyncs_not_recorded =
            self.plan.combined.as_ref().is_some_and(|plan| plan.defect == Some(Defect::FsyncsNotRecorded));
        let started = adapter::start(&config, stored, seed, now, identity, &bugs);
        let host = &mut self.sentinels[index];
        host.life = life;
        host.links.clear();
        host.watched.clear();
        host.connected_peers.clear();
        host.deferred.clear();
        host.paused = false;
        host.disk.restart();
        match started {
            Ok((mut core, actions)) => {
                if self.joining.enabled {
                    core.enable_joining(now.mono);
                }
                host.core = Some(core);
                self.note(format!("s{} starts (life {life})", index + 1));
                self.execute_all(index, actions);
                self.rearm(index);
                self.reconnect_peers();
            }
            Err(text) => self.on_id_lost(index, &text),
        }
    }

    pub fn kill_sentinel(&mut self, index: usize) {
        self.note(format!("kill s{}", index + 1));
        let host = &mut self.sentinels[index];
        host.core = None;
        host.paused = false;
        host.disk.restart();
        host.life += 1;
        host.deferred.clear();
        host.links.clear();
        for peer in 0..self.sentinels.len() {
            if peer != index {
                let life = self.sentinels[peer].life;
                let at = self.now_us + self.network.delay(index, peer);
                self.schedule(at, Event::PeerLink { at: peer, peer: index, up: false, life });
            }
        }
    }

    /// Schedules a link between every pair of running sentinels within 100 ms. Reachability is checked then.
    pub(super) fn reconnect_peers(&mut self) {
        for a in 0..self.sentinels.len() {
            for b in 0..self.sentinels.len() {
                if a != b && self.sentinels[a].core.is_some() && self.sentinels[b].core.is_some() {
                    let life = self.sentinels[a].life;
                    let at = self.now_us + self.rng.u64(1..100) * MS;
                    self.schedule(at, Event::PeerLink { at: a, peer: b, up: true, life });
                }
            }
        }
    }

    pub(super) fn on_peer_link(&mut self, at: usize, peer: usize, up: bool, life: u64) {
        if self.sentinels[at].life != life || self.sentinels[at].core.is_none() {
            return;
        }
        let id = peer as u64 + 1;
        if up {
            if self.sentinels[peer].core.is_none() || !self.network.reachable(at, peer) {
                return;
            }
            if !self.accepts_peer(at, peer) {
                return;
            }
            if self.sentinels[at].connected_peers.insert(peer) {
                let (uuid, run_id) =
                    (self.joining.uuid(peer), adapter::run_id(peer, self.sentinels[peer].life));
                let address = self.joining.enabled.then(|| self.joining.address(peer));
                self.input(at, Input::PeerUp { id, uuid, run_id, address, log_version: LOG_VERSION });
            }
        } else if self.sentinels[peer].core.is_none() && self.sentinels[at].connected_peers.remove(&peer) {
            self.input(at, Input::PeerDown { id });
        }
    }

    pub(super) fn input(&mut self, index: usize, input: Input) {
        let now = self.sentinel_now(index);
        let Some(core) = self.sentinels[index].core.as_mut() else { return };
        let mut actions = Vec::new();
        let members = core.members_version();
        core.handle(now, input, &mut actions);
        let changed = core.members_version() != members;
        self.execute_all(index, actions);
        self.rearm(index);
        if changed {
            self.close_links_to_non_members(index);
        }
        if self.joining.enabled {
            self.send_join_requests(index);
        }
    }

    pub(super) fn rearm(&mut self, index: usize) {
        let host = &mut self.sentinels[index];
        host.wake_generation += 1;
        let generation = host.wake_generation;
        if let Some(at) = host.core.as_ref().and_then(Sentinel::next_wakeup) {
            let at_us = host.clock.when(at.as_micros()).max(self.now_us + 1);
            self.schedule(at_us, Event::Wake { sentinel: index, generation });
        }
    }

    pub(super) fn execute_all(&mut self, index: usize, actions: Vec<Action>) {
        let life = self.sentinels[index].life;
        self.observe_ledger(index);
        for action in actions {
            // The sentinel crashed partway through the batch.
            if self.sentinels[index].life != life {
                return;
            }
            self.forward_to_delivery(index, &action);
            match action {
                Action::Persist(persist) => self.persist(index, persist),
                Action::SendPeer { to, message } => {
                    let to = to as usize - 1;
                    if to < self.sentinels.len() && self.sentinels[index].connected_peers.contains(&to) {
                        let (life, directory) = (self.sentinels[to].life, self.joining.directory(index));
                        self.send(
                            PEERS,
                            index,
                            to,
                            Event::Peer { from: index, directory, to, life, message },
                        );
                    }
                }
                Action::Watch { instance, .. } => {
                    self.sentinels[index].watched.insert(instance);
                }
                Action::Unwatch { instance } => {
                    self.sentinels[index].watched.remove(&instance);
                    self.sentinels[index].links.remove(&instance);
                }
                Action::Dial { instance, timeout_ms } => self.dial(index, instance, timeout_ms),
                Action::Hangup { instance } => {
                    if let Some((channel, _)) = self.sentinels[index].links.get(&instance).copied() {
                        let life = self.sentinels[index].life;
                        let why = LinkError::Timeout;
                        let event =
                            Event::LinkDown { sentinel: index, life, channel: Some(channel), instance, why };
                        self.schedule(self.now_us + 1, event);
                    }
                }
                Action::CheckAcks { instance } => self.check_acks(index, instance),
                Action::Send { instance, request, argv } => self.command(index, &instance, request, argv),
                Action::Emit { event, replayed } => {
                    self.checkers.event(index, &event);
                    let is_new = self.checkers.is_new_event(&event);
                    if is_new {
                        let (id, name) = (event.id, event.kind.name());
                        let reason = event.details.iter().find(|(key, _)| key == "reason");
                        let reason = reason.map(|(_, why)| format!(" ({why})")).unwrap_or_default();
                        self.note(format!("s{} #{id} {name} {}{reason}", index + 1, event.payload));
                        self.on_new_event(index, &event);
                    } else if !replayed {
                        // I8 has already checked that the other sentinels emit the same event.
                        self.mix(event.id << 8 | index as u64);
                    }
                }
                // The simulation runs no drills.
                Action::CheckPreflight { .. } | Action::Drill(_) | Action::DrillAbort { .. } => {}
                Action::Respond { session, bytes } if self.cluster.is_some() => {
                    self.on_operator_reply(session, &bytes);
                    self.note(format!(
                        "s{} answers {}",
                        index + 1,
                        String::from_utf8_lossy(&bytes).trim_end()
                    ));
                }
                Action::Respond { .. }
                | Action::Webhook { .. }
                | Action::Exit { .. }
                | Action::HookJobs { .. }
                | Action::AskHook { .. } => {}
                Action::Fatal { message, .. } => {
                    self.on_id_lost(index, &message);
                    return;
                }
            }
        }
        self.report_persisted(index);
    }

    fn dial(&mut self, index: usize, instance: Address, timeout_ms: u64) {
        let life = self.sentinels[index].life;
        let reached = self.resolve_name(self.sentinel_host(index), &instance);
        let Some(node) = reached.as_ref().and_then(|at| self.server_at(at)) else {
            let error = reached.map_or(Some(LinkError::Unreachable), |at| self.addresses.dial_error(&at));
            let Some(why) = error else { return };
            let delay = if why == LinkError::Timeout { timeout_ms * MS } else { MS };
            let event = Event::LinkDown { sentinel: index, life, channel: None, instance, why };
            return self.schedule(self.now_us + delay, event);
        };
        let (from, to) = (self.sentinel_host(index), self.node_host(node));
        let event = if !self.network.reachable(from, to) {
            // TCP repeats its SYN after 1 s. A longer wait would take up most of a combined world.
            let timeout_ms = if self.is_combined() { timeout_ms.min(1_000) } else { timeout_ms };
            let why = LinkError::Timeout;
            let event = Event::LinkDown { sentinel: index, life, channel: None, instance, why };
            self.schedule(self.now_us + timeout_ms * MS, event);
            return;
        } else if self.nodes[node].node.alive && self.sentinels[index].refused_by.contains(&instance) {
            Event::LinkDown { sentinel: index, life, channel: None, instance, why: LinkError::AuthRefused }
        } else if self.nodes[node].node.alive {
            self.next_channel += 1;
            self.watch_name(self.next_channel + FIRST_LINK, from, &instance, node);
            // The kernel accepts connections even while the process is paused.
            let run = self.nodes[node].node.run;
            Event::LinkUp { sentinel: index, life, channel: self.next_channel + FIRST_LINK, run, instance }
        } else {
            Event::LinkDown { sentinel: index, life, channel: None, instance, why: LinkError::Refused }
        };
        // TLS, AUTH and CLIENT SETNAME follow the TCP handshake.
        let login_us = 6 * self.network.distance_us(from, to);
        let delay = self.network.delay(from, to) + self.network.delay(to, from) + login_us;
        if login_us > 0 && delay > timeout_ms * MS {
            let why = LinkError::Timeout;
            let event = Event::LinkDown {
                sentinel: index,
                life,
                channel: None,
                instance: self.nodes[node].node.address.clone(),
                why,
            };
            return self.schedule(self.now_us + timeout_ms * MS, event);
        }
        self.schedule(self.now_us + delay, event);
    }

    fn command(&mut self, index: usize, instance: &Address, request: u64, argv: Vec<Vec<u8>>) {
        let Some(&(channel, run)) = self.sentinels[index].links.get(instance) else { return };
        let Some(node) = self.server_reached_by(channel).or_else(|| self.server_at(instance)) else { return };
        self.check_command_target(index, instance, &argv);
        let begins = |words: &[&str]| argv.iter().zip(words).all(|(had, word)| had == word.as_bytes());
        let usual: [&[&str]; 9] = [
            &["VEDETTE", "CHECK"],
            &["SLAVEOF", "127.0.0.1", "acl-check"],
            &["PING"],
            &["INFO"],
            &["PUBLISH"],
            &["VEDETTE", "LEASE"],
            &["VEDETTE", "MAP"],
            &["VEDETTE", "FLEET"],
            &["CLIENT", "LIST"],
        ];
        if !usual.iter().any(|words| begins(words)) {
            let words: Vec<_> = argv.iter().map(|word| String::from_utf8_lossy(word)).collect();
            self.note(format!("s{} -> {instance} {}", index + 1, words.join(" ")));
        }
        let (from, to) = (self.sentinel_host(index), self.node_host(node));
        self.note_sent(index, channel, request);
        self.send(channel, from, to, Event::Command { sentinel: index, channel, node, run, request, argv });
    }

    pub(super) fn on_command(
        &mut self,
        sentinel: usize,
        channel: u64,
        node: usize,
        request: u64,
        argv: &[Vec<u8>],
    ) {
        if self.has_real_servers() {
            return self.send_command_to_process(sentinel, channel, node, request, argv);
        }
        let now = self.node_clock(node);
        let mut out = Vec::new();
        if argv.get(1).is_some_and(|word| word == b"LEASE") {
            self.nodes[node].lessor = Some((sentinel, channel));
        }
        if argv.first().is_some_and(|word| word == b"VEDETTE") {
            self.nodes[node].supervisors.insert(sentinel, channel);
        }
        if argv.get(1).is_some_and(|word| word == b"UNPAUSE") {
            self.note_disturbed_fence(node);
        }
        let role = self.nodes[node].node.role.clone();
        let reply = match argv {
            [client, list, ..] if client == b"CLIENT" && list == b"LIST" => self.client_list(node),
            [name, ..]
                if name == b"SLAVEOF"
                    && self.sentinels[sentinel]
                        .denied_slaveof_by
                        .contains(&self.nodes[node].node.address) =>
            {
                Reply::Error("NOPERM User sentinel has no permissions to run the 'slaveof' command".into())
            }
            _ if self.refuses_map(node, argv) => Reply::Error("ERR injected fault".into()),
            _ => self.nodes[node].node.command(now, argv, &mut out),
        };
        self.nodes[node].node.advance_cluster(now, &mut out);
        if self.is_foreign(node) {
            self.check_foreign_command(sentinel, node, argv, &reply);
        } else if self.nodes[node].node.role != role {
            self.newest_copy.ordered(node, &self.nodes[node].node.role);
        }
        self.execute_outputs(node, out);
        if self.step_trigger.on_command(argv) {
            self.trigger_fault();
        }
        let instance = self.nodes[node].node.address.clone();
        if argv.get(1).is_some_and(|word| word == b"FENCE") {
            self.note(format!("{instance} answers FENCE {}", self.nodes[node].node.state_summary()));
        }
        let (from, to) = (self.node_host(node), self.sentinel_host(sentinel));
        self.send(channel, from, to, Event::Replied { sentinel, channel, instance, request, reply });
    }

    /// CLIENT LIST: the command connections of both fleets' sentinels.
    fn client_list(&self, node: usize) -> Reply {
        let own = (0..self.sentinels.len()).filter(|sentinel| self.is_connected(*sentinel, node));
        let own = own.map(|sentinel| adapter::run_id(sentinel, self.sentinels[sentinel].life));
        let own = own.chain(self.joining.lingering.iter().cloned());
        let line = |(id, run_id): (usize, String)| {
            format!(
                "id={id} addr=10.0.0.1:{} laddr={} fd={id} name=sentinel-{}-cmd age=1 idle=0 flags=N db=0 cmd=ping\n",
                50_000 + id,
                self.nodes[node].node.address,
                &run_id[..8]
            )
        };
        Reply::Bulk(
            (10..).zip(own.chain(self.foreign_sentinels(node))).map(line).collect::<String>().into_bytes(),
        )
    }

    /// Whether the sentinel has an open connection to the running process of this server.
    pub(super) fn is_connected(&self, sentinel: usize, node: usize) -> bool {
        let node = &self.nodes[node].node;
        node.alive
            && self.sentinels[sentinel].links.get(&node.address).is_some_and(|(_, run)| *run == node.run)
    }

    /// Handles a sentinel reporting a lost ID, which is valid only if its disk lost synced data.
    fn on_id_lost(&mut self, index: usize, why: &str) {
        self.note(format!("s{} gives up: {why}", index + 1));
        if !self.checkers.may_give_up() {
            self.checkers.fail(violation!(I12, "s{} cannot go on: {why}", index + 1));
        }
        self.kill_sentinel(index);
        self.sentinels[index].lost = true;
        self.sentinels[index].enrolled = false;
    }

    /// Called when any sentinel first emits this event.
    fn on_new_event(&mut self, emitter: usize, event: &ModelEvent) {
        if self.cluster.is_some() {
            return self.on_new_cluster_event(event);
        }
        let detail =
            |name: &str| event.details.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
        if event.kind == EventKind::TryFailover
            && let (Some(cause), Some((master, _))) = (detail("cause"), self.committed_master(emitter))
        {
            self.check_cause(&cause, &master);
        }
        self.check_decision(event);
        if self.step_trigger.on_event(event.kind) {
            self.trigger_fault();
        }
    }
}
