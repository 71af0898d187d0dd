//! The part of fault injection that is specific to cluster worlds: targets that name a side of a move, faults
//! at a step of a move, and the operator's `SENTINEL CLUSTER` commands.

use super::ClusterEvent;
use crate::simulation::cluster::draw::FIRST_KEY_FACTOR;
use crate::simulation::cluster::{CLUSTER, Step, group_name};
use crate::simulation::network::Host;
use crate::simulation::schedule::{Fault, Kind, Who};
use crate::simulation::world::{Event, MS, World};
use vedette::base::resp::{Protocol, Writer};
use vedette::sentinel::Command;
use vedette::sentinel::api::{self, Outcome, ProcessFacts};

/// Time between the servers of a rollout. Long enough for a server to return and resync.
const ROLLOUT_STEP_US: u64 = 3_000 * MS;

impl World {
    /// Resolves `master` and the sides of a move.
    pub(in crate::simulation::world) fn resolve_cluster_target(&self, who: Who) -> Option<Host> {
        let cluster = self.cluster.as_ref()?;
        let group = match who {
            Who::Source | Who::SourceReplica => cluster.source?,
            Who::Target | Who::TargetReplica => *cluster.targets.get(&cluster.source?)?,
            _ => self.group_for_fault(None),
        };
        let mut nodes = cluster.plan.nodes_of(group);
        let master = self.committed_master_for(nodes.start);
        let node = match who {
            Who::SourceReplica | Who::TargetReplica => nodes.find(|node| *node != master)?,
            _ => master,
        };
        Some(self.node_host(node))
    }

    /// The group of the fault's server. Without one, the time selects a group, so that a schedule needs no
    /// further field.
    pub(in crate::simulation::world) fn group_for_fault(&self, node: Option<usize>) -> usize {
        node.map_or((self.now_us / MS) as usize % self.group_count(), |node| self.group_of(node))
    }

    /// Injects the faults that wait for this step of a move from the group `source`.
    pub(in crate::simulation::world) fn reach_step(&mut self, step: Step, source: usize) {
        // The target of an aborted attempt also deletes slots.
        if self.chained_faults.over || !self.cluster().targets.contains_key(&source) {
            return;
        }
        self.cluster_mut().source = Some(source);
        let is_due = |world: &World, (at_us, awaited, index): (u64, Step, usize)| {
            let Fault { who, with, .. } = world.faults[index];
            let exists = |who: Who| who == Who::Nobody || world.resolve_target(who).is_some();
            awaited == step && at_us <= world.now_us && exists(who) && exists(with)
        };
        while let Some(position) =
            self.cluster().step_faults.iter().position(|waiting| is_due(self, *waiting))
        {
            let cluster = self.cluster_mut();
            let (.., index) = cluster.step_faults.remove(position);
            cluster.checker.counts.step_faults_injected += 1;
            self.note(format!("--- now: {} ---", self.faults[index]));
            self.inject_scheduled_fault(index);
        }
    }

    /// Returns whether the fault is fully handled. Otherwise it is injected as in any other world.
    pub(in crate::simulation::world) fn inject_cluster_fault(&mut self, fault: &Fault) -> bool {
        let server = |who: Who| self.resolve_target(who)?.checked_sub(self.sentinels.len());
        let (node, other) = (server(fault.who), server(fault.with));
        let group = self.group_for_fault(node);
        if let Some(arguments) = self.cluster_command(fault, group) {
            self.send_cluster_command(&arguments);
            return true;
        }
        let groups: Vec<usize> = match fault.kind {
            Kind::Split | Kind::Delay | Kind::Loss | Kind::Reset => (0..self.group_count()).collect(),
            Kind::Switchover | Kind::Set | Kind::Maintenance | Kind::Rollout => vec![group],
            _ => node.iter().chain(&other).map(|node| self.group_of(*node)).collect(),
        };
        self.cluster_mut().checker.fault_injected(groups);
        let for_us = fault.for_ms * MS;
        match (fault.kind, node) {
            (Kind::RefuseMaps, Some(node)) => {
                self.note(format!("{} refuses slot maps", self.nodes[node].node.address));
                let until_us = self.now_us + for_us;
                self.cluster_mut().refuses_maps_until.insert(node, until_us);
            }
            (Kind::Rollout, _) => self.roll_out_group(group, fault.size, for_us),
            _ => return false,
        }
        true
    }

    pub(in crate::simulation::world) fn refuses_map(&self, node: usize, argv: &[Vec<u8>]) -> bool {
        let until_us = self.cluster.as_ref().and_then(|cluster| cluster.refuses_maps_until.get(&node));
        until_us.is_some_and(|until_us| self.now_us < *until_us)
            && argv.get(1).is_some_and(|word| word == b"MAP")
    }

    fn roll_out_group(&mut self, group: usize, options: i64, down_us: u64) {
        let nodes = self.cluster().plan.nodes_of(group);
        let master = self.committed_master_for(nodes.start);
        for (step, node) in (0..).zip(nodes.filter(|node| *node != master).chain([master])) {
            let event = Event::Cluster(ClusterEvent::MoveServer { node, options, down_us });
            self.schedule(self.now_us + step * ROLLOUT_STEP_US, event);
        }
    }

    /// The arguments of `SENTINEL CLUSTER`, if this line of the schedule is such a command.
    fn cluster_command(&self, fault: &Fault, group: usize) -> Option<String> {
        let (shard, size) = (group_name(group), fault.size as usize);
        Some(match fault.kind {
            Kind::MoveSlots => {
                let first = size / FIRST_KEY_FACTOR;
                let slots = self.cluster().plan.slots_around(first..first + size % FIRST_KEY_FACTOR);
                format!("MOVE {CLUSTER} {slots} {shard}")
            }
            Kind::Rebalance => format!("REBALANCE {CLUSTER} {shard}={size}"),
            Kind::AddShard => format!("ADD-SHARD {CLUSTER} {shard}"),
            Kind::DrainShard => format!("DRAIN-SHARD {CLUSTER} {shard}"),
            Kind::CancelMoves => format!("CANCEL {CLUSTER}"),
            _ => return None,
        })
    }

    /// Sends the command to a running sentinel, which parses it as it would a client's.
    pub(in crate::simulation::world) fn send_cluster_command(&mut self, arguments: &str) {
        if let Some((via, command)) = self.parse_at_sentinel(&format!("SENTINEL CLUSTER {arguments}")) {
            self.schedule(self.now_us, Event::Operator { via, command: Box::new(command) });
        }
    }

    /// Returns a running sentinel and the command for it to propose, unless it answers by itself.
    pub(in crate::simulation::world) fn parse_at_sentinel(&mut self, text: &str) -> Option<(usize, Command)> {
        self.note(format!("operator: {text}"));
        let running: Vec<usize> = (0..self.sentinels.len()).filter(|at| self.answer(*at).is_some()).collect();
        let via = self.rng.choice(running)?;
        Some((via, self.parse_at(via, text)?))
    }

    pub(in crate::simulation::world) fn parse_at(&mut self, via: usize, text: &str) -> Option<Command> {
        let core = self.sentinels[via].core.as_ref()?;
        let facts = core.facts(self.sentinel_now(via).mono, ProcessFacts::default());
        let argv: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        let mut reply = Vec::new();
        let outcome = api::execute(&facts, &argv, &mut Writer::new(&mut reply, Protocol::Resp2));
        if let Outcome::Submit { command, .. } = outcome {
            return Some(command);
        }
        self.note(format!("s{} answers {}", via + 1, String::from_utf8_lossy(&reply).trim_end()));
        None
    }
}
