//! I62 (P18): clients change users on any server, an operator changes settings, and every master with a lease must
//! have each acknowledged change.
//!
//! A change can be lost if the sentinels lose their state while every server with the change is unreachable, or if a
//! group with its own users or settings joins an existing cluster.
//!
//! After a forced failover, an unreachable old master can keep its lease through its replicas. It cannot get later
//! changes, and the sentinels cannot wait for it, because a lost host looks the same. It must keep the earlier ones.

use crate::simulation::combined::features::{Bug, FeatureCount};
use crate::simulation::process::Process;
use crate::simulation::world::World;
use crate::simulation::world::processes::Endpoint;
use crate::simulation::world::shared_change::{Change, SETTINGS};
use vedette::base::model::info::Info;
use vedette::base::resp::Reply;
use vedette::base::stdx::Rng;

/// Above the numbers of the connections that cross the network.
const FIRST_CLIENT: u64 = 1 << 41;
/// The mean number of turns between two bursts of changes.
const TURNS_PER_BURST: u32 = 25;

pub(super) struct Users {
    rng: Rng,
    sent: u64,
    /// The server and the client of each unanswered change.
    open: Vec<(usize, u64, Change)>,
    settings_sent: usize,
    /// Like `vedette config set`, the operator waits until the servers have the value.
    open_settings: Vec<Change>,
    acknowledged: Vec<Change>,
    /// The changes that only the servers had after the fleet was replaced, and the processes that had them.
    orphaned: Option<(Vec<Change>, Vec<Endpoint>)>,
    masters_seen: Vec<Endpoint>,
    /// Changes that were acknowledged after a forced failover had replaced this process as master.
    after_replacement: Vec<(Endpoint, Change)>,
}

impl Users {
    pub(super) fn new(rng: Rng) -> Self {
        let (open, open_settings, acknowledged, orphaned, masters_seen) = Default::default();
        let after_replacement = Vec::new();
        Users {
            rng,
            sent: 0,
            open,
            settings_sent: 0,
            open_settings,
            acknowledged,
            orphaned,
            masters_seen,
            after_replacement,
        }
    }

    pub(super) fn take_turn(&mut self, world: &mut World) {
        self.follow_fleet_replacement(world);
        let before = self.acknowledged.len();
        self.collect_replies(world);
        let added = self.acknowledged.len() - before;
        world.count_feature(FeatureCount::SharedChanges, added as u64);
        self.track_replaced_masters(world, before);
        if added > 0 || world.is_turn_of(60) {
            self.check_masters(world);
        }
        let can_share = world.newest_ledger().is_some_and(|ledger| ledger.leader.is_some());
        if can_share && !world.chained_faults.over && self.rng.u32(..TURNS_PER_BURST) == 0 {
            (0..self.rng.u32(1..=2)).for_each(|_| self.send_change(world));
        }
    }

    fn send_change(&mut self, world: &mut World) {
        let mut servers = servers_with_slots(world);
        let has_joined = |node: usize| {
            world.cluster().processes[node].process.as_ref().is_some_and(Process::has_joined_group)
        };
        servers.retain(|node| !world.nodes[*node].paused && has_joined(*node));
        let Some(node) = self.rng.choice(servers) else { return };
        self.sent += 1;
        let created = self.acknowledged.iter().find(|change| matches!(change, Change::Create(_)));
        let change = match (self.rng.u32(..8), created) {
            (0, _) if self.settings_sent < SETTINGS.len() => return self.send_setting(world),
            (1 | 2, Some(&Change::Create(n))) => {
                self.acknowledged.retain(|change| *change != Change::Create(n));
                Change::Delete(n)
            }
            (..5, _) => Change::Create(self.sent),
            _ => Change::Grant(self.sent),
        };
        world.note(format!("client of n{}: {change:?}", node + 1));
        world.send_local_request(node, FIRST_CLIENT + self.sent, &change.command());
        self.open.push((node, FIRST_CLIENT + self.sent, change));
    }

    fn send_setting(&mut self, world: &mut World) {
        let change = Change::Set(SETTINGS[self.settings_sent]);
        self.settings_sent += 1;
        if world.submit(1, &change.command()) {
            self.open_settings.push(change);
        }
    }

    fn collect_replies(&mut self, world: &mut World) {
        self.open.retain(|&(node, client, change)| {
            let Some(reply) = world.take_local_reply(node, client) else { return true };
            world.note(format!("n{} answers {change:?}: {reply:?}", node + 1));
            // A replica that does not have the user yet may delete nothing.
            self.acknowledged
                .extend((reply.error().is_none() && reply != Reply::Integer(0)).then_some(change));
            false
        });
        if !self.open_settings.is_empty() && world.is_turn_of(200) {
            let states = read_all(world);
            self.acknowledged.extend(self.open_settings.extract_if(.., |change| is_in_all(*change, &states)));
        }
    }

