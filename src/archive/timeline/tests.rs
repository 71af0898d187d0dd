//! Timelines and retention on archives that exist only as names and headers.

use super::{Cause, Period, Plan, PlanError, Timeline};
use crate::archive::format::*;
use crate::archive::moment::{FlushId, Target};
use crate::archive::retention::expired;
use crate::base::model::ReplId;
use crate::base::stdx::Rng;

#[derive(Clone, Default)]
struct Objects {
    /// The shard of new objects. Empty for a group.
    shard: &'static str,
    all: Vec<(ObjectName, Header)>,
}

fn id(number: u64) -> ReplId {
    ReplId::parse(&format!("id{number}")).unwrap()
}

fn owns(offset: u64, layout: u64, slots: &str) -> Ownership {
    Ownership { offset, layout, slots: slots.parse().unwrap() }
}

impl Objects {
    fn add(&mut self, created_ms: u64, kind: ObjectKind, header: Header) {
        let is_cluster = !self.shard.is_empty();
        let shard = ShardPath { name: "n".into(), is_cluster, id: "i".into(), shard: self.shard.into() };
        self.all.push((ObjectName { shard, created_ms, writer: 0, is_encrypted: false, kind }, header));
    }

    fn snapshot(&mut self, replid: u64, time_ms: u64, offset: u64) {
        self.add(
            time_ms,
            ObjectKind::Snapshot(SnapshotName { replid: id(replid), offset }),
            Header::default(),
        );
    }

    fn branch(&mut self, replid: u64, time_ms: u64, offset: u64) {
        let branch = BranchName { replid: id(replid), parent: id(replid - 1), offset };
        self.add(time_ms, ObjectKind::Branch(branch), Header::default());
    }

    /// Takes the times and offsets of the marks.
    fn segment(&mut self, replid: u64, marks: &[(u64, u64)]) -> &mut Header {
        let ((from_ms, start), (to_ms, end)) = (marks[0], marks[marks.len() - 1]);
        let (replid, has_slots) = (id(replid), !self.shard.is_empty());
        let name = SegmentName {
            replid,
            start,
            end,
            resume: end,
            from_ms,
            to_ms,
            has_flush: true,
            has_slots,
            begins: None,
        };
        let marks = marks.iter().map(|&(time_ms, offset)| Mark { time_ms, offset }).collect();
        self.add(to_ms, ObjectKind::Segment(name), Header { complete: end, marks, ..Header::default() });
        &mut self.all.last_mut().unwrap().1
    }

    fn timeline(&self) -> Timeline {
        Timeline::from_objects(self.all.iter().map(|(name, _)| (name.clone(), 1))).remove(0)
    }

    fn header(&self, name: &ObjectName) -> Header {
        self.all.iter().find(|(known, _)| known == name).unwrap().1.clone()
    }

    fn plan(&self, target: Target) -> Result<Plan, PlanError> {
        self.timeline().plan(target, &mut |name| Ok(self.header(name)))
    }

    /// The slots and the end of each part.
    fn parts(&self, target: Target) -> Option<Vec<String>> {
        let parts = self.plan(target).ok()?.parts.into_iter();
        Some(
            parts
                .map(|it| format!("{}@{}:{}", it.slots.unwrap_or_default(), it.chain.replid, it.chain.offset))
                .collect(),
        )
    }

    fn periods(&self) -> Vec<Period> {
        self.timeline().periods(&mut |name| Ok(self.header(name)))
    }

    fn expired(&self, retain_ms: u64, now_ms: u64) -> Vec<ObjectName> {
        expired(&Vec::from_iter(self.all.iter().map(|(name, _)| name.clone())), retain_ms, now_ms)
    }

    fn prune(&mut self, retain_ms: u64, now_ms: u64) {
        let expired = self.expired(retain_ms, now_ms);
        self.all.retain(|(name, _)| !expired.contains(name));
    }

