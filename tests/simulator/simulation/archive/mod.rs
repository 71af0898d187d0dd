//! The recorder and the timeline together, against modelled servers and a modelled store.

mod archiver;
pub mod hosts;
pub mod past;
mod shard;
mod world;

use super::Outcome;
use super::check::{Verdict, Violation};
use super::tally::Tally;
use archiver::Content;
use shard::{KEYS, Values, replay, slots_of};
use vedette::archive::format::ObjectName;
use vedette::archive::moment::Target;
use vedette::archive::timeline::{PlanError, Timeline};
use world::{START_MS, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Bundled,
    Stock,
    Cluster,
}

/// Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
enum Faults {
    /// Lagging replicas, failovers that discard writes, and slot moves.
    OfServers,
    /// Links that break at any byte, crashes of archivers, and store outages.
    OfArchivers,
    /// Backlogs that overflow, and restores.
    WithLoss,
    /// Power cuts, empty restarts, reinstallations, wrong clocks and paused archivers.
    Disasters,
}

fn timelines(world: &World, installation: Option<&str>) -> Vec<Timeline> {
    let names = world.store.objects.values().map(|(name, _)| name);
    let chosen = names.filter(|name| installation.is_none_or(|id| name.shard.id == id));
    Timeline::from_objects_at(chosen.map(|name| (name.clone(), 1)), world.now_ms)
}

/// If wrong clocks have made installations overlap, the operator is asked to name one, and names `installation`.
fn restore(world: &World, all: &[Timeline], target: Target, installation: &str) -> Result<Values, PlanError> {
    let content = |name: &ObjectName| &world.store.objects[&name.to_string()].1;
    let segment = |name: &ObjectName| match content(name) {
        Content::Segment(segment) => segment,
        _ => panic!("{name} is not a segment"),
    };
    let mut restored = [0; KEYS];
    let plan = |timelines: &[Timeline]| {
        let chosen = Timeline::choose(timelines, target, &mut |name| Ok(segment(name).header.clone()));
        chosen
            .map(|(_, plan)| plan)
            .map_err(|directories| PlanError::Outside(format!("one of {directories:?}")))
    };
    let plan = match plan(all) {
        Err(_) if !world.clock_returns.is_empty() => plan(&timelines(world, Some(installation)))?,
        chosen => chosen?,
    };
    for part in plan?.parts {
        let &Content::Snapshot(mut values) = content(&part.chain.snapshot) else { panic!("not a snapshot") };
        let mut stream = Vec::new();
        for step in &part.chain.steps {
            let segment = segment(&step.segment);
            let [start, end] =
                [step.range.start, step.range.end].map(|it| (it - segment.name.start) as usize);
            stream.extend_from_slice(&segment.stream[start..end]);
        }
        replay(&mut values, &stream);
        for key in (0..KEYS).filter(|&key| part.slots.as_ref().is_none_or(|it| it.contains(slots_of(key).0)))
        {
            restored[key] = values[key];
        }
    }
    Ok(restored)
}

fn values_at(writes: &[Vec<(u64, u64)>; KEYS], time_ms: u64) -> Values {
    writes.each_ref().map(|writes| writes[writes.partition_point(|write| write.0 <= time_ms) - 1].1)
}

/// Checks what is left if all machines are lost now.
fn check_latest(world: &World) -> Verdict {
    let (at, needed) = (world.now_ms - START_MS, values_at(&world.writes, world.now_ms - 2000));
    match restore(world, &timelines(world, None), Target::Latest, &world.installation_at(world.now_ms)) {
        Ok(values) if (0..KEYS).all(|key| values[key] >= needed[key]) => Ok(()),
        latest => Err(violation!(
            ArchiveLag,
            "at {at} ms the latest state is {latest:?}, but 2 s before it was {needed:?}"
        )),
    }
}

#[derive(Debug, Default)]
struct Counts {
    restored: usize,
    in_gaps: usize,
    abandoned_writes: usize,
}

fn check_moments(
    world: &World,
    allows_gaps: bool,
    counts: &mut Counts,
    gaps: &mut Vec<Violation>,
) -> Verdict {
    let timelines = timelines(world, None);
    for at in (4000..world.now_ms - START_MS - 6000).step_by(410) {
        let time_ms = START_MS + at;
        // The archiver may or may not have read a write before a failover discarded it.
        let (low, high) =
            (values_at(&world.writes, time_ms - 1000), values_at(&world.all_writes, time_ms + 1000));
        let is_right = |key: usize, value| {
            (low[key]..=high[key]).contains(&value)
                && world.all_writes[key].iter().any(|write| write.1 == value)
        };
        match restore(world, &timelines, Target::Time(time_ms), &world.installation_at(time_ms)) {
            Ok(values) if (0..KEYS).all(|key| is_right(key, values[key])) => counts.restored += 1,
            Err(PlanError::Gap(_)) if allows_gaps => counts.in_gaps += 1,
            Err(PlanError::Gap(reason)) => {
                gaps.push(violation!(ArchiveGap, "{at} ms cannot be restored: {reason}"))
            }
            result => {
                return Err(violation!(
                    I63,
                    "{at} ms restores to {result:?}, not between {low:?} and {high:?}"
                ));
            }
        }
    }
    Ok(())
}

