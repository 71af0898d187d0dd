//! The additional steps of a drill on a cluster: writes to the other shards and to moving slots, the slot move,
//! and the collection of their results.

use super::cluster_writer::ClusterWriter;
use super::keys::{Keys, key, shard_of, tags_in};
use super::runner::DrillPlan;
use super::slot_move::{MoveSide, SlotMove, servers_of};
use super::{DrillTarget, POLL, observer};
use crate::base::model::Address;
use crate::base::model::cluster::status::{ClusterStatus, ShardStatus};
use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::model::drill::{Check, Scenario};
use crate::base::stdx::time::Instant;
use crate::ops::drill::scoring::cluster::{self, ClusterRecord, WriterRecord};
use crate::ops::drill::scoring::{Attempt, LossRule};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Confirmed writes that each writer needs before the fault.
const WARM_UP_WRITES: u64 = 20;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(30);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const READ_DEADLINE: Duration = Duration::from_secs(10);

/// One writer's key and results.
struct Writer {
    key: String,
    confirmed: Arc<AtomicU64>,
    is_in_moving_slots: bool,
    record: WriterRecord,
}

/// Dropping it stops its writers.
pub(super) struct ClusterDrill {
    target: DrillTarget,
    writers: Vec<Writer>,
    /// Each task returns the index of its writer, and its attempts.
    tasks: JoinSet<(usize, Vec<Attempt>)>,
    stop: watch::Sender<bool>,
    slot_move: Option<SlotMove>,
    /// Why the cluster has not recovered.
    problem: Option<String>,
}

impl ClusterDrill {
    /// Starts a writer for each other shard. For `interrupt-move`, also fills the slots that will move and
    /// starts a writer for them.
    pub(super) async fn start(
        target: &DrillTarget,
        plan: &DrillPlan,
        side: MoveSide,
        keys: &Keys,
        start_time: Instant,
    ) -> Result<Self, String> {
        let status = observer::fresh_status(target).await.ok_or("no sentinel has quorum contact")?;
        let too_small = || format!("'{}' needs a cluster of 2 or more shards", plan.scenario.name());
        let (cluster, own) = shard_of(&status, &target.group).ok_or_else(too_small)?;
        let others: Vec<&ShardStatus> =
            cluster.shards.iter().filter(|shard| shard.name != own.name).collect();
        let peer = *others.first().ok_or_else(too_small)?;
        let mut loads: Vec<(&ShardStatus, SlotSet, bool)> =
            others.iter().map(|shard| (*shard, shard.slots.clone(), false)).collect();
        let mut slot_move = None;
        if plan.scenario == Scenario::InterruptMove {
            let (from, to) = if side == MoveSide::Source { (own, peer) } else { (peer, own) };
            let planned = SlotMove::new(target, plan.id, &cluster.name, (from, to), keys.slot);
            planned.fill().await?;
            for (_, slots, _) in &mut loads {
                *slots = slots.difference(planned.slots());
            }
            loads.push((from, planned.slots().clone(), true));
            slot_move = Some(planned);
        }
        let servers: Vec<Address> = cluster.shards.iter().flat_map(servers_of).collect();
        let (stop, stopped) = watch::channel(false);
        let (mut writers, mut tasks) = (Vec::new(), JoinSet::new());
        for (index, (shard, slots, is_in_moving_slots)) in loads.into_iter().enumerate() {
            let tag = tags_in(plan.id, &slots).next().ok_or(format!("shard {} has no slots", shard.name))?;
            let group = status.groups.iter().find(|group| group.name == shard.name);
            let rule = group
                .map_or(LossRule::Wait(1), |group| LossRule::new(group.durability.mode, group.sync_quorum));
            let writer = ClusterWriter {
                target: target.clone(),
                key: key(&tag, "list"),
                servers: servers.clone(),
                rule,
                pause: plan.pace,
                start_time,
                confirmed: Arc::default(),
            };
            writers.push(Writer {
                key: writer.key.clone(),
                confirmed: writer.confirmed.clone(),
                is_in_moving_slots,
                record: WriterRecord {
                    shard: shard.name.clone(),
                    rule,
                    may_fail: false,
                    attempts: Vec::new(),
                    stored: None,
                },
            });
            let writing = writer.run(shard.master.clone(), stopped.clone());
            tasks.spawn(async move { (index, writing.await) });
        }
        Ok(ClusterDrill { target: target.clone(), writers, tasks, stop, slot_move, problem: None })
    }

