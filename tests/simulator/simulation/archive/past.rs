//! A moment that could once be restored gives the same data until retention ends it.

use super::archiver::Content;
use super::hosts::{Hosts, Options};
use super::shard::Values;
use super::world::{START_MS, World};
use super::{Faults, Shape, check_latest, outcome, restore, seeds, shape_of, timelines};
use crate::simulation::Outcome;
use crate::simulation::check::{Verdict, Violation};
use crate::simulation::tally::Tally;
use std::collections::BTreeMap;
use vedette::archive::format::{ObjectKind, ObjectName, SegmentName, ShardPath};
use vedette::archive::moment::Target;
use vedette::archive::retention::expired;

const RETAIN_MS: u64 = 25_000;
const SAMPLE_MS: usize = 410;
/// Two periods of polls or timestamps.
const NEAR_MS: u64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StoredMark {
    time_ms: u64,
    /// A new master's first segment repeats it from the old master.
    is_inherited: bool,
}

struct Answer {
    values: Values,
    /// Whether every shard had marks shortly before and after its time.
    is_marked: bool,
    mark: Option<StoredMark>,
    /// The installation to name if several have this time.
    installation: String,
}

/// The first answer for each time.
type Answers = BTreeMap<u64, Answer>;

fn objects_by_shard(world: &World) -> BTreeMap<ShardPath, Vec<ObjectName>> {
    let mut shards = BTreeMap::<_, Vec<_>>::new();
    for (name, _) in world.store.objects.values() {
        shards.entry(name.shard.clone()).or_default().push(name.clone());
    }
    shards
}

fn prune(world: &mut World, retain_ms: u64) -> usize {
    let shards = objects_by_shard(world);
    let names = shards.values().flat_map(|objects| expired(objects, retain_ms, world.now_ms));
    Vec::from_iter(names).iter().filter_map(|name| world.store.objects.remove(&name.to_string())).count()
}

fn is_marked(world: &World, time_ms: u64) -> bool {
    let mut shards = BTreeMap::new();
    for (name, content) in world.store.objects.values() {
        let Content::Segment(segment) = content else { continue };
        let mut pairs = segment.header.marks.windows(2).map(|pair| pair[0].time_ms..pair[1].time_ms);
        let is_near = pairs.any(|times| times.contains(&time_ms) && times.end - times.start <= NEAR_MS);
        *shards.entry(&name.shard.shard).or_insert(false) |= is_near;
    }
    shards.values().all(|is_near| *is_near)
}

/// The last stored mark at or before this time.
fn last_mark(world: &World, time_ms: u64) -> Option<StoredMark> {
    let follows_branch = |segment: &SegmentName| {
        let mut kinds = world.store.objects.values().map(|(name, _)| &name.kind);
        kinds.any(|kind| {
            matches!(kind, ObjectKind::Branch(it) if it.replid == segment.replid && segment.start <= it.offset)
        })
    };
    let marks = world.store.objects.values().filter_map(|(_, content)| {
        let Content::Segment(segment) = content else { return None };
        let index = segment.header.marks.iter().rposition(|mark| mark.time_ms <= time_ms)?;
        let is_inherited = index == 0 && follows_branch(&segment.name);
        Some(StoredMark { time_ms: segment.header.marks[index].time_ms, is_inherited })
    });
    marks.max()
}

/// Two archivers poll stock servers at different times. The one that stores its segment later may therefore have a
/// closer mark for the last writes before a failover, and the timeline prefers that to an inherited mark.
fn is_more_exact(world: &World, time_ms: u64, first: &Answer, values: Values) -> bool {
    let Some((old, new)) = first.mark.zip(last_mark(world, time_ms)) else { return false };
    world.shape == Shape::Stock
        && old.is_inherited
        && !new.is_inherited
        && (old.time_ms + 1..=old.time_ms + NEAR_MS).contains(&new.time_ms)
        && values.iter().zip(first.values).all(|(&value, first)| value >= first)
}