fn check(world: &mut World, faults: Faults, counts: &mut Counts, gaps: &mut Vec<Violation>) -> Verdict {
    world.run(5000, None);
    for _ in 0..40 {
        world.run(1000, Some(faults));
        if faults == Faults::OfServers && world.is_settled() {
            check_latest(world)?;
        }
    }
    world.run(world.store.down_until_ms.saturating_sub(world.now_ms) + 15_000, None);
    check_latest(world)?;
    let mut archivers = world.processes.iter().flat_map(|(_, archivers)| archivers);
    if !archivers.all(|archiver| archiver.lag(world.now()).is_some_and(|lag| lag.as_secs() < 2)) {
        return Err(violation!(ArchiveLag, "an archiver reports that it is late"));
    }
    counts.abandoned_writes += world.abandoned_writes;
    // Only an archiver that is running learns the times of a stock master's writes.
    let allows_gaps =
        faults == Faults::WithLoss || (world.shape, faults) == (Shape::Stock, Faults::OfArchivers);
    let gap = world.processes.iter().flat_map(|(_, archivers)| archivers).find_map(|archiver| archiver.gap());
    if let Some(gap) = gap.filter(|_| !allows_gaps) {
        gaps.push(violation!(ArchiveGap, "an archiver reports the gap {gap:?}"));
    }
    check_moments(world, allows_gaps, counts, gaps)
}

fn seeds() -> std::ops::Range<u64> {
    super::seeds::seeds(0..24)
}

fn shape_of(seed: u64) -> Shape {
    [Shape::Bundled, Shape::Stock, Shape::Cluster][seed as usize % 3]
}

/// Keeps the first of the gaps. The trace lists the objects in the store.
fn outcome(world: &World, gaps: Vec<Violation>, verdict: Verdict) -> Outcome {
    let objects = world.store.objects.iter();
    let mut trace = Vec::from_iter(
        objects.map(|(text, (name, _))| (name.created_ms.saturating_sub(START_MS) * 1000, text.clone())),
    );
    trace.sort();
    let end_us = (world.now_ms - START_MS) * 1000;
    trace.push((end_us, format!("{:?}, clocks set back over {:?}", world.shape, world.clock_returns)));
    Outcome { trace, ..Outcome::of(gaps.into_iter().take(1).chain(verdict.err()).collect()) }
}

fn run(seed: u64, faults: Faults, counts: &mut Counts) -> Outcome {
    let (mut world, mut gaps) = (World::new(seed, shape_of(seed), faults), Vec::new());
    let verdict = check(&mut world, faults, counts, &mut gaps);
    outcome(&world, gaps, verdict)
}

pub fn run_with_server_faults(seed: u64) -> Outcome {
    run(seed, Faults::OfServers, &mut Counts::default())
}

pub fn run_with_archiver_faults(seed: u64) -> Outcome {
    run(seed, Faults::OfArchivers, &mut Counts::default())
}

pub fn run_with_loss(seed: u64) -> Outcome {
    run(seed, Faults::WithLoss, &mut Counts::default())
}

fn sweep(kind: &str, faults: Faults) -> Counts {
    let (mut counts, mut tally) = (Counts::default(), Tally::new(kind));
    seeds().for_each(|seed| tally.record(seed, &run(seed, faults, &mut counts).violations));
    println!("{faults:?}: {counts:?}");
    tally.assert_passes();
    assert!(counts.abandoned_writes > 0 && counts.restored > 2 * counts.in_gaps, "{counts:?}");
    counts
}

#[test]
fn failovers_and_moves_leave_no_gap_and_lose_at_most_2_s() {
    sweep("archive-servers", Faults::OfServers);
}

#[test]
fn archivers_resume_after_cuts_crashes_and_outages() {
    sweep("archive-archivers", Faults::OfArchivers);
}

#[test]
fn lost_bytes_and_restores_are_gaps_and_never_wrong_data() {
    assert!(sweep("archive-loss", Faults::WithLoss).in_gaps > 0);
}
