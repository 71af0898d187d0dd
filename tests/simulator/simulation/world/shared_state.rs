//! Directed tests of shared users and settings (P18) with production sentinels and servers. Combined worlds add random
//! faults.

use super::shared_change::{Change, SETTINGS};
use crate::simulation::cluster::draw::fault;
use crate::simulation::cluster::{CLUSTER, ClusterPlan, group_name};
use crate::simulation::process::Persistence;
use crate::simulation::schedule::{Kind, Plan, Who};
use crate::simulation::seeds::seeds;
use crate::simulation::world::{GROUP, MS, World};
use crate::simulation::{SECOND, outcome, report};
use vedette::base::model::Durability;
use vedette::base::model::safeguard::Safeguard;
use vedette::base::model::shared_state::SharedUser;
use vedette::base::resp::Reply;
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;

const STEP_US: u64 = 50 * MS;

struct Run {
    world: World,
    rng: Rng,
    last_client: u64,
    /// The server and the client of each unanswered change.
    open: Vec<(usize, u64, Change)>,
    acknowledged: Vec<Change>,
}

impl Run {
    /// A cluster has a spare group.
    fn start(seed: u64, shards: usize, group_size: usize, mode: Durability) -> Self {
        let cluster = ClusterPlan { shards, group_size, real_servers: true, ..ClusterPlan::default() };
        let restore = Some((mode, Persistence::AppendOnly));
        let mut world =
            World::new(Plan { restore, ..Plan::with_cluster(seed, shards + 1, cluster) }, Vec::new());
        world.run_until(5 * SECOND);
        world.joining.enabled = true;
        world.note(format!("--- {shards} shards of {group_size}, {mode} ---"));
        Run { world, rng: Rng::with_seed(!seed), last_client: 0, open: Vec::new(), acknowledged: Vec::new() }
    }

    /// The servers of the group, or of the cluster's first shards.
    fn first_servers(&self) -> usize {
        let plan = &self.world.cluster().plan;
        plan.shards.max(1) * plan.group_size
    }

    fn inject(&mut self, kind: Kind, who: Who, for_ms: u64, size: i64) {
        self.world.inject_fault(&fault(0, for_ms, kind, who, size));
    }

    fn operate(&mut self, text: &str) {
        if let Some((via, command)) = self.world.parse_at_sentinel(text) {
            self.world.propose(via, 1, &command);
        }
    }

    fn send(&mut self, node: usize, change: Change) {
        self.last_client += 1;
        if self.world.nodes[node].node.alive && !self.world.nodes[node].paused {
            self.world.note(format!("client of server {node}: {change:?}"));
            self.world.send_local_request(node, self.last_client, &change.command());
            self.open.push((node, self.last_client, change));
        }
    }

    fn send_random_change(&mut self) {
        let created = self.acknowledged.iter().find_map(|change| match change {
            Change::Create(n) => Some(*n),
            _ => None,
        });
        let change = match (self.rng.u32(..5), created) {
            (0, Some(n)) => {
                self.acknowledged.retain(|change| *change != Change::Create(n));
                Change::Delete(n)
            }
            (0 | 1, _) => Change::Create(self.last_client),
            _ => Change::Grant(self.last_client),
        };
        let servers = self.first_servers();
        let node = self.rng.usize(..servers);
        self.send(node, change);
    }

    fn has_slots(&self, node: usize) -> bool {
        let shard = self.world.cluster().checker.shard(self.world.group_of(node));
        node < self.first_servers() || shard.is_some_and(|shard| !shard.slots.is_empty())
    }

    fn is_serving_master(&mut self, node: usize) -> bool {
        let serves =
            |info: String| info.contains("vedette_role:master") && info.contains("vedette_vouched:yes");
        !self.world.nodes[node].paused
            && self.has_slots(node)
            && self.world.server_info(node).is_some_and(serves)
    }

