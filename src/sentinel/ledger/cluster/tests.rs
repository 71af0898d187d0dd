//! Tests of the cluster decisions, including those that lose a race.

use super::*;
use crate::base::config::limits::SHARDS_MAX;
use crate::base::model::cluster::status::MoveState;
use crate::base::model::cluster::{Announcement, MapVersion, SlotSet};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, GroupId, ReplId};
use crate::base::model::{Durability, WhenDegraded};
use crate::sentinel::ledger::decision::{Cause, Decision, Entry};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Survivor, Voter};
use proptest::prelude::*;
use std::collections::BTreeMap;

struct Fleet(Ledger);

fn name(shard: u16) -> String {
    format!("s{shard}")
}

fn server(shard: u16, index: u16) -> Address {
    Address::new(format!("host-{shard}"), 7000 + index)
}

fn cluster() -> String {
    "c".to_owned()
}

fn assignment(version: MapVersion, slots: &[&str]) -> Assignment {
    let shards = (0..).zip(slots).map(|(shard, slots)| (name(shard), slots.parse().unwrap())).collect();
    Assignment { id: GroupId::from_bytes([7; 16]), version, config_epoch: 0, shards }
}

fn create(slots: &[&str]) -> ClusterDecision {
    let assignment = assignment(MapVersion::default(), slots);
    let rebalance = RebalanceMode::Manual;
    ClusterDecision::Create {
        cluster: cluster(),
        assignment,
        rebalance,
        move_rate: 0,
        configured: false,
        durability: Durability::Async,
        when_degraded: WhenDegraded::Refuse,
    }
}

fn queue(slots: &str, source: u16, target: u16) -> ClusterDecision {
    let new = NewMove { slots: slots.parse().unwrap(), source: name(source), target: name(target) };
    ClusterDecision::Change { cluster: cluster(), change: Change { moves: vec![new], ..Change::default() } }
}

fn commit(attempt: u64) -> ClusterDecision {
    ClusterDecision::Commit { cluster: cluster(), attempt, keys: 5, bytes: 50 }
}

fn abort(attempt: u64, permanent: bool) -> ClusterDecision {
    ClusterDecision::Abort { cluster: cluster(), attempt, reason: "no memory".into(), permanent }
}

fn remove(shard: u16, force: bool) -> ClusterDecision {
    ClusterDecision::RemoveShard { cluster: cluster(), shard: name(shard), force }
}

impl Fleet {
    /// Groups that each have a master and one replica.
    fn with_groups(count: u16) -> Self {
        let mut fleet = Fleet(Ledger::default());
        fleet.apply(vec![Decision::FeatureLevel { level: 6 }]);
        for shard in 0..count {
            let (group, settings) = (name(shard), Settings::with_quorum(1));
            let monitor = Decision::Monitor {
                group: name(shard),
                address: server(shard, 0),
                settings,
                configured: false,
            };
            fleet.apply(vec![monitor, Decision::AddReplica { group, address: server(shard, 1) }]);
            fleet.identify(shard, "first");
            for address in [server(shard, 0), server(shard, 1)] {
                let announced = Some(Announcement::assumed(&address));
                fleet.decide(ClusterDecision::Announce { group: name(shard), address, announced });
            }
        }
        fleet
    }

    /// Three shards, of which the last has no slots, and a fourth group.
    fn new() -> Self {
        let mut fleet = Fleet::with_groups(4);
        assert_eq!(fleet.decide(create(&["0-8191", "8192-16383", ""])), [EventKind::ClusterCreated]);
        fleet
    }

    fn apply(&mut self, decisions: Vec<Decision>) -> Vec<EventKind> {
        let entry = Entry { at_ms: 1, by: 1, decisions };
        let entry = Entry::decode(&entry.encode().unwrap()).unwrap();
        let events = self.0.apply(self.0.applied + 1, &entry);
        self.0.clusters.values().for_each(|cluster| cluster.map.validate().unwrap());
        events.iter().map(|event| event.kind).collect()
    }

    fn decide(&mut self, decision: ClusterDecision) -> Vec<EventKind> {
        self.apply(vec![Decision::Cluster(decision)])
    }

