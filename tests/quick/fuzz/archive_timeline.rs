//! Fuzzes `--at`, and the timeline that is built from an archive's object names.

use super::{Target, Verdict};
use vedette::archive::format::{Header, Mark, ObjectKind, ObjectName, Ownership};
use vedette::archive::moment::{self, At};
use vedette::archive::timeline::{Chain, Timeline};
use vedette::base::model::cluster::SlotSet;
use vedette::base::stdx::Rng;

fn moments(input: &[u8], rng: &mut Rng) -> Verdict {
    for line in String::from_utf8_lossy(input).lines() {
        match line.parse::<At>().and_then(|at| at.target(rng.u64(..))) {
            Ok(moment::Target::BeforeFlush(id)) if id.to_string().parse() != Ok(At::BeforeFlush(id)) => {
                return Err(format!("{id} is not read back"));
            }
            Err(error) if error.is_empty() => return Err("an empty error".into()),
            _ => {}
        }
    }
    Ok(())
}

fn header(name: &ObjectName) -> Result<Header, String> {
    let ObjectKind::Segment(segment) = &name.kind else { panic!("{name} has no header") };
    Ok(Header {
        complete: segment.end,
        marks: vec![Mark { time_ms: segment.from_ms, offset: segment.resume }],
        ownership: vec![Ownership { offset: segment.start, layout: 1, slots: SlotSet::all() }],
        ..Header::default()
    })
}

fn is_contiguous(chain: &Chain) -> bool {
    let ObjectKind::Snapshot(snapshot) = &chain.snapshot.kind else { return false };
    let end = chain.steps.iter().try_fold(snapshot.offset, |offset, step| {
        let ObjectKind::Segment(segment) = &step.segment.kind else { return None };
        let is_inside = segment.start <= offset && step.range.end <= segment.end;
        (is_inside && step.range.start == offset).then_some(step.range.end)
    });
    end == Some(chain.offset)
}

fn timelines(input: &[u8], _: &mut Rng) -> Verdict {
    let names = Vec::from_iter(String::from_utf8_lossy(input).lines().flat_map(ObjectName::parse));
    for timeline in Timeline::from_objects(names.iter().map(|name| (name.clone(), 1))) {
        let times = names.iter().map(|name| moment::Target::Time(name.created_ms));
        for plan in
            times.chain([moment::Target::Latest]).flat_map(|target| timeline.plan(target, &mut header))
        {
            if plan.parts.is_empty() || !plan.parts.iter().all(|part| is_contiguous(&part.chain)) {
                return Err(format!("a plan skips or repeats bytes: {plan:?}"));
            }
        }
    }
    Ok(())
}

#[test]
fn archive_moments() {
    Target { name: "archive_moments", mutations: 2000, memory_max: 8 << 20, judge: moments }.run();
}

#[test]
fn archive_timelines() {
    Target { name: "archive_names", mutations: 2000, memory_max: 8 << 20, judge: timelines }.run();
}
