//! Directed tests of the restore (P19) with production sentinels and servers. A reader asks every server for its
//! shard's keys every few milliseconds. Combined worlds add random faults.

use crate::simulation::cluster::draw::fault;
use crate::simulation::cluster::{CLUSTER, ClusterPlan, group_name, key_name};
use crate::simulation::process::Persistence;
use crate::simulation::schedule::{Kind, Plan, Who};
use crate::simulation::world::{GROUP, MS, World};
use crate::simulation::{SECOND, outcome, report};
use std::collections::BTreeMap;
use vedette::base::model::Durability;
use vedette::base::model::restore::{RestorePhase, RestoreStatus};
use vedette::base::model::safeguard::Safeguard;
use vedette::base::resp::Reply;
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;
use vedette::sentinel::ledger::Group;

const STEP_US: u64 = 20 * MS;
const KEYS: [&str; 3] = ["both", "only-old", "only-new"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    Old,
    Restored,
    /// The restored data, and a client's write to it.
    Written,
}

struct Run {
    world: World,
    rng: Rng,
    mode: Durability,
    /// By group: the epoch in which the master last showed the client's write.
    written_in: BTreeMap<usize, u64>,
}

impl Run {
    fn start(
        seed: u64,
        shards: usize,
        group_size: usize,
        mode: Durability,
        persistence: Persistence,
    ) -> Self {
        let cluster = ClusterPlan { shards, group_size, real_servers: true, ..ClusterPlan::default() };
        let plan =
            Plan { restore: Some((mode, persistence)), ..Plan::with_cluster(seed, shards.max(1), cluster) };
        let rng = Rng::with_seed(!seed);
        let mut run = Run { world: World::new(plan, Vec::new()), rng, mode, written_in: BTreeMap::new() };
        run.world.run_until(6 * SECOND);
        for group in 0..run.world.group_count() {
            let [both, only_old, _] = run.keys(group);
            run.send(run.master(group), &["MSET", &both, "old", &only_old, "old"].map(str::as_bytes));
        }
        // Until the old data is replicated and saved.
        run.world.run_until(9 * SECOND);
        run.world.note(format!("--- {shards} shards of {group_size}, {mode}, {persistence} ---"));
        run
    }

    fn group(&self, group: usize) -> &Group {
        self.world
            .newest_ledger()
            .and_then(|ledger| ledger.group(&group_name(group)))
            .expect("a sentinel runs")
    }

    fn master(&self, group: usize) -> usize {
        self.world.node_at(&self.group(group).master).expect("no server moves")
    }

    fn status(&self) -> Option<&RestoreStatus> {
        self.group(0).restore.as_ref().map(|restore| &restore.status)
    }

    fn phase(&self) -> Option<RestorePhase> {
        self.status().map(|status| status.phase)
    }

    /// They share a slot in the middle of the shard's range, so that one command reads them all.
    fn keys(&self, group: usize) -> [String; 3] {
        let tag = key_name(((2 * group + 1) * 8192 / self.world.group_count()) as u16);
        KEYS.map(|name| format!("{{{tag}}}{name}"))
    }

    fn send(&mut self, node: usize, argv: &[&[u8]]) {
        if !self.world.nodes[node].paused {
            self.world.at_process(node, |process, now| process.send_command(now, argv));
        }
    }

    fn ask_sentinel(&mut self, verb: &str, args: &[&str]) {
        let name = if self.world.cluster().plan.shards > 0 { CLUSTER } else { GROUP };
        let words =
            Vec::from_iter(["RESTORE", verb, name].iter().chain(args).map(|word| word.as_bytes().to_vec()));
        self.world.propose(self.rng.usize(..3), 1, &Command::parse(&words).unwrap());
    }

    fn read(&mut self, node: usize) -> Option<Seen> {
        let [both, only_old, only_new] = self.keys(self.world.group_of(node));
        if self.world.nodes[node].paused {
            return None;
        }
        let reply = self.world.query_process(node, &["MGET", &both, &only_old, &only_new])?;
        let values = Vec::from_iter(reply.as_array()?.iter().map(Reply::as_str));
        match values[..] {
            [Some("old"), Some("old"), None] => Some(Seen::Old),
            [Some("new"), None, Some("new")] => Some(Seen::Restored),
            [Some("written"), None, Some("new")] => Some(Seen::Written),
            // It has restarted without its data, and waits for a full sync.
            [None, None, None] if self.has_field(node, "vedette_synced:0") => None,
            _ => {
                self.world.checkers.fail(violation!(I61, "server {node} serves the partial data {values:?}"));
                None
            }
        }
    }