    #[track_caller]
    fn refuses(&mut self, decision: ClusterDecision, error: &str) {
        let refusal = self.0.check_cluster_decision(&decision).unwrap_err();
        assert!(refusal.contains(error), "{refusal}");
        let before = self.0.clusters.clone();
        assert_eq!(self.decide(decision), []);
        assert_eq!(self.0.clusters, before);
    }

    fn cluster(&self) -> &Cluster {
        &self.0.clusters["c"]
    }

    fn slots(&self) -> Vec<String> {
        self.cluster().map.shards.iter().map(|shard| shard.slots.to_string()).collect()
    }

    fn identify(&mut self, shard: u16, run_id: &str) {
        self.apply(vec![Decision::Identity {
            group: name(shard),
            epoch: self.0.groups[&name(shard)].epoch,
            run_id: RunId::parse(run_id).unwrap(),
            history: ReplId::parse("history").unwrap(),
            bundled: true,
            before: None,
        }]);
    }

    /// Returns the attempt, if one began.
    fn start(&mut self, id: u64) -> Option<u64> {
        let open = self.cluster().open_move(id)?;
        let [source_epoch, target_epoch] =
            [&open.source, &open.target].map(|shard| self.0.groups[shard].epoch);
        let events =
            self.decide(ClusterDecision::Start { cluster: cluster(), id, source_epoch, target_epoch });
        self.cluster().open_move(id)?.attempt.filter(|_| events == [EventKind::MoveStarted])
    }

    fn begin_failover(&mut self, shard: u16) {
        let (group, after) = (name(shard), self.0.groups[&name(shard)].last_epoch);
        self.apply(vec![Decision::Begin {
            group,
            after,
            cause: Cause::Crashed,
            target: None,
            timeout_ms: 0,
        }]);
    }

    fn finish_failover(&mut self, shard: u16) {
        let group = &self.0.groups[&name(shard)];
        let (epoch, successor) = (group.last_epoch, group.replicas.first().unwrap().clone());
        let (run_id, history) = (RunId::parse("next").unwrap(), ReplId::parse("next").unwrap());
        self.apply(vec![
            Decision::Promote {
                group: name(shard),
                epoch,
                successor,
                run_id: run_id.clone(),
                offset: 0,
                equals: BTreeMap::new(),
                offsets: Vec::new(),
                risk: None,
                branch: None,
                apart: false,
            },
            Decision::Switch { group: name(shard), epoch, run_id, history, bundled: true },
            Decision::End { group: name(shard), epoch, timeout: false },
        ]);
    }
}

#[test]
fn a_ledger_without_clusters_has_no_cluster_fields() {
    let mut fleet = Fleet::with_groups(0);
    let settings = Settings::with_quorum(1);
    fleet.apply(vec![Decision::Monitor {
        group: name(0),
        address: server(0, 0),
        settings,
        configured: true,
    }]);
    let json = String::from_utf8(fleet.0.encode()).unwrap();
    assert!(
        !json.contains("clusters\"") && !json.contains("\"cluster\"") && !json.contains("announced"),
        "{json}"
    );
}

#[test]
fn creation_needs_exactly_one_monitored_owner_per_slot() {
    let mut fleet = Fleet::with_groups(2);
    fleet.refuses(create(&["0-100", "100-16383"]), "slots 100 of 's1' overlap");
    fleet.refuses(create(&["0-99", "101-16383"]), "slots 100 are not covered");
    fleet.refuses(create(&["0-99", "100-16383", ""]), "no group is named 's2'");
    fleet.decide(create(&["0-99", "100-16383"]));
    fleet.refuses(create(&["0-16383"]), "already exists");
}

#[test]
fn only_the_commit_changes_the_owner() {
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    let attempt = fleet.start(1).unwrap();
    let before = fleet.cluster().map.clone();
    assert_eq!((before.version.revision, before.moves[0].acks), (attempt, 1));
    assert_eq!(fleet.slots(), ["0-8191", "8192-16383", ""]);
    assert_eq!(fleet.decide(commit(attempt)), [EventKind::MoveCommitted]);
    assert_eq!(fleet.slots(), ["100-8191", "8192-16383", "0-99"]);
    let map = &fleet.cluster().map;
    assert_eq!(map.version.layout, before.version.layout + 1);
    assert!(map.moves.is_empty() && map.shards[2].config_epoch > before.shards[2].config_epoch);
    fleet.refuses(commit(attempt), "has ended");
}

