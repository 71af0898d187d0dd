//! Sample status snapshots with a cluster, for tests.

use super::sample;
use crate::base::model::Address;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, RebalanceMode, ShardStatus};
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use crate::base::model::status::Status;

const NOW_MS: u64 = 1_795_300_000_000;

fn shard(index: usize, slots: SlotSet) -> ShardStatus {
    let server = |host: usize| Address::new(format!("10.1.{index}.{host}"), 6379);
    ShardStatus {
        name: format!("shop-{}", index + 1),
        weight: 100,
        master: server(1),
        replicas: vec![server(2), server(3)],
        serving: true,
        keys: Some(slots.len() as u64 * 70),
        data_bytes: Some(slots.len() as u64 * 9_000),
        colocated: false,
        slots,
    }
}

fn slot_move(id: u64, slots: &str, source: &str, state: MoveState) -> MoveStatus {
    MoveStatus {
        id,
        slots: slots.parse().unwrap(),
        source: source.into(),
        target: "shop-4".into(),
        state,
        attempts: u32::from(state != MoveState::Queued),
        keys_sent: 0,
        keys_total: 0,
        bytes_sent: 0,
        reason: None,
        queued_ms: NOW_MS - 60_000,
        ended_ms: (!state.is_open()).then_some(NOW_MS - 50_000 + id * 4_200),
    }
}

/// A cluster of four shards while slots move to the newest one.
pub(crate) fn rebalancing() -> Status {
    let slots = ["0-4095", "5461-10922", "10923-16383", "4096-5460"];
    let mut shards: Vec<_> =
        slots.iter().enumerate().map(|(at, slots)| shard(at, slots.parse().unwrap())).collect();
    shards[3].colocated = true;
    let moves = vec![
        MoveStatus {
            reason: Some("shop-4 has 12 MB free, and the slots need about 49 MB; raise its maxmemory".into()),
            ..slot_move(1, "0-5460", "shop-1", MoveState::Failed)
        },
        slot_move(2, "4096-5460", "shop-1", MoveState::Committed),
        MoveStatus {
            attempts: 2,
            keys_sent: 59_300,
            keys_total: 95_620,
            bytes_sent: 7_620_000,
            ..slot_move(3, "9557-10922", "shop-2", MoveState::Copying)
        },
        slot_move(4, "15019-16383", "shop-3", MoveState::Queued),
    ];
    let mut status = sample::healthy();
    let groups =
        shards.iter().enumerate().map(|(at, shard)| sample::group(&shard.name, &format!("10.1.{at}")));
    status.groups.extend(groups);
    status.clusters.push(ClusterStatus {
        name: "shop".into(),
        id: "5e".repeat(16),
        revision: 17,
        serving: true,
        converged: true,
        rebalance: RebalanceMode::Auto,
        move_rate: 64 << 20,
        unbalanced_slots: 2731,
        shards,
        moves,
        next_move_id: 5,
        moves_committed: 1,
        moves_failed: 1,
        attempts_aborted: 1,
        warnings: vec!["All servers of shop-4 are in one zone; add a replica in another zone.".into()],
    });
    status
}

/// 100 shards that own runs of `run` slots in turn. One of them is not serving.
pub(crate) fn hundred_shards(run: usize) -> Status {
    let slots = |index| (0..SLOT_COUNT).filter(|slot| slot / run % 100 == index).map(|s| s as Slot).collect();
    let mut status = rebalancing();
    let cluster = &mut status.clusters[0];
    cluster.shards = (0..100).map(|index| shard(index, slots(index))).collect();
    cluster.shards[57].serving = false;
    cluster.serving = false;
    status
}