    /// Names the other shards that the fault interrupts too.
    pub(super) fn allow_errors(&mut self, shards: &[&str]) {
        for writer in &mut self.writers {
            writer.record.may_fail = shards.contains(&writer.record.shard.as_str());
        }
    }

    /// One key on each other shard, and one in the moving slots.
    pub(super) fn keys(&self) -> Vec<&str> {
        self.writers.iter().map(|writer| writer.key.as_str()).collect()
    }

    /// Returns, with a progress message, when all writers run and the move, if any, is copying keys.
    pub(super) async fn prepare_fault(&mut self) -> Result<String, String> {
        let deadline = tokio::time::Instant::now() + WARM_UP_TIMEOUT;
        let is_slow = |writer: &&Writer| writer.confirmed.load(Ordering::Relaxed) < WARM_UP_WRITES;
        while let Some(slow) = self.writers.iter().find(is_slow) {
            if tokio::time::Instant::now() > deadline {
                return Err(format!("shard {} confirmed too few writes", slow.record.shard));
            }
            tokio::time::sleep(POLL).await;
        }
        match &mut self.slot_move {
            Some(slot_move) => slot_move.begin().await,
            None => Ok("every shard is taking writes".to_owned()),
        }
    }

    /// Returns, with a progress message, when the move has ended and all servers have the slot map, or on
    /// timeout.
    pub(super) async fn await_recovery(&mut self) -> String {
        let deadline = tokio::time::Instant::now() + RECOVERY_TIMEOUT;
        loop {
            let cluster = self.cluster_status().await;
            if let (Some(slot_move), Some(cluster)) = (&mut self.slot_move, &cluster) {
                slot_move.observe(cluster);
            }
            let problem = match &cluster {
                None => "no sentinel with quorum contact reports the cluster",
                Some(_) if self.slot_move.as_ref().is_some_and(SlotMove::is_open) => "the move has not ended",
                Some(cluster) if !cluster.serving => "a shard does not serve its slots",
                Some(cluster) if !cluster.converged => "a server has an old slot map",
                Some(_) => return "every shard is serving, and no move is open".to_owned(),
            };
            if tokio::time::Instant::now() > deadline {
                self.problem = Some(problem.to_owned());
                return format!("the cluster has not recovered: {problem}");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Stops the writers, then reads their lists and the moved keys.
    pub(super) async fn read_data(&mut self) {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            if let Ok((index, attempts)) = ended
                && let Some(writer) = self.writers.get_mut(index)
            {
                writer.record.attempts = attempts;
            }
        }
        let Some(cluster) = self.cluster_status().await else { return };
        for writer in &mut self.writers {
            writer.record.stored = read_list(&self.target, &cluster, &writer.key).await;
        }
        if let Some(slot_move) = &mut self.slot_move {
            slot_move.read_data().await;
        }
    }

    pub(super) fn checks(self, fault_us: u64) -> Vec<Check> {
        let (mut moving, others): (Vec<_>, Vec<_>) =
            self.writers.into_iter().partition(|writer| writer.is_in_moving_slots);
        let slot_move = self.slot_move.zip(moving.pop());
        cluster::checks(&ClusterRecord {
            fault_us,
            other_shards: others.into_iter().map(|writer| writer.record).collect(),
            slot_move: slot_move.map(|(slot_move, writer)| slot_move.into_record(writer.record)),
            problem: self.problem,
        })
    }

    async fn cluster_status(&self) -> Option<ClusterStatus> {
        let status = observer::fresh_status(&self.target).await?;
        shard_of(&status, &self.target.group).map(|(cluster, _)| cluster.clone())
    }
}

/// Reads a writer's list from the master that owns it.
async fn read_list(target: &DrillTarget, cluster: &ClusterStatus, key: &str) -> Option<Vec<u64>> {
    let owner = cluster.shards.iter().find(|shard| shard.slots.contains(key_slot(key.as_bytes())))?;
    let mut client = target.to_server(&owner.master, READ_DEADLINE).await.ok()?;
    let reply = client.call(&["LRANGE", key, "0", "-1"], READ_DEADLINE).await.ok()?;
    reply.as_array()?.iter().map(|item| item.as_str()?.parse().ok()).collect()
}