#[test]
fn a_change_of_either_shard_ends_the_attempt_in_the_same_entry() {
    let changes: [fn(&mut Fleet, u16); 3] = [
        Fleet::begin_failover,
        |fleet, shard| fleet.identify(shard, "restarted"),
        |fleet, shard| {
            _ = fleet.apply(vec![Decision::EpochFloor { group: name(shard), above: 900, displaced: false }])
        },
    ];
    for (change, shard) in changes.into_iter().flat_map(|change| [(change, 0), (change, 2)]) {
        let mut fleet = Fleet::new();
        fleet.decide(queue("0-99", 0, 2));
        let attempt = fleet.start(1).unwrap();
        change(&mut fleet, 1);
        assert!(fleet.cluster().attempt(attempt).is_some(), "another shard does not matter");
        change(&mut fleet, shard);
        fleet.refuses(commit(attempt), "has ended");
        assert_eq!((fleet.cluster().open_moves.len(), fleet.cluster().attempts_aborted), (1, 1));
    }
}

#[test]
fn a_higher_sync_quorum_of_the_target_ends_the_attempt() {
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    let attempt = fleet.start(1).unwrap();
    let epoch = fleet.0.groups["s2"].epoch;
    fleet.apply(vec![Decision::SyncSet {
        group: name(2),
        epoch,
        version: 2,
        quorum: 2,
        members: BTreeMap::new(),
        durability: Durability::Async,
        degraded: false,
    }]);
    fleet.refuses(commit(attempt), "has ended");
    fleet.start(1).unwrap();
    assert_eq!(fleet.cluster().map.moves[0].acks, 2);
}

#[test]
fn the_map_names_a_dead_master_until_the_switch() {
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    let before = fleet.cluster().map.shards[0].clone();
    fleet.begin_failover(0);
    let during = &fleet.cluster().map.shards[0];
    assert_eq!(
        (&during.master.address, during.epoch, during.master.failed),
        (&server(0, 0), before.epoch, true)
    );
    assert_eq!(fleet.start(1), None);
    fleet.finish_failover(0);
    let after = &fleet.cluster().map.shards[0];
    assert_eq!((&after.master.address, after.epoch), (&server(0, 1), fleet.0.groups["s0"].epoch));
    assert!(!after.master.failed && after.replicas[0].failed && after.config_epoch > before.config_epoch);
    let target_epoch = fleet.0.groups["s2"].epoch;
    let stale =
        ClusterDecision::Start { cluster: cluster(), id: 1, source_epoch: before.epoch, target_epoch };
    fleet.refuses(stale, "cannot start");
    assert!(fleet.start(1).is_some());
}

#[test]
fn the_map_lists_each_replica_in_cluster_mode_once() {
    let mut fleet = Fleet::new();
    let replicas = |fleet: &Fleet| fleet.cluster().map.shards[0].replicas.len();
    fleet.apply(vec![Decision::AddReplica { group: name(0), address: server(0, 2) }]);
    assert_eq!(replicas(&fleet), 1);
    for (same_as, expected) in [(1, 1), (0, 1), (2, 2)] {
        let announced = Some(Announcement::assumed(&server(0, same_as)));
        fleet.decide(ClusterDecision::Announce { group: name(0), address: server(0, 2), announced });
        assert_eq!(replicas(&fleet), expected);
    }
    fleet.apply(vec![Decision::Reset { group: name(0), forget: vec![server(0, 2)] }]);
    assert_eq!((replicas(&fleet), fleet.0.groups["s0"].announced.len()), (1, 2));
}

