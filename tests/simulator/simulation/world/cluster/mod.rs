//! Runs a cluster world: sets up the groups, reports to the cluster checker, and injects faults at the steps
//! of a move.

mod clients;
pub(super) mod convergence;
mod faults;

use super::{
    Event, MS, NODE_TICK_US, PROBE_US, World, combined, dns, durability, processes, proxy, transport,
};
use crate::simulation::check::Verdict;
use crate::simulation::cluster::checker::{ClusterChecker, Exemption};
use crate::simulation::cluster::{
    Answer, CLUSTER, ClusterPlan, Key, Keys, Observation, Request, Step, group_name, group_named,
};
use crate::simulation::data_node::Output;
use crate::simulation::data_node::cluster::{ClusterState, MapCache, split_entry};
use crate::simulation::process::ConnectionId;
use crate::simulation::schedule::When;
use std::collections::BTreeMap;
use std::rc::Rc;
use vedette::base::model::Address;
use vedette::base::model::event::{Event as ModelEvent, EventKind};
use vedette::sentinel::ledger::Ledger;

const START_MAX_US: u64 = 20_000 * MS;
/// Long enough for every client to find its shard and write to its key.
const WARM_UP_US: u64 = 700 * MS;
/// How often the deployment points servers that the sentinels do not know at their master.
const RESOLVE_US: u64 = 500 * MS;

#[derive(Clone, Debug)]
pub enum ClusterEvent {
    ClientTurn {
        key: Key,
    },
    Request {
        node: usize,
        run: u64,
        request: Request,
    },
    Answer {
        node: usize,
        id: u64,
        key: Key,
        answer: Answer,
    },
    Timeout {
        node: usize,
        id: u64,
        key: Key,
    },
    /// One step of a rollout.
    MoveServer {
        node: usize,
        options: i64,
        down_us: u64,
    },
    /// Traffic between two real servers.
    Segment(processes::Segment),
    Wake {
        node: usize,
        at_us: u64,
    },
    WorkloadTurn {
        client: usize,
    },
    FeatureTurn,
    Agent(combined::AgentEvent),
    ClientSegment(transport::ClientSegment),
}

impl ClusterEvent {
    /// The server that must be running to handle this event.
    pub(super) fn server(&self) -> Option<usize> {
        match self {
            ClusterEvent::Request { node, .. } | ClusterEvent::Wake { node, .. } => Some(*node),
            ClusterEvent::Segment(segment) => Some(segment.to.0),
            ClusterEvent::ClientSegment(segment) => segment.to_server,
            _ => None,
        }
    }
}

pub struct Cluster {
    pub(super) dns: dns::Dns,
    pub plan: ClusterPlan,
    pub checker: ClusterChecker,
    clients: clients::Clients,
    /// Replaces `clients` in durability worlds.
    pub(super) workload: Option<durability::Workload>,
    /// Replaces `clients` in combined worlds.
    pub(super) combined: Option<combined::Combined>,
    /// The client connections of `workload`, `combined` or the proxy.
    pub(super) connections: BTreeMap<ConnectionId, transport::Connection>,
    pub(super) proxy_inbox: proxy::ProxyInbox,
    /// In zone worlds, the unread replies of modelled servers, by write.
    pub(super) write_replies: BTreeMap<u64, Result<usize, &'static str>>,
    /// By server. Unused if the servers are modelled.
    pub(super) processes: Vec<processes::ProcessHost>,
    /// Faults that wait for a step of a move: the earliest time, the step and the index in the schedule.
    pub(super) step_faults: Vec<(u64, Step, usize)>,
    /// The source group of the move that reached a step last.
    pub(super) source: Option<usize>,
    /// The target of each source's latest move.
    pub(super) targets: BTreeMap<usize, usize>,
    /// Servers that answer `VEDETTE MAP` with an error, and until when.
    pub(super) refuses_maps_until: BTreeMap<usize, u64>,
}

impl World {
    pub fn cluster(&self) -> &Cluster {
        self.cluster.as_ref().expect("this is a cluster world")
    }

    pub(super) fn cluster_mut(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("this is a cluster world")
    }

    pub(super) fn group_of(&self, node: usize) -> usize {
        self.cluster().plan.group_of(node)
    }

    pub(super) fn group_count(&self) -> usize {
        self.plan.nodes / self.cluster().plan.group_size
    }

