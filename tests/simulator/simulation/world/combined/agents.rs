//! Runs the production agent beside each stock server, and checks I66 to I68. An agent shares its server's host, clock
//! and network faults, but outlives a crash or a stall of the server.
//!
//! An agent cannot act on a server that has just started, stalled or become master, and a sentinel's `CLIENT UNPAUSE`
//! lifts its fence until the next renewal. The checks therefore skip `RECOVERY_US` after each of these. They also skip
//! an agent that every sentinel rejects, which by design does not fence.

use crate::simulation::adapter;
use crate::simulation::check::Check;
use crate::simulation::cluster::group_name;
use crate::simulation::combined::{Count, Defect};
use crate::simulation::data_node::Role;
use crate::simulation::world::cluster::ClusterEvent;
use crate::simulation::world::processes::parse_replies;
use crate::simulation::world::{AGENTS, Event, MS, PROBE_US, World, sentinel_address};
use std::collections::BTreeMap;
use vedette::base::resp::{Protocol, Writer};
use vedette::base::stdx::time::{Duration, Instant};
use vedette::sentinel::agent::problem::LinkProblem;
use vedette::sentinel::agent::{Action, Agent, Input, Peer, Plan};
use vedette::sentinel::api::{self, ProcessFacts};

/// The default `lease-milliseconds`.
const LEASE_MS: u64 = 2_000;
const LOOPBACK_US: u64 = 50;
/// Covers a reply timeout, a reconnection, a `ROLE` poll and the renewal of a fence.
const RECOVERY_US: u64 = 2_500 * MS;
/// P7: how long a sentinel may still name a replaced master.
const STALE_ANSWER_US: u64 = 1_200 * MS;
/// Only the agent pauses a server for longer than this.
const SWITCHOVER_PAUSE_MAX_US: u64 = 30_000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    node: usize,
    peer: Peer,
    id: u64,
    /// Tells the peer's process from a later one.
    process: u64,
}

#[derive(Clone, Debug)]
pub enum AgentEvent {
    Wake { node: usize, at_us: u64 },
    Request { connection: Connection, id: u64, argv: Vec<Vec<u8>> },
    Input { connection: Connection, input: Input },
}

pub(super) struct AgentHost {
    core: Agent,
    /// The latest connection to each peer. Inputs from earlier ones are dropped.
    connections: BTreeMap<Peer, Connection>,
    wake_us: u64,
    /// The highest that the group has had, since an agent may not have learned of a lower one.
    down_after_ms: u64,
    /// The server's process at the last check.
    run: u64,
    /// The last time at which each of these held.
    disturbed_us: u64,
    reached_sentinel_us: u64,
    committed_us: u64,
    unconfirmed_us: u64,
}

impl World {
    fn agent(&mut self, node: usize) -> &mut AgentHost {
        &mut self.combined_mut().agents[node]
    }

    fn agent_now(&self, node: usize) -> Instant {
        Instant::from_micros(self.node_clock(node))
    }

    fn schedule_for_agent(&mut self, at_us: u64, event: AgentEvent) {
        self.schedule(at_us, Event::Cluster(ClusterEvent::Agent(event)));
    }

    pub(super) fn start_agents(&mut self) {
        for node in 0..self.plan.nodes {
            let address = self.nodes[node].node.address.clone();
            let plan = Plan {
                group: group_name(0),
                server: address.clone(),
                announced: address,
                sentinels: (0..self.plan.sentinels).map(sentinel_address).collect(),
                lease: Duration::from_millis(LEASE_MS),
            };
            let host = AgentHost {
                core: Agent::new(plan, self.agent_now(node)),
                connections: BTreeMap::new(),
                wake_us: 0,
                down_after_ms: self.plan.down_after_ms,
                run: self.nodes[node].node.run,
                disturbed_us: self.now_us,
                reached_sentinel_us: self.now_us,
                committed_us: self.now_us,
                unconfirmed_us: self.now_us,
            };
            self.combined_mut().agents.push(host);
            self.agent_input(node, Input::Tick);
        }
    }