#[test]
fn racing_moves_neither_overlap_nor_share_a_shard() {
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    fleet.refuses(queue("99-100", 0, 1), "slots 99 are part of an open move");
    fleet.refuses(queue("9000", 0, 2), "changed their owner");
    fleet.refuses(queue("200", 0, 3), "'s3' is not a shard");
    fleet.decide(queue("9000", 1, 2));
    let attempt = fleet.start(1).unwrap();
    assert_eq!((fleet.start(1), fleet.start(2)), (None, None));
    assert_eq!(fleet.decide(abort(attempt, true)), [EventKind::MoveFailed]);
    let attempt = fleet.start(2).unwrap();
    fleet.decide(ClusterDecision::Cancel { cluster: cluster(), id: None });
    fleet.refuses(commit(attempt), "has ended");
    let states: Vec<MoveState> = fleet.cluster().ended_moves.iter().map(|ended| ended.state).collect();
    assert_eq!(states, [MoveState::Failed, MoveState::Cancelled]);
}

#[test]
fn a_shard_leaves_the_cluster_before_its_group_is_removed() {
    let mut fleet = Fleet::with_groups(2);
    fleet.decide(create(&["", "0-16383"]));
    let remove_group = [Decision::Remove { group: name(0) }];
    assert!(fleet.0.cluster_conflict(&remove_group).unwrap().contains("SENTINEL CLUSTER REMOVE-SHARD c s0"));
    assert_eq!(fleet.apply(remove_group.to_vec()), []);
    fleet.refuses(remove(1, true), "still owns 16384 slots");
    assert_eq!(fleet.decide(remove(0, false)), [EventKind::ShardRemoved]);
    assert!(fleet.cluster().former_shards.contains("s0") && !fleet.0.groups["s1"].requires_cluster_mode());
    fleet.begin_failover(1);
    assert!(fleet.cluster().map.shards[0].master.failed, "the remaining shard has moved to position 0");
    assert_eq!(fleet.apply(remove_group.to_vec()), [EventKind::MonitorEnd]);
    assert!(fleet.cluster().former_shards.is_empty());
    fleet.refuses(remove(1, false), "add FORCE");
    assert_eq!(fleet.decide(remove(1, true)), [EventKind::ShardRemoved, EventKind::ClusterRemoved]);
    assert!(fleet.0.clusters.is_empty() && fleet.0.groups["s1"].cluster.is_none());
}

#[test]
fn a_recovered_ledger_adopts_a_commit_that_it_missed() {
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    let attempt = fleet.start(1).unwrap();
    let voter = Voter { uuid: "u".into(), run_id: "r".into(), address: None };
    fleet.0.recover(Survivor { id: 1, address: Address::new("h", 1), voter }, 1000, 1, 1);
    fleet.refuses(commit(attempt), "has ended");
    assert_eq!(fleet.start(1), None, "the map is not verified yet");
    let adopt = |layout| ClusterDecision::Adopt {
        cluster: cluster(),
        assignment: assignment(
            MapVersion { layout, revision: attempt + 1 },
            &["100-8191", "8192-16383", "0-99"],
        ),
    };
    fleet.refuses(adopt(1), "not newer");
    let revision = fleet.cluster().map.version.revision;
    assert_eq!(fleet.decide(adopt(2)), [EventKind::MoveCommitted, EventKind::ClusterCreated]);
    assert_eq!(fleet.slots(), ["100-8191", "8192-16383", "0-99"]);
    assert!(fleet.cluster().map.version > MapVersion { layout: 2, revision });
}