    fn has_field(&mut self, node: usize, line: &str) -> bool {
        self.world.server_info(node).is_some_and(|info| info.contains(line))
    }

    fn step(&mut self) {
        self.world.run_until(self.world.now_us + STEP_US);
        for node in 0..self.world.plan.nodes {
            let Some(seen) = self.read(node) else { continue };
            let verdict = self.judge(node, seen).map_err(|what| violation!(I61, "server {node} {what}"));
            self.world.check(verdict);
        }
    }

    fn judge(&mut self, node: usize, seen: Seen) -> Result<(), &'static str> {
        // The sentinel with the newest ledger may have died, but the trace keeps its events.
        let is_done = self.phase() == Some(RestorePhase::Done)
            || seen != Seen::Old && self.world.trace.iter().any(|(_, line)| line.contains("+restore-done"));
        if !is_done {
            return if seen == Seen::Old {
                Ok(())
            } else {
                Err("serves restored data before all shards have switched")
            };
        }
        let group = self.world.group_of(node);
        // Replicas and deposed masters may be stale.
        if node != self.master(group) || seen != Seen::Written && !self.has_field(node, "vedette_vouched:yes")
        {
            return Ok(());
        }
        let epoch = self.group(group).epoch;
        let must_have_write =
            self.written_in.get(&group).is_some_and(|at| *at == epoch || self.mode == Durability::SyncDisk);
        match seen {
            Seen::Old => return Err("serves the old data after the restore"),
            Seen::Restored if must_have_write => return Err("has lost a write that followed the restore"),
            Seen::Restored => self.send(node, &["SET", &self.keys(group)[0], "written"].map(str::as_bytes)),
            Seen::Written => drop(self.written_in.insert(group, epoch)),
        }
        Ok(())
    }

    fn wait(&mut self, what: &str, mut is_reached: impl FnMut(&mut Run) -> bool) {
        let limit_us = self.world.now_us + 60 * SECOND;
        while !self.world.checkers.failed() && !is_reached(self) {
            if self.world.now_us > limit_us {
                self.world.checkers.fail(violation!(I65, "no {what} within 60 s: {:?}", self.status()));
            }
            self.step();
        }
    }

    fn pass(&mut self, ms: u64) {
        (0..ms * MS / STEP_US).for_each(|_| self.step());
    }

    /// Begins the restore and uploads to the running servers. Returns its ID.
    fn stage(&mut self) -> String {
        self.stage_except(None)
    }

    /// The upload to the server `unfinished` never ends.
    fn stage_except(&mut self, unfinished: Option<usize>) -> String {
        self.wait("begin", |run| {
            run.ask_sentinel("BEGIN", &["token", "STAGED", "REPLACE", "backup.rdb"]);
            run.status().is_some()
        });
        let id = self.status().map_or(0, |status| status.id).to_string();
        for node in 0..self.world.plan.nodes {
            let [both, _, only_new] = self.keys(self.world.group_of(node));
            let entry = |key: String| [&[0, key.len() as u8], key.as_bytes(), b"\x03new"].concat();
            let rdb = [&b"REDIS0010"[..], &entry(both), &entry(only_new), &[0xff], &[0; 8]].concat();
            self.send(node, &["VEDETTE", "RESTORE", "BEGIN", &id, "REPLACE"].map(str::as_bytes));
            rdb.chunks(40)
                .for_each(|chunk| self.send(node, &[b"VEDETTE", b"RESTORE", b"DATA", id.as_bytes(), chunk]));
            if unfinished != Some(node) {
                self.send(node, &["VEDETTE", "RESTORE", "FINISH", &id].map(str::as_bytes));
            }
        }
        id
    }

    fn commit(&mut self, id: &str) {
        self.wait("commit or abort", |run| {
            run.ask_sentinel("COMMIT", &[id]);
            run.phase() != Some(RestorePhase::Staging)
        });
    }

    /// Waits until every server has left the restore and every master serves what the status says.
    fn finish(mut self) -> Result<RestorePhase, String> {
        self.wait("end", |run| {
            let expected = match run.phase() {
                Some(RestorePhase::Done) => Seen::Written,
                Some(RestorePhase::Aborted) => Seen::Old,
                _ => return false,
            };
            (0..run.world.plan.nodes).all(|node| {
                let master = run.master(run.world.group_of(node));
                run.world.cluster().processes[node].process.as_ref().is_some_and(|it| !it.has_staged_file())
                    && run.read(master) == Some(expected)
                    && run.world.query_process(node, &["DEBUG", "DIGEST"])
                        == run.world.query_process(master, &["DEBUG", "DIGEST"])
            })
        });
        let plan = self.world.plan.clone();
        self.phase()
            .filter(|_| !self.world.checkers.failed())
            .ok_or_else(|| report(&plan, &outcome(self.world)))
    }
}