    pub(in crate::simulation::world) fn on_agent_event(&mut self, event: AgentEvent) {
        match event {
            AgentEvent::Wake { node, at_us } => {
                if self.agent(node).wake_us == at_us {
                    self.agent_input(node, Input::Tick);
                }
            }
            AgentEvent::Input { connection, input } => {
                if self.agent(connection.node).connections.get(&connection.peer) == Some(&connection) {
                    self.agent_input(connection.node, input);
                }
            }
            AgentEvent::Request { connection, id, argv } => self.answer_agent(connection, id, argv),
        }
    }

    fn agent_input(&mut self, node: usize, input: Input) {
        let (now, mut actions) = (self.agent_now(node), Vec::new());
        self.agent(node).core.handle(now, input, &mut actions);
        for action in actions {
            match action {
                Action::Dial { peer, .. } => self.dial_for_agent(node, peer),
                Action::Hangup(peer) => drop(self.agent(node).connections.remove(&peer)),
                Action::Send { peer, id, argv } => {
                    let Some(&connection) = self.agent(node).connections.get(&peer) else { continue };
                    self.send_on(connection, AgentEvent::Request { connection, id, argv });
                }
                Action::Log { text, .. } => self.note(format!("agent of n{}: {text}", node + 1)),
            }
        }
        let due = self.agent(node).core.next_wakeup().as_micros();
        let at_us = self.nodes[node].clock.when(due).max(self.now_us + 1);
        if std::mem::replace(&mut self.agent(node).wake_us, at_us) != at_us {
            self.schedule_for_agent(at_us, AgentEvent::Wake { node, at_us });
        }
    }

    fn process_of(&self, node: usize, peer: Peer) -> Option<u64> {
        match peer {
            Peer::Server => self.nodes[node].node.alive.then_some(self.nodes[node].node.run),
            Peer::Sentinel(index) => self.sentinels[index].core.as_ref().map(|_| self.sentinels[index].life),
        }
    }

    /// The agent's own timeout ends an attempt that gets no answer.
    fn dial_for_agent(&mut self, node: usize, peer: Peer) {
        if matches!(peer, Peer::Sentinel(index) if !self.network.reachable(self.node_host(node), index)) {
            return;
        }
        let process = self.process_of(node, peer);
        self.next_channel += 1;
        let connection = Connection { node, peer, id: self.next_channel, process: process.unwrap_or(0) };
        self.agent(node).connections.insert(peer, connection);
        let input = if process.is_some() { Input::Up(peer) } else { closed(peer) };
        self.send_on(connection, AgentEvent::Input { connection, input });
    }

    fn send_on(&mut self, connection: Connection, event: AgentEvent) {
        let Peer::Sentinel(sentinel) = connection.peer else {
            return self.schedule_for_agent(self.now_us + LOOPBACK_US, event);
        };
        let agent = self.node_host(connection.node);
        let (from, to) =
            if matches!(event, AgentEvent::Request { .. }) { (agent, sentinel) } else { (sentinel, agent) };
        self.send(AGENTS, from, to, Event::Cluster(ClusterEvent::Agent(event)));
    }

    fn answer_agent(&mut self, connection: Connection, id: u64, argv: Vec<Vec<u8>>) {
        let Connection { node, peer, process, .. } = connection;
        if self.process_of(node, peer) != Some(process) {
            return self.send_on(connection, AgentEvent::Input { connection, input: closed(peer) });
        }
        let host = if let Peer::Sentinel(index) = peer { index } else { self.node_host(node) };
        if self.is_stalled(host) {
            let event = ClusterEvent::Agent(AgentEvent::Request { connection, id, argv });
            return self.deferred(host).push_back(Event::Cluster(event));
        }
        let words: Vec<&str> = argv.iter().map(|word| std::str::from_utf8(word).unwrap()).collect();
        let reply = match (peer, self.combined().plan.defect, &words[..]) {
            (Peer::Server, Some(Defect::AgentNeverPauses), ["CLIENT", "PAUSE", ..])
            | (Peer::Server, Some(Defect::AgentNeverUnpauses), ["CLIENT", "UNPAUSE"]) => {
                self.send_directly(node, &["PING"])
            }
            (Peer::Server, ..) => self.send_directly(node, &words),
            (Peer::Sentinel(index), ..) => {
                // A link can work for less than the time between two probes.
                if self.network.reachable(self.node_host(node), index) {
                    self.agent(node).reached_sentinel_us = self.now_us;
                }
                let core = self.sentinels[index].core.as_ref().expect("its process runs");
                let facts = core.facts(self.sentinel_now(index).mono, ProcessFacts::default());
                let (argv, mut bytes) = (Vec::from_iter(argv.iter().map(Vec::as_slice)), Vec::new());
                api::execute(&facts, &argv, &mut Writer::new(&mut bytes, Protocol::Resp2));
                parse_replies(&bytes).0.remove(0)
            }
        };
        let input = Input::Replied { peer, id, reply };
        self.send_on(connection, AgentEvent::Input { connection, input });
    }