/// Asks for the last seconds, or for all kept moments. Returns the number of answers that were compared.
fn compare(world: &World, answers: &mut Answers, is_complete: bool) -> Result<usize, Violation> {
    let (timelines, mut compared) = (timelines(world, None), 0);
    let age_ms = if is_complete { RETAIN_MS } else { 3000 };
    for time_ms in (START_MS..world.now_ms).step_by(SAMPLE_MS).filter(|ms| ms + age_ms >= world.now_ms) {
        // An archive cannot distinguish an outage from a time that a clock skipped. If the clock then shows that
        // time, the state from then is the better answer.
        let is_repeated = world.clock_returns.iter().any(|times| times.contains(&time_ms));
        let known = answers.get(&time_ms).map(|first| first.installation.clone());
        let installation = known.unwrap_or_else(|| world.installation_at(time_ms));
        let result = restore(world, &timelines, Target::Time(time_ms), &installation);
        match (answers.get_mut(&time_ms), result) {
            (Some(first), _) if is_repeated && !first.is_marked => {}
            (Some(first), Ok(values)) if values == first.values => compared += 1,
            (Some(first), Ok(values)) if is_more_exact(world, time_ms, first, values) => {
                (first.values, first.mark) = (values, last_mark(world, time_ms));
            }
            (Some(Answer { values: first, .. }), result) => {
                let (at, now) = (time_ms - START_MS, world.now_ms - START_MS);
                // A reported gap counts too, because the archive has lost a restore point that it had.
                return Err(violation!(I64, "{at} ms gave {first:?}, but at {now} ms it gives {result:?}"));
            }
            (None, Ok(values)) if world.has_stored_everything() => {
                let gives_them = |id: &String| {
                    restore(world, &super::timelines(world, Some(id)), Target::Time(time_ms), id)
                        == Ok(values)
                };
                let ids = objects_by_shard(world).into_keys().map(|path| path.id);
                let installation = ids.rev().find(gives_them).unwrap_or(installation);
                let (is_marked, mark) = (is_marked(world, time_ms), last_mark(world, time_ms));
                answers.insert(time_ms, Answer { values, is_marked, mark, installation });
            }
            (None, _) => {}
        }
    }
    Ok(compared)
}

#[derive(Debug, Default)]
struct Counts {
    compared: usize,
    pruned: usize,
    abandoned_writes: usize,
    clock_returns: usize,
    reinstallations: usize,
}

fn check(world: &mut World, seed: u64, counts: &mut Counts) -> Verdict {
    let mut answers = Answers::new();
    // Only one host has the retention time that the comparison expects, and any of them may be the active one.
    let mut hosts =
        Hosts::new(seed, &[RETAIN_MS, 4000, 1000].map(|retain_ms| Options { retain_ms, has_keys: false }));
    world.run(5000, None);
    for second in 0..80 {
        world.run(1000, (second < 55).then_some(Faults::Disasters));
        counts.pruned += hosts.retain_ms_after_a_restart().map_or(0, |retain_ms| prune(world, retain_ms));
        counts.compared += compare(world, &mut answers, second % 8 == 7)?;
    }
    counts.abandoned_writes += world.abandoned_writes;
    counts.clock_returns += world.clock_returns.len();
    counts.reinstallations += timelines(world, None).len() - 1;
    check_latest(world)
}

fn run_shape(seed: u64, shape: Shape, counts: &mut Counts) -> Outcome {
    let mut world = World::new(seed, shape, Faults::Disasters);
    let verdict = check(&mut world, seed, counts);
    outcome(&world, Vec::new(), verdict)
}

pub fn run(seed: u64) -> Outcome {
    run_shape(seed, shape_of(seed), &mut Counts::default())
}

#[test]
fn a_restorable_moment_never_changes() {
    let (mut counts, mut tally) = (Counts::default(), Tally::new("archive-past"));
    seeds().for_each(|seed| tally.record(seed, &run_shape(seed, shape_of(seed), &mut counts).violations));
    println!("{counts:?}");
    tally.assert_passes();
    let Counts { compared, pruned, abandoned_writes, clock_returns, reinstallations } = counts;
    assert!(
        [compared, pruned, abandoned_writes, clock_returns, reinstallations].iter().all(|&n| n > 0),
        "{counts:?}"
    );
}

#[test]
fn a_second_archiver_may_date_the_last_writes_before_a_failover_more_exactly() {
    assert_eq!(run_shape(2_867_756_797, Shape::Stock, &mut Counts::default()).failure, None);
}