    fn step(&mut self) {
        self.world.run_until(self.world.now_us + STEP_US);
        for (node, client, change) in std::mem::take(&mut self.open) {
            match self.world.take_local_reply(node, client) {
                None => self.open.push((node, client, change)),
                Some(reply) => {
                    self.world.note(format!("server {node} answers {change:?}: {reply:?}"));
                    // A replica that does not have the user yet may delete nothing.
                    self.acknowledged
                        .extend((reply.error().is_none() && reply != Reply::Integer(0)).then_some(change));
                }
            }
        }
        for node in 0..self.world.plan.nodes {
            let Some(state) =
                self.is_serving_master(node).then(|| self.world.read_shared_state(node)).flatten()
            else {
                continue;
            };
            if let Some(change) = self.acknowledged.iter().find(|change| !change.is_in(&state)) {
                self.world.checkers.fail(violation!(I62, "the master {node} serves without {change:?}"));
            }
        }
    }

    fn wait(&mut self, what: &str, mut is_reached: impl FnMut(&mut Run) -> bool) {
        let limit_us = self.world.now_us + 40 * SECOND;
        while !self.world.checkers.failed() && !is_reached(self) {
            if self.world.now_us > limit_us {
                self.world.checkers.fail(violation!(I65, "no {what} within 40 s"));
            }
            self.step();
        }
    }

    fn change_users_for(&mut self, ms: u64) {
        for _ in 0..ms * MS / STEP_US {
            if self.rng.u32(..6) == 0 {
                (0..self.rng.u32(1..=3)).for_each(|_| self.send_random_change());
            }
            self.step();
        }
    }

    /// Repeats the change until it is acknowledged.
    fn commit(&mut self, node: usize, change: Change) {
        self.wait("acknowledgement", |run| {
            let is_done = run.acknowledged.contains(&change);
            if !is_done && run.open.is_empty() {
                run.send(node, change);
            }
            is_done
        });
    }

    /// Like `vedette config set`, it waits until the servers have the value.
    fn set(&mut self, name: &'static str) {
        let change = Change::Set(name);
        self.wait("new setting", |run| {
            let states =
                Vec::from_iter((0..run.first_servers()).filter_map(|node| run.world.read_shared_state(node)));
            let is_done = !states.is_empty() && states.iter().all(|state| change.is_in(state));
            if !is_done && run.rng.u32(..4) == 0 {
                run.operate(&change.command());
            }
            is_done
        });
        self.acknowledged.push(change);
    }

    fn converge(&mut self, servers: usize) {
        self.wait("convergence", |run| {
            let masters = (0..servers).filter(|node| run.is_serving_master(*node)).count();
            let first = run
                .world
                .read_shared_state(0)
                .filter(|state| run.acknowledged.iter().all(|change| change.is_in(state)));
            run.open.is_empty()
                && masters == servers / run.world.cluster().plan.group_size
                && first.is_some()
                && (1..servers).all(|node| run.world.read_shared_state(node) == first)
        });
    }

    fn finish(mut self) -> Result<(), String> {
        let shards = self.world.cluster().plan.shards;
        self.commit(0, Change::Grant(self.last_client));
        self.wait("slots on the new shard", |run| {
            if shards > 0 && run.rng.u32(..8) == 0 {
                run.operate(&format!("SENTINEL CLUSTER ADD-SHARD {CLUSTER} {}", group_name(shards)));
                run.operate(&format!("SENTINEL CLUSTER MOVE {CLUSTER} 0-9 {}", group_name(shards)));
            }
            run.has_slots(run.world.plan.nodes - 1)
        });
        self.wait("end of the tombstones", |run| {
            let state =
                run.world.newest_ledger().and_then(|ledger| ledger.shared_state(ledger.group(GROUP)?));
            state.is_some_and(|state| {
                state.user_values().all(|(_, user)| matches!(user, SharedUser::Rules(_)))
            })
        });
        self.converge(self.world.plan.nodes);
        let plan = self.world.plan.clone();
        if self.world.checkers.failed() { Err(report(&plan, &outcome(self.world))) } else { Ok(()) }
    }
}

#[derive(Clone, Copy)]
enum LedgerLoss {
    Reinstall,
    Recovery,
    GroupRemoval,
}