fn passed(result: Result<RestorePhase, String>) -> RestorePhase {
    result.unwrap_or_else(|report| panic!("{report}"))
}

#[test]
fn a_restore_whose_command_has_stopped_is_aborted() {
    let mut run = Run::start(0, 2, 1, Durability::Async, Persistence::AppendOnly);
    run.stage();
    assert_eq!(passed(run.finish()), RestorePhase::Aborted);
}

/// The command is not needed after the commit.
fn restart_shard_during_switch(seed: u64) -> Result<RestorePhase, String> {
    let persistence = [Persistence::AppendOnly, Persistence::Snapshots { period_s: 1 }][seed as usize % 2];
    let mut run = Run::start(seed, 2, 2, Durability::Async, persistence);
    let id = run.stage();
    run.commit(&id);
    run.pass(60);
    for who in [Who::Leader, Who::Node(0), Who::Node(1)] {
        run.world.inject_fault(&fault(0, 500, Kind::Kill, who, 0));
    }
    run.finish()
}

#[test]
fn a_switch_outlasts_the_leader_and_all_servers_of_a_shard() {
    for seed in 0..2 {
        assert_eq!(passed(restart_shard_during_switch(seed)), RestorePhase::Done);
    }
}

#[test]
fn the_reader_notices_servers_that_do_not_hold_their_clients() {
    Safeguard::disable_on_this_thread(Some(Safeguard::RestoreHold));
    let failure = (0..5).find_map(|seed| restart_shard_during_switch(seed).err());
    Safeguard::disable_on_this_thread(None);
    assert!(failure.is_some_and(|report| report.contains("I61: server")));
}

/// Some loads take three times down-after.
#[test]
fn long_loads_cause_no_failover_and_no_full_sync() {
    for (seed, mode) in (0..).zip([Durability::Async, Durability::Sync, Durability::SyncDisk]) {
        let mut run = Run::start(seed, 3, 3, mode, Persistence::AppendOnly);
        let state =
            |run: &Run| [0, 1, 2].map(|group| (run.group(group).last_epoch, run.group(group).sets.clone()));
        let (before, began_us) = (state(&run), run.world.now_us);
        let id = run.stage();
        run.commit(&id);
        run.pass(5000);
        assert_eq!(state(&run), before, "{mode}");
        assert!(
            !run.world.trace.iter().any(|(at_us, line)| *at_us > began_us && line.contains("full resync"))
        );
        assert_eq!(passed(run.finish()), RestorePhase::Done);
    }
}

#[test]
fn a_replica_that_missed_the_upload_may_be_promoted() {
    for seed in 0..6 {
        let mut run = Run::start(seed, 2, 3, Durability::Async, Persistence::AppendOnly);
        run.world.inject_fault(&fault(0, 4000, Kind::Kill, Who::Node(1), 0));
        let id = run.stage();
        // The pause delays the switch until the replica is back.
        run.send(0, &["CLIENT", "PAUSE", "60000", "WRITE"].map(str::as_bytes));
        run.commit(&id);
        run.pass(7000);
        run.world.inject_fault(&fault(0, 5000, Kind::Kill, Who::Node(0), 0));
        assert_eq!(passed(run.finish()), RestorePhase::Done);
    }
}

#[test]
fn a_master_with_an_unfinished_upload_is_replaced() {
    let mut run = Run::start(0, 2, 2, Durability::Async, Persistence::AppendOnly);
    run.world.inject_fault(&fault(0, 4000, Kind::Isolate, Who::Node(1), 0));
    let id = run.stage_except(Some(1));
    run.send(0, &["CLIENT", "PAUSE", "60000", "WRITE"].map(str::as_bytes));
    run.commit(&id);
    run.pass(7000);
    run.world.inject_fault(&fault(0, 5000, Kind::Kill, Who::Node(0), 0));
    run.wait("failover", |run| run.master(0) == 1);
    assert_eq!(passed(run.finish()), RestorePhase::Done);
}