    fn end(&self, unix_ms: u64) -> Option<String> {
        self.parts(Target::Time(unix_ms)).map(|parts| parts.concat())
    }
}

#[test]
fn overlaps_are_applied_once_and_the_latest_state_follows_the_branch() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 10);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.segment(1, &[(1500, 50), (2500, 180), (3000, 200)]);
    objects.snapshot(1, 2500, 180);
    objects.branch(2, 3500, 150);
    objects.segment(2, &[(3000, 150), (4000, 300)]);
    let chain = objects.plan(Target::Latest).unwrap().parts.remove(0).chain;
    assert_eq!(Vec::from_iter(chain.steps.into_iter().map(|step| step.range)), [10..100, 100..150, 150..300]);
    assert_eq!(objects.end(2600).unwrap(), "@id1:180");
    assert_eq!(objects.timeline().missing_objects(), [""; 0]);

    objects.all.retain(|(name, _)| !matches!(name.kind, ObjectKind::Branch(_)));
    assert!(objects.plan(Target::Latest).unwrap_err().to_string().contains("branches/*-id2-*"));
}

#[test]
fn a_missing_segment_is_a_gap_until_the_next_snapshot() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.segment(1, &[(3000, 200), (4000, 300)]);
    for target in [Target::Latest, Target::Time(2500), Target::Time(3500)] {
        assert!(objects.plan(target).unwrap_err().to_string().contains("*-id1-100-* is missing"));
    }
    objects.snapshot(1, 4000, 300);
    objects.segment(1, &[(4000, 300), (5000, 400)]);
    assert_eq!(
        objects.periods(),
        [Period { from_ms: 1000, to_ms: 2000 }, Period { from_ms: 4000, to_ms: 5000 }]
    );
    assert_eq!(objects.timeline().missing_objects().len(), 1);
}

#[test]
fn the_state_before_a_rollback_lasts_until_the_next_master_runs() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100), (3000, 900)]);
    objects.branch(2, 60_000, 100);
    objects.segment(2, &[(3000, 100), (60_000, 100), (61_000, 150)]);
    let ends = [3000, 3001, 59_999, 60_000].map(|unix_ms| objects.end(unix_ms).unwrap());
    assert_eq!(ends, ["@id1:900", "@id1:900", "@id1:900", "@id2:100"]);
    let [rollback] = &objects.timeline().rollbacks()[..] else { panic!("not one rollback") };
    assert_eq!(rollback.cause(), Cause::Rollback(Some(100)));
    assert_eq!(objects.parts(Target::BeforeFlush(rollback.id())).unwrap(), ["@id1:900"]);
}

#[test]
fn old_data_that_returns_does_not_stand_for_the_time_of_an_unrelated_master() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.snapshot(7, 20_000, 0);
    objects.segment(7, &[(20_000, 0), (21_000, 10)]);
    objects.branch(2, 60_000, 100);
    objects.segment(2, &[(2000, 100), (60_000, 100), (61_000, 150)]);
    let ends = [2000, 19_000, 21_000, 40_000, 60_000].map(|unix_ms| objects.end(unix_ms).unwrap_or_default());
    assert_eq!(ends, ["@id1:100", "", "@id7:10", "", "@id2:100"]);
    let periods = Vec::from_iter(objects.periods().iter().map(|it| (it.from_ms, it.to_ms)));
    assert_eq!(periods, [(1000, 2000), (20_000, 21_000), (61_000, 61_000)]);
}

#[test]
fn a_time_that_occurred_twice_keeps_its_first_state_and_names_the_second() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100), (3000, 200), (4000, 300)]);
    objects.segment(1, &[(1500, 300), (2000, 400), (2500, 500)]);
    let plan = objects.plan(Target::Time(2100)).unwrap();
    assert_eq!(plan.parts[0].chain.offset, 100);
    assert!(plan.warnings.concat().ends_with("--at position-2100-400"), "{plan:?}");
    assert_eq!(
        objects.parts(Target::BeforeFlush(FlushId { time_ms: 2100, offset: 400 })).unwrap(),
        ["@id1:400"]
    );
}