#[test]
fn the_largest_cluster_fits_an_entry_and_a_snapshot() {
    let mut fleet = Fleet::with_groups(SHARDS_MAX as u16 + 1);
    let slots: Vec<String> =
        (0..SHARDS_MAX as u16).map(|i| SlotSet::range(i * 16, i * 16 + 15).to_string()).collect();
    fleet.decide(create(&slots.iter().map(String::as_str).collect::<Vec<_>>()));
    let snapshot = fleet.0.encode();
    assert!(snapshot.len() < 4 << 20, "{} bytes", snapshot.len());
    assert_eq!(Ledger::decode(&snapshot).unwrap().clusters["c"], *fleet.cluster());
    let change = Change { add: Some(name(SHARDS_MAX as u16)), ..Change::default() };
    fleet.refuses(ClusterDecision::Change { cluster: cluster(), change }, "at most 1024 shards");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_order_of_decisions_keeps_the_invariants(
        steps in prop::collection::vec((0..12u8, 0..4u16, 0..4u16, 0..16u16), 0..80),
    ) {
        let mut fleet = Fleet::new();
        for (kind, a, b, block) in steps {
            let before = fleet.cluster().clone();
            let id = before.open_moves.get(usize::from(a % 2)).map_or(0, |open| open.id);
            let attempt = before.map.moves.first().map_or(0, |running| running.attempt);
            match kind {
                0..=2 => _ = fleet.decide(queue(&format!("{}-{}", block * 1000, block * 1000 + 1200), a % 2, b)),
                3 | 4 => _ = fleet.start(id),
                5 => _ = fleet.decide(commit(attempt)),
                6 => _ = fleet.decide(abort(attempt, b == 0)),
                7 => _ = fleet.decide(ClusterDecision::Cancel { cluster: cluster(), id: Some(id) }),
                8 => _ = fleet.decide(remove(a, false)),
                9 => {
                    let change = Change { add: Some(name(a)), ..Change::default() };
                    fleet.decide(ClusterDecision::Change { cluster: cluster(), change });
                }
                10 => fleet.begin_failover(a),
                _ => fleet.finish_failover(a),
            }
            let Cluster { map, open_moves, .. } = fleet.cluster();
            prop_assert_eq!(map.version > before.map.version, *map != before.map);
            for (index, shard) in map.shards.iter().enumerate() {
                let group = &fleet.0.groups[&shard.name];
                prop_assert_eq!(group.cluster.as_ref().and_then(|cluster| cluster.index), Some(index));
                prop_assert_eq!((shard.epoch, &shard.master.address), (group.epoch, &group.master));
                prop_assert!(!group.failing_over() || map.move_of(&shard.name).is_none());
                let had = before.map.shard(&shard.name).map(|old| old.slots.clone()).unwrap_or_default();
                prop_assert!(had == shard.slots || (kind == 5 && map.version.layout > before.map.version.layout));
            }
            for open in open_moves {
                prop_assert!(open.slots.is_subset(&map.shard(&open.source).unwrap().slots));
                prop_assert!(map.shard(&open.target).is_some());
            }
            prop_assert_eq!(open_moves.iter().filter(|open| open.attempt.is_some()).count(), map.moves.len());
        }
    }
}

#[test]
fn slots_are_not_committed_to_a_weaker_or_degraded_target() {
    fn put_in_force(fleet: &mut Fleet, shard: u16, durability: Durability, has_member: bool) {
        let group = &fleet.0.groups[&name(shard)];
        let (epoch, version) = (group.epoch, group.sync_set().version + 1);
        let member = has_member.then(|| (server(shard, 1), RunId::parse("replica").unwrap()));
        let members = member.into_iter().collect();
        fleet.apply(vec![
            Decision::SyncSet {
                group: name(shard),
                epoch,
                version,
                quorum: 1,
                members,
                durability,
                degraded: false,
            },
            Decision::SyncSetSettled { group: name(shard), version },
        ]);
    }
    let mut fleet = Fleet::new();
    fleet.decide(queue("0-99", 0, 2));
    let attempt = fleet.start(1).unwrap();
    put_in_force(&mut fleet, 0, Durability::Sync, true);
    fleet.refuses(commit(attempt), "durability sync is in force on 's0' but not on 's2'");
    fleet.decide(abort(attempt, false));
    assert_eq!(fleet.start(1), None);

    put_in_force(&mut fleet, 2, Durability::Sync, true);
    let attempt = fleet.start(1).unwrap();
    assert_eq!(fleet.cluster().map.moves[0].acks, 1);
    put_in_force(&mut fleet, 2, Durability::Sync, false);
    fleet.refuses(commit(attempt), "too few replicas in sync");
    put_in_force(&mut fleet, 2, Durability::Sync, true);
    assert_eq!(fleet.decide(commit(attempt)), [EventKind::MoveCommitted]);
}