/// The ledger loses changes that only some of the servers have.
fn lose_ledger(seed: u64, shards: usize, loss: LedgerLoss) -> Result<(), String> {
    let mut run = Run::start(seed, shards, 3, Durability::Async);
    run.commit(0, Change::Create(1000));
    run.acknowledged.clear();
    run.inject(Kind::Kill, Who::Node(1), 4000, 0);
    run.inject(Kind::Kill, Who::Sentinel(0), 4000, 0);
    run.commit(2, Change::Delete(1000));
    run.set(SETTINGS[0]);
    match loss {
        LedgerLoss::Reinstall => run.world.replace_fleet(None, SECOND / 5),
        LedgerLoss::Recovery => run.world.replace_fleet(Some(0), SECOND / 5),
        LedgerLoss::GroupRemoval => {
            run.operate(&format!("SENTINEL REMOVE {GROUP}"));
            run.world.run_until(run.world.now_us + SECOND);
            assert!(run.world.newest_ledger().unwrap().group(GROUP).is_none());
            run.world.checkers.forget_epochs();
            let master = run.world.nodes[0].node.address.clone();
            run.world.propose(1, 1, &Command::Monitor { name: GROUP.into(), address: master, quorum: 1 });
            run.wait("supervision", |run| run.is_serving_master(0));
            run.converge(3);
        }
    }
    run.change_users_for(3000);
    run.finish()
}

fn passed(result: Result<(), String>) {
    result.unwrap_or_else(|report| panic!("{report}"));
}

#[test]
fn a_ledger_that_lost_the_state_adopts_it_from_the_servers() {
    use LedgerLoss::{GroupRemoval, Recovery, Reinstall};
    let cases = [(0, Reinstall), (0, Recovery), (0, GroupRemoval), (2, Reinstall), (2, Recovery)];
    for seed in seeds(0..5) {
        let (shards, loss) = cases[seed as usize % cases.len()];
        passed(lose_ledger(seed, shards, loss));
    }
}

/// The merge takes several log entries, and a server that was down still has a user whose tombstone is gone.
#[test]
fn new_sentinels_adopt_a_state_that_exceeds_a_log_entry() {
    for seed in seeds(0..2) {
        let mut run = Run::start(seed, 2 * (seed as usize % 2), 3, Durability::Async);
        run.commit(0, Change::Create(1000));
        run.acknowledged.clear();
        run.inject(Kind::Kill, Who::Node(1), 12_000, 0);
        run.commit(2, Change::Delete(1000));
        run.world.run_until(run.world.now_us + 8 * SECOND);
        let ledger = run.world.newest_ledger().unwrap();
        assert!(ledger.shared_state(ledger.group(GROUP).unwrap()).unwrap().users.is_empty());
        (0..5).for_each(|n| run.commit(0, Change::CreateLarge(n)));
        run.world.replace_fleet(None, SECOND / 5);
        run.change_users_for(1000);
        passed(run.finish());
    }
}

#[test]
fn the_check_notices_a_fleet_that_overwrites_the_servers() {
    Safeguard::disable_on_this_thread(Some(Safeguard::AdoptSharedState));
    let result = lose_ledger(0, 0, LedgerLoss::Reinstall);
    Safeguard::disable_on_this_thread(None);
    assert!(result.is_err_and(|report| report.contains("serves without")));
}

#[test]
fn concurrent_changes_of_one_user_are_all_acknowledged() {
    let mut run = Run::start(0, 2, 2, Durability::Async);
    (0..12).for_each(|n| run.send(n % 4, Change::Grant(n as u64)));
    run.converge(4);
    let count = run.acknowledged.len();
    passed(run.finish());
    assert_eq!(count, 12);
}

/// Only the ledger has the change when the shard returns.
#[test]
fn a_stopped_shard_blocks_no_change_and_gets_it_before_it_serves() {
    let mut run = Run::start(0, 2, 1, Durability::Async);
    run.inject(Kind::Kill, Who::Node(1), 2500, 0);
    run.commit(0, Change::Grant(0));
    let was_stopped = !run.world.nodes[1].node.alive;
    passed(run.finish());
    assert!(was_stopped);
}

#[test]
fn a_restarted_server_shares_a_change_that_precedes_the_first_sentinel() {
    let mut run = Run::start(0, 0, 2, Durability::Async);
    run.inject(Kind::Kill, Who::Node(1), 100, 0);
    run.inject(Kind::Isolate, Who::Node(1), 1000, 0);
    run.commit(1, Change::Grant(0));
    passed(run.finish());
}