#[test]
fn a_rollback_does_not_change_a_time_that_two_masters_recorded() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100), (3000, 200)]);
    objects.segment(1, &[(1200, 200), (1500, 300)]);
    objects.branch(2, 1800, 300);
    objects.segment(2, &[(1500, 300), (2000, 400), (2500, 500)]);
    assert_eq!(objects.end(2100).unwrap(), "@id1:100");
    let rollback = BranchName { replid: id(3), parent: id(1), offset: 250 };
    objects.add(9000, ObjectKind::Branch(rollback), Header::default());
    objects.segment(3, &[(9000, 250), (9500, 350)]);
    assert_eq!(objects.end(2100).unwrap(), "@id1:100");
}

#[test]
fn a_clock_that_jumped_ahead_hides_no_later_write() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100), (9_000_000, 110)]);
    objects.segment(1, &[(5000, 110), (6000, 200), (7000, 300)]);
    assert_eq!(
        [4000, 6500, 8000].map(|ms| objects.end(ms)),
        [Some("@id1:100".into()), Some("@id1:200".into()), None]
    );
}

#[test]
fn a_gap_is_blamed_on_its_restore_even_if_the_snapshot_follows_at_once() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.snapshot(1, 2500, 150);
    objects.segment(1, &[(3000, 150), (4000, 200)]);
    let ObjectKind::Segment(segment) = &mut objects.all[3].0.kind else { panic!("not a segment") };
    segment.begins = Some(Begins::Restore);
    assert_eq!(objects.timeline().gaps(&objects.periods())[0].1, "a restore replaced the data");
}

#[test]
fn retention_keeps_the_state_before_an_outage_until_a_newer_one_is_as_old() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.snapshot(2, 100_000, 0);
    objects.segment(2, &[(100_000, 0), (101_000, 10)]);
    objects.prune(10_000, 101_000);
    assert_eq!(objects.end(2000).unwrap(), "@id1:100");
    assert_eq!(objects.timeline().rollbacks()[0].cause(), Cause::Restart);
    objects.prune(10_000, 120_000);
    assert_eq!((objects.end(2000), objects.all.len()), (None, 2));
}

#[test]
fn objects_from_the_future_expire_with_their_neighbors() {
    let (mut objects, future_ms) = (Objects::default(), 1 << 40);
    objects.snapshot(1, future_ms, 0);
    objects.segment(1, &[(future_ms, 0), (future_ms + 1000, 100)]);
    for step in 1..10 {
        objects.snapshot(1, step * 1000, step * 100);
        objects.segment(1, &[(step * 1000, step * 100), (step * 1000 + 1000, step * 100 + 100)]);
    }
    objects.prune(2000, 10_000);
    assert!(objects.all.iter().all(|(name, _)| (4000..future_ms).contains(&name.created_ms)));
    assert_eq!(objects.timeline().missing_objects(), [""; 0]);
}

/// Slots 100 to 199 leave shard a at 1950 and reach shard b at `arrival_ms`. An offset equals its time.
fn slot_move(arrival_ms: u64) -> Objects {
    let marks = Vec::from_iter((1000..=9000).step_by(100).map(|ms| (ms, ms)));
    let mut objects = Objects { shard: "a", all: Vec::new() };
    objects.snapshot(1, 1000, 1000);
    objects.segment(1, &marks).ownership = vec![owns(0, 1, "0-199"), owns(1950, 2, "0-99")];
    objects.shard = "b";
    objects.snapshot(2, 1000, 1000);
    objects.segment(2, &marks).ownership = vec![owns(0, 1, "200-16383"), owns(arrival_ms, 2, "100-16383")];
    objects
}