    pub(super) fn check(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.checkers.fail(violation);
        }
    }

    /// The ledger of the running sentinel with the highest applied index.
    pub(super) fn newest_ledger(&self) -> Option<&Ledger> {
        let ledgers = self.sentinels.iter().filter_map(|host| Some(host.core.as_ref()?.ledger()));
        ledgers.max_by_key(|ledger| ledger.applied)
    }

    /// The `masters` and `clusters` entries of the sentinels' configuration.
    pub(super) fn cluster_config(&self) -> String {
        let plan = &self.cluster().plan;
        let terms = self.plan.durability.as_ref().map(|plan| (plan.mode, plan.when_degraded));
        let terms = terms.or(self.plan.combined.as_ref().map(|plan| (plan.mode, plan.when_degraded)));
        let terms = terms.or(self.plan.restore.map(|(mode, _)| (mode, Default::default())));
        let terms =
            terms.or(self.plan.layout.as_ref().map(|layout| (layout.durability, layout.when_degraded)));
        let durability = terms.map_or_else(String::new, |(mode, when_degraded)| {
            format!(", durability: {mode}, when-degraded: {when_degraded}")
        });
        let master = |group: usize| {
            let address = self.initial_address(plan.nodes_of(group).start);
            // The first shards get these settings from their cluster.
            let own = if group < plan.shards { "" } else { &durability };
            format!("{{ name: {}, address: \"{address}\", quorum: 1{own} }}", group_name(group))
        };
        let masters = (0..self.group_count()).map(master).collect::<Vec<_>>().join(", ");
        if plan.shards == 0 {
            return format!("masters: [{masters}]");
        }
        let shards = (0..plan.shards).map(group_name).collect::<Vec<_>>().join(", ");
        let mode = if plan.auto_rebalance { "auto" } else { "manual" };
        format!(
            "masters: [{masters}], clusters: [{{ name: {CLUSTER}, shards: [{shards}], rebalance: {mode}{durability} }}]"
        )
    }

    pub(super) fn boot_cluster(&mut self, plan: ClusterPlan) {
        let groups = self.plan.nodes / plan.group_size;
        self.cluster = Some(Box::new(Cluster {
            dns: dns::Dns::default(),
            checker: ClusterChecker::new(&plan),
            clients: clients::Clients::new(self.rng.u64(..), plan.keys),
            workload: self.plan.durability.clone().map(|plan| durability::Workload::new(plan, groups)),
            processes: self.nodes.iter().map(|_| Default::default()).collect(),
            combined: self
                .plan
                .combined
                .clone()
                .map(|combined| combined::Combined::new(combined, groups, plan.keys)),
            connections: BTreeMap::new(),
            proxy_inbox: Default::default(),
            write_replies: BTreeMap::new(),
            step_faults: Vec::new(),
            source: None,
            targets: BTreeMap::new(),
            refuses_maps_until: BTreeMap::new(),
            plan: plan.clone(),
        }));
        self.assign_host_names();
        let cache = Rc::new(MapCache::default());
        for index in 0..self.nodes.len() {
            if plan.real_servers {
                self.start_process(index, false);
                continue;
            }
            let first = plan.nodes_of(plan.group_of(index)).start;
            let master = (index != first).then(|| self.initial_address(first));
            let node = &mut self.nodes[index].node;
            node.detailed = true;
            match &self.plan.combined {
                Some(combined) => {
                    node.has_fixed_config = combined.has_fixed_config;
                    node.reports_file = combined.has_start_roles;
                    node.is_wait_unused = combined.omits_wait;
                    node.is_append_only =
                        combined.persistence == crate::simulation::process::Persistence::AppendOnly;
                }
                None if self.plan.layout.is_some() => {}
                None => node.cluster = Some(Box::new(ClusterState::new(plan.clone(), cache.clone()))),
            }
            node.configure_master(0, master, &mut Vec::new());
            self.schedule(NODE_TICK_US + index as u64, Event::NodeTick { node: index });
        }
        if self.is_combined() {
            self.add_clone_host();
        }
        for index in 0..self.plan.sentinels {
            self.start_sentinel(index);
        }
        self.boot_members();
        self.schedule(100 * MS, Event::Probe);
    }

    /// Runs until the cluster serves with full sync sets.
    pub fn await_start(&mut self) {
        while let Some(reason) = self.start_blocker().filter(|_| !self.checkers.failed()) {
            if self.now_us > START_MAX_US {
                self.checkers.fail(violation!(I11, "the cluster does not start: {reason}"));
            }
            self.run_until(self.now_us + 200 * MS);
        }
    }

    /// Runs until every key has data, then arms the schedule.
    pub fn start_cluster(&mut self) {
        self.await_start();
        if self.has_workload() {
            self.start_workload();
        } else {
            self.start_clients();
        }
        self.run_until(self.now_us + WARM_UP_US);
        self.arm_schedule();
    }

    pub fn arm_schedule(&mut self) {
        self.note("--- faults begin ---".into());
        for index in 0..self.faults.len() {
            let at_us = self.now_us + self.faults[index].at_ms * MS;
            match self.faults[index].when {
                When::Step(step) => self.cluster_mut().step_faults.push((at_us, step, index)),
                When::At => self.schedule(at_us, Event::InjectFault { index }),
                When::Whole | When::Then | When::Lasting => {}
            }
        }
        self.begin_chained_faults();
    }

    pub(super) fn on_cluster_event(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::ClientTurn { key } => self.cluster_client_turn(key),
            ClusterEvent::Request { node, run, request } => self.on_request(node, run, request),
            ClusterEvent::Answer { node, id, key, answer } => self.on_answer(node, id, key, answer),
            ClusterEvent::Timeout { node, id, key } => self.on_timeout(node, id, key),
            ClusterEvent::Segment(segment) => self.on_segment(segment),
            ClusterEvent::Wake { node, at_us } => self.wake_process(node, at_us),
            ClusterEvent::WorkloadTurn { client } if self.is_combined() => self.writer_turn(client),
            ClusterEvent::WorkloadTurn { client } => self.workload_turn(client),
            ClusterEvent::Agent(event) => self.on_agent_event(event),
            ClusterEvent::FeatureTurn => self.feature_turn(),
            ClusterEvent::ClientSegment(segment) => self.on_client_segment(segment),
            ClusterEvent::MoveServer { .. } if self.chained_faults.over => {}
            ClusterEvent::MoveServer { node, options, down_us } => self.move_server(node, options, down_us),
        }
    }

    fn on_request(&mut self, node: usize, run: u64, request: Request) {
        let server = &self.nodes[node].node;
        if !server.alive || server.run != run {
            return self.send_answer(node, request.id, request.key, Answer::Error("connection reset".into()));
        }
        if self.has_real_servers() {
            self.send_request_to_process(node, request);
        } else {
            self.at_node(node, |node, now, _| node.request(now, request));
        }
    }

    /// Handles the outputs that a cluster world treats differently, and returns the others.
    pub(super) fn cluster_output(&mut self, node: usize, output: Output) -> Option<Output> {
        let output = if self.is_combined() { self.stock_output(node, output)? } else { output };
        match output {
            // A fault at a step of a move has killed the server in the middle of its outputs.
            _ if !self.nodes[node].node.alive => {}
            Output::Written { value, result } if self.plan.layout.is_some() => {
                self.cluster_mut().write_replies.insert(value, result);
            }
            Output::Written { value, result } => {
                let (key, id) = split_entry(value);
                let answer =
                    result.map_or_else(|text| Answer::Error(text.into()), |acks| Answer::Written { acks });
                self.send_answer(node, id, key, answer);
            }
            Output::Answered { id, key, answer } => self.send_answer(node, id, key, answer),
            Output::Observed(observation) => self.observe(node, observation),
            Output::MoveChanged => self.push_to_supervisors(node, "vedette-move-changed"),
            Output::BecameMaster { epoch } => {
                self.note(format!("{} became master at epoch {epoch}", self.nodes[node].node.address));
                self.note_disturbed_fence(node);
            }
            Output::Resynced { .. } => self.note(format!("{} resynced", self.nodes[node].node.address)),
            other => return Some(other),
        }
        None
    }

    pub(super) fn observe(&mut self, node: usize, observation: Observation) {
        let (group, address) = (self.group_of(node), &self.nodes[node].node.address);
        let checker = &self.cluster().checker;
        let verdict = match observation {
            Observation::Wrote(key) => checker.wrote(group, address, key),
            Observation::Read(key, values) => checker.read(group, address, key, &values),
            Observation::Reached(step) => {
                self.note(format!("{address} reaches {step:?}"));
                return self.reach_step(step, group);
            }
        };
        self.check(verdict);
    }

    /// Must run before a sentinel's actions, so that the checker knows a map before any server does.
    pub(super) fn observe_ledger(&mut self, sentinel: usize) {
        let (Some(cluster), Some(core)) = (&mut self.cluster, &self.sentinels[sentinel].core) else { return };
        let ledger = core.ledger();
        if ledger.applied <= cluster.checker.applied() {
            return;
        }
        let committed = ledger.clusters.get(CLUSTER);
        let verdict = cluster.checker.map_applied(ledger.applied, committed.map(|committed| &committed.map));
        let mut queued = None;
        for open in committed.iter().flat_map(|committed| &committed.open_moves) {
            let sides = group_named(&open.source).zip(group_named(&open.target));
            match open.attempt {
                Some(_) => cluster.targets.extend(sides),
                None => queued = queued.or(sides),
            }
        }
        self.check(verdict);
        if self.has_workload() {
            self.follow_committed_groups(sentinel);
        }
        if self.is_combined() {
            self.follow_slot_owners();
            self.record_committed_groups();
        }
        if let Some((source, target)) = queued {
            // The source may also have a running attempt, whose target later steps must still find.
            let running = self.cluster_mut().targets.insert(source, target);
            self.reach_step(Step::Queued, source);
            self.cluster_mut().targets.extend(running.map(|target| (source, target)));
        }
    }

    /// Called when any sentinel first emits this event.
    pub(super) fn on_new_cluster_event(&mut self, event: &ModelEvent) {
        let verdict = self.cluster_mut().checker.event(event);
        if self.is_combined() {
            // A move may rightly fail here, because some faults never end.
            self.on_combined_event(event);
            self.note_restore_event(event.kind);
        } else {
            self.check(verdict);
        }
        if self.has_workload() {
            self.on_durability_event(event);
        }
        let Some(group) = group_named(&event.group) else { return };
        let is_forgotten = |node: usize| self.checkers.forgotten.contains(&self.nodes[node].node.address);
        let removal =
            self.cluster().plan.nodes_of(group).any(is_forgotten).then_some(Exemption::RemovedReplica);
        let exemption = match event.kind {
            EventKind::DataLossRisk => {
                self.cluster().checker.exemption_by_faults(&self.plan, group).or(removal)
            }
            EventKind::TryFailover if event.detail("cause") == Some("forced") => {
                Some(Exemption::ForcedFailover)
            }
            EventKind::SwitchMaster | EventKind::Reconfirmed => removal,
            _ => None,
        };
        if let Some(reason) = exemption.filter(|_| !self.is_combined()) {
            self.extend_risk(group, reason);
        }
        if event.kind == EventKind::MoveCommitted {
            self.reach_step(Step::Committed, group);
        }
    }

    fn extend_risk(&mut self, group: usize, reason: Exemption) {
        let cluster = self.cluster_mut();
        cluster.checker.extend_risk(group, reason, cluster.clients.newest_id());
    }

    /// Records that a fault has destroyed or damaged this server's data.
    pub(super) fn record_lost_copy(&mut self, node: usize) {
        if let Some(cluster) = &mut self.cluster {
            cluster.checker.record_lost_copy(node);
        }
    }

    pub(super) fn probe_cluster(&mut self) {
        if self.is_combined() {
            self.probe_combined();
        }
        if self.has_workload() {
            self.end_finished_exemptions();
            self.force_refused_failovers();
        }
        for (group, reason) in self.cluster().checker.groups_at_risk() {
            self.extend_risk(group, reason);
            if self.has_single_master(group) {
                self.cluster_mut().checker.end_risk(group);
            }
        }
        self.check_names();
        if self.now_us % RESOLVE_US < PROBE_US {
            for node in 0..self.plan.nodes {
                let address = &self.nodes[node].node.address;
                let has_moved = *address != self.initial_address(node);
                let group = || self.newest_ledger()?.group(&group_name(self.group_of(node)));
                if has_moved && !self.nodes[node].paused && group().is_some_and(|group| !group.knows(address))
                {
                    self.resolve_master_for(node);
                }
            }
        }
    }

    /// The server that the newest ledger names as the master of `node`'s group, even if it has left its address.
    pub(super) fn committed_master_for(&self, node: usize) -> usize {
        let group = self.group_of(node);
        let committed = self.newest_ledger().and_then(|ledger| ledger.group(&group_name(group)));
        let master = committed.and_then(|committed| self.last_node_at(&committed.master));
        // A server of another group may have taken the address.
        master
            .filter(|master| self.group_of(*master) == group)
            .unwrap_or(self.cluster().plan.nodes_of(group).start)
    }

    /// Points a real server at its master, as its start script would. A supervised server refuses that.
    pub(super) fn point_process_at(&mut self, node: usize, master: &Address) {
        self.query_process(node, &["REPLICAOF", &master.host, &master.port.to_string()]);
    }

    /// The server's INFO, read without the network. `None` if it is not running.
    pub(super) fn server_info(&mut self, node: usize) -> Option<String> {
        if self.has_real_servers() {
            return Some(self.query_process(node, &["INFO", "replication", "vedette"])?.as_str()?.to_owned());
        }
        let server = &self.nodes[node].node;
        server.alive.then(|| server.info(self.node_clock(node)))
    }

    fn server_keys(&mut self, node: usize) -> Keys {
        if self.has_real_servers() {
            return self.final_process_keys(node);
        }
        self.nodes[node].node.cluster.as_ref().map(|cluster| cluster.keys().clone()).unwrap_or_default()
    }
}