    /// For what a probe can miss: a sentinel's CLIENT UNPAUSE, and a master that was a replica for a moment.
    pub(in crate::simulation::world) fn note_disturbed_fence(&mut self, node: usize) {
        if self.is_combined() && node < self.combined().agents.len() {
            self.agent(node).disturbed_us = self.now_us;
        }
    }

    /// Runs at every probe.
    pub(super) fn check_agents(&mut self) {
        for node in 0..self.combined().agents.len() {
            self.observe_agent(node);
            let (now_us, host) = (self.now_us, &self.combined().agents[node]);
            if now_us - host.disturbed_us < RECOVERY_US {
                continue;
            }
            let lease_us = LEASE_MS.min(host.down_after_ms / 2) * MS + 2 * PROBE_US;
            let is_cut_off = now_us - host.reached_sentinel_us > lease_us;
            let is_replaced = now_us - host.committed_us > STALE_ANSWER_US + lease_us;
            let is_confirmed = now_us - host.unconfirmed_us > RECOVERY_US;
            let pause_us = self.nodes[node].node.pause_left_us(self.node_clock(node));
            let violation = match pause_us {
                0 if is_cut_off => Some((Check::I66, "reaches no sentinel, and takes writes")),
                0 if is_replaced => Some((Check::I67, "was replaced, and takes writes")),
                SWITCHOVER_PAUSE_MAX_US.. if is_confirmed => {
                    Some((Check::I68, "is the master, and is fenced"))
                }
                _ => None,
            };
            if let Some((check, text)) = violation {
                self.checkers.fail(check.violated(format!("n{} {text}", node + 1)));
            }
            self.checker().counts.increase(Count::FencedProbes, u64::from(is_cut_off || is_replaced));
            self.checker().counts.increase(Count::UnfencedProbes, u64::from(is_confirmed));
        }
    }

    fn observe_agent(&mut self, node: usize) {
        let (host, server, agent) = (self.node_host(node), &self.nodes[node], &self.combined().agents[node]);
        let is_disturbed = !server.node.alive
            || server.paused
            || server.node.run != agent.run
            || server.node.role != Role::Master
            || agent.core.standing(self.agent_now(node)).starts_with("NOT GUARDED");
        let reaches =
            |index: usize| self.sentinels[index].core.is_some() && self.network.reachable(host, index);
        let confirms = |index: usize| {
            let Some(core) = self.sentinels[index].core.as_ref() else { return false };
            let answer = adapter::answer(core, self.sentinel_now(index), &group_name(0));
            !self.is_stalled(index)
                && self.network.is_fault_free(host, index)
                && answer.is_some_and(|(master, _)| master == server.node.address)
                && core.ledger().group(&group_name(0)).is_some_and(|group| group.failover.is_none())
        };
        let reaches_sentinel = (0..self.plan.sentinels).any(reaches);
        let is_confirmed = (0..self.plan.sentinels).all(confirms);
        let group = self.newest_group();
        let is_committed = group.is_none_or(|group| group.master == server.node.address);
        let down_after_ms = group.map_or(0, |group| group.settings.down_after_ms);
        let (now_us, run) = (self.now_us, server.node.run);
        let agent = self.agent(node);
        (agent.run, agent.down_after_ms) = (run, agent.down_after_ms.max(down_after_ms));
        for (holds, at_us) in [
            (is_disturbed, &mut agent.disturbed_us),
            (reaches_sentinel, &mut agent.reached_sentinel_us),
            (is_committed, &mut agent.committed_us),
            (!is_confirmed, &mut agent.unconfirmed_us),
        ] {
            if holds {
                *at_us = now_us;
            }
        }
    }
}

fn closed(peer: Peer) -> Input {
    let why = LinkProblem { text: "the connection is closed".into(), refuses: false, hangs_up: false };
    Input::Down { peer, why }
}