#[test]
fn each_slot_has_one_source_during_a_move() {
    assert_eq!(slot_move(1850).parts(Target::Time(1900)).unwrap(), ["100-16383@id2:1900", "0-99@id1:1900"]);
    let parts = slot_move(6000).parts(Target::Time(5000)).unwrap();
    assert_eq!(parts, ["0-99@id1:5000", "200-16383@id2:5000", "100-199@id1:1950"]);
    assert_eq!(slot_move(6000).plan(Target::Time(5000)).unwrap().parts[2].unix_ms, 5000);

    let mut objects = slot_move(2000);
    objects.all.truncate(2);
    assert!(objects.plan(Target::Latest).unwrap_err().to_string().contains("200-16383 is missing"));
    assert_eq!(objects.periods(), []);
}

#[test]
fn the_first_objects_of_a_new_shard_change_no_earlier_time() {
    let mut objects = slot_move(2000);
    // Shard b learns of the move, but the slots go to shard c.
    objects.all[3].1.ownership[1] = owns(2000, 2, "200-16383");
    let restore = |objects: &Objects| [2500, 5000].map(|ms| objects.parts(Target::Time(ms)));
    let before = restore(&objects);
    assert_eq!(before[0].as_ref().unwrap(), &["0-99@id1:2500", "200-16383@id2:2500", "100-199@id1:1950"]);
    assert_eq!(before[1], None, "shard c may have written to its slots");
    assert!(objects.parts(Target::Latest).unwrap().contains(&"100-199@id1:1950".to_owned()));

    objects.shard = "c";
    objects.snapshot(3, 8000, 8000);
    objects.segment(3, &[(8000, 8000), (9000, 9000)]).ownership = vec![owns(0, 2, "100-199")];
    assert_eq!(restore(&objects), before);
}

#[test]
fn the_position_before_a_cluster_flush_precedes_it_on_every_shard() {
    let flush = |time_ms| Flush { time_ms, offset: time_ms + 7, all: true, db: None };
    let mut objects = slot_move(2000);
    objects.all[1].1.flushes = vec![flush(3000), flush(7300)];
    objects.all[3].1.flushes = vec![flush(7000)];
    let (events, _) = objects.timeline().flushes(10, &mut |name| Some(objects.header(name)));
    let parts =
        Vec::from_iter(events.iter().map(|event| objects.parts(Target::BeforeFlush(event.id())).unwrap()));
    assert_eq!(parts, [["0-99@id1:3007", "100-16383@id2:3000"], ["100-16383@id2:7007", "0-99@id1:7307"]]);
}

#[test]
fn the_position_before_a_flush_takes_an_idle_shard_from_the_end_of_its_archive() {
    let mut objects = slot_move(2000);
    objects.segment(2, &[(9000, 9000), (20_000, 9500), (20_100, 9600)]).ownership =
        vec![owns(0, 2, "100-16383")];
    objects.all[4].1.flushes = vec![Flush { time_ms: 20_000, offset: 9500, all: true, db: None }];
    let plan = objects.plan(Target::BeforeFlush(FlushId { time_ms: 20_000, offset: 9500 })).unwrap();
    assert_eq!(Vec::from_iter(plan.parts.iter().map(|part| part.chain.offset)), [9500, 9000]);
    assert!(plan.warnings.concat().contains("slots of a are restored as of"), "{plan:?}");
}

#[test]
fn a_segment_without_marks_does_not_make_a_shard_look_drained() {
    let mut objects = slot_move(2000);
    objects.segment(2, &[(9000, 9000), (9100, 9100)]);
    let ObjectKind::Segment(segment) = &mut objects.all[4].0.kind else { panic!("not a segment") };
    (segment.from_ms, segment.to_ms, segment.has_slots) = (0, 0, false);
    assert_eq!(objects.timeline().shards[1].has_slots_around(9500), [true, false]);
    objects.all.drain(..2);
    assert_eq!(objects.expired(1000, 100_000), []);
}