    /// P18 needs a reachable server with the change once the sentinels have lost it. That is certain only if all
    /// servers have it, and for as long as none restarts.
    fn follow_fleet_replacement(&mut self, world: &mut World) {
        let before = self.acknowledged.len();
        match &self.orphaned {
            None if world.combined().operator.has_replaced_fleet => {
                let states = read_all(world);
                self.open.clear();
                self.open_settings.clear();
                self.acknowledged.retain(|change| is_in_all(*change, &states));
                let processes = servers_with_slots(world).into_iter().map(|node| world.endpoint(node));
                self.orphaned = Some((self.acknowledged.clone(), processes.collect()));
            }
            Some((changes, processes)) if !processes.iter().all(|process| world.is_running(*process)) => {
                self.acknowledged.retain(|change| !changes.contains(change));
            }
            _ => return,
        }
        world.count_feature(FeatureCount::SharedChangesExempt, (before - self.acknowledged.len()) as u64);
    }

    /// `first_new` is the index of the first change that was acknowledged in this turn.
    fn track_replaced_masters(&mut self, world: &mut World, first_new: usize) {
        let added = &self.acknowledged[first_new..];
        if added.is_empty() && self.after_replacement.is_empty() {
            return;
        }
        let mut nodes = servers_with_slots(world);
        nodes.retain(|node| is_replaced_by_force(world, *node));
        let replaced = Vec::from_iter(nodes.into_iter().map(|node| world.endpoint(node)));
        self.after_replacement.retain(|(process, _)| replaced.contains(process));
        for process in replaced {
            self.after_replacement.extend(added.iter().map(|change| (process, *change)));
            world.count_feature(FeatureCount::ChangesAfterForcedFailover, added.len() as u64);
        }
    }

    fn check_masters(&mut self, world: &mut World) {
        for node in servers_with_slots(world) {
            let Some(state) =
                world.is_master_with_lease(node).then(|| world.read_shared_state(node)).flatten()
            else {
                continue;
            };
            let process = world.endpoint(node);
            let is_missing = |change: &&Change| {
                !change.is_in(&state) && !self.after_replacement.contains(&(process, **change))
            };
            if let Some(change) = self.acknowledged.iter().find(is_missing) {
                world.checkers.fail(violation!(I62, "the master n{} serves without {change:?}", node + 1));
            }
            if !self.masters_seen.contains(&process) {
                self.masters_seen.push(process);
                world.count_feature(FeatureCount::InheritedChanges, self.acknowledged.len() as u64);
            }
        }
    }

    pub(super) fn blocker(&mut self, world: &mut World) -> Option<String> {
        if let Some((node, _, change)) = self.open.first() {
            return Some(format!("n{} does not answer {change:?}", node + 1));
        }
        if world.has_bug(Bug::ReplicaOverridesSetting) {
            world.query_process(1, &["CONFIG", "SET", SETTINGS[0], "1"]);
        }
        let states = read_all(world);
        let other = states.iter().find(|state| **state != states[0])?;
        Some(format!("a server has other users or settings: {other:?} instead of {:?}", states[0]))
    }
}

/// A group outside the cluster has users of its own.
fn servers_with_slots(world: &World) -> Vec<usize> {
    let cluster = world.cluster();
    let has_slots = |node: &usize| {
        cluster.plan.shards == 0
            || cluster.checker.shard(world.group_of(*node)).is_some_and(|shard| !shard.slots.is_empty())
            || (world.combined().operator.has_replaced_fleet
                && world.combined().checker.owners.contains(&world.group_of(*node)))
    };
    (0..world.plan.nodes).filter(has_slots).collect()
}

/// Whether the server still acts as master, although a forced failover has given that role to another.
fn is_replaced_by_force(world: &mut World, node: usize) -> bool {
    let (group, address) = (world.group_of(node), &world.nodes[node].node.address);
    let failover = world.committed_group(group).and_then(|group| group.failover.as_ref());
    let is_successor = failover.is_some_and(|failover| failover.successor.as_ref() == Some(address));
    world.combined().operator.forced.contains(&group)
        && !is_successor
        && !world.is_committed_master(node)
        && world.server_info(node).is_some_and(|text| Info::parse(&text).get("role") == Some("master"))
}

fn read_all(world: &mut World) -> Vec<Option<String>> {
    servers_with_slots(world).into_iter().map(|node| world.read_shared_state(node)).collect()
}

fn is_in_all(change: Change, states: &[Option<String>]) -> bool {
    states.iter().all(|state| state.as_ref().is_some_and(|state| change.is_in(state)))
}