#[test]
fn a_master_with_an_unknown_parent_follows_a_restart() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 0);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.branch(5, 9000, 0);
    objects.segment(5, &[(9000, 0), (10_000, 10)]);
    assert_eq!(objects.timeline().rollbacks()[0].cause(), Cause::Restart);
}

#[test]
fn segments_that_expire_after_a_rollback_are_not_missing() {
    let mut objects = Objects::default();
    objects.snapshot(1, 1000, 10);
    objects.segment(1, &[(1000, 0), (2000, 100)]);
    objects.branch(2, 2000, 100);
    objects.segment(2, &[(2000, 100), (3000, 200)]);
    objects.branch(3, 3000, 200);
    for second in 3..20 {
        objects.segment(3, &[(second * 1000, second * 100 - 100), (second * 1000 + 1000, second * 100)]);
    }
    objects.snapshot(3, 6500, 550);
    objects.snapshot(3, 19_500, 1850);
    let rollback = BranchName { replid: id(4), parent: id(1), offset: 50 };
    objects.add(21_000, ObjectKind::Branch(rollback), Header::default());
    objects.segment(4, &[(21_000, 50), (22_000, 60)]);
    let count = objects.all.len();
    objects.prune(4000, 22_000);
    assert!(objects.all.len() < count);
    assert_eq!(objects.timeline().missing_objects(), [""; 0]);

    objects.all.retain(|(name, _)| name.created_ms != 12_000);
    assert_eq!(objects.timeline().missing_objects().len(), 1);
}

#[test]
fn retention_keeps_every_kept_moment_with_two_archivers() {
    for seed in 0..100 {
        let (mut rng, mut objects) = (Rng::with_seed(seed), Objects::default());
        let (mut replid, mut offset, mut outdated) = (1, 10_000, Vec::new());
        let retain_ms = rng.u64(3000..15_000);
        for ms in (1000..60_000).step_by(1000) {
            if ms % 10_000 == 1000 || rng.u8(..6) == 0 {
                objects.snapshot(replid, ms, offset);
            }
            objects.segment(replid, &[(ms, offset), (ms + 500, offset + 50), (ms + 1000, offset + 100)]);
            offset += 100;
            if ms % 3000 == 0 && rng.bool() {
                (replid, offset) = (replid + 1, offset - rng.u64(..200));
                objects.branch(replid, ms + 1000, offset);
            }
            outdated.extend(objects.expired(retain_ms, ms));
        }
        outdated.extend(objects.expired(retain_ms, 60_000));
        let mut pruned = objects.clone();
        pruned.all.retain(|(name, _)| !outdated.contains(name));
        assert!(pruned.all.len() < objects.all.len(), "seed {seed}");
        assert_eq!(pruned.timeline().missing_objects(), [""; 0], "seed {seed}");
        for target in (60_000 - retain_ms..60_000).step_by(250).map(Target::Time) {
            assert_eq!(pruned.parts(target), Some(objects.parts(target).unwrap()), "seed {seed}");
        }
        let much_later = pruned.expired(retain_ms, u64::MAX);
        pruned.all.retain(|(name, _)| !much_later.contains(name));
        assert_eq!(pruned.parts(Target::Latest), objects.parts(Target::Latest), "seed {seed}");
    }
}

#[test]
fn the_latest_state_is_complete_only_until_the_end_of_a_late_shard() {
    for (end_ms, expected_ms) in [(70_000, 100_000), (2000, 2000)] {
        let mut objects = Objects::default();
        for (shard, slots, end_ms) in [("a", "0-99", 100_000), ("b", "100-16383", end_ms)] {
            objects.shard = shard;
            objects.snapshot(1, 1000, 0);
            objects.segment(1, &[(1000, 0), (end_ms, 100)]).ownership = vec![owns(0, 1, slots)];
        }
        assert_eq!(objects.plan(Target::Latest).unwrap().complete_until_ms(), expected_ms);
    }
}
