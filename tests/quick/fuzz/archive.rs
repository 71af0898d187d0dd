//! Fuzzes the archive's object names, its segments, and the recorder's parser of the replication stream.

use super::{Target, Verdict};
use std::io::Write;
use vedette::archive::format::{ObjectKind, ObjectName, Segment, compress};
use vedette::archive::policy::{Policies, Policy};
use vedette::archive::record::{Action, Inventory, Recorder, ServerState, Settings};
use vedette::base::model::{Address, ReplId};
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Duration, Now};

fn recorder(inventory: Inventory, is_cluster: bool, segment_bytes: usize) -> Recorder {
    let (now, address) = (Now::default(), Address::new("master", 1));
    let settings = Settings { is_cluster, snapshot_every: Duration::from_secs(60), segment_bytes };
    let mut recorder = Recorder::new(now, settings, inventory);
    let state = ServerState {
        run_id: "1".into(),
        is_master: true,
        replid: ReplId::parse("bb").unwrap(),
        parent: None,
        offset: 0,
        backlog_start: Some(0),
        backlog_size: 1 << 20,
        can_serve: true,
        has_timestamps: true,
    };
    recorder.set_members(now, std::slice::from_ref(&address), Some("1".into()));
    recorder.observe(now, &address, Some(state));
    recorder.tick(now, false);
    recorder.connected(now, 0);
    recorder
}

/// Records `input` in pieces. Every segment must be readable.
fn record(mut recorder: Recorder, input: &[u8], step: usize) -> Result<Vec<Segment>, String> {
    let _ = input.chunks(step).try_for_each(|piece| recorder.received(Now::default(), piece));
    recorder.tick(Now::default(), false);
    recorder.disconnect(Now::default());
    let decoded = recorder.take_actions().into_iter().filter_map(|action| match action {
        Action::StoreSegment(it) => Some(Segment::decode(&it.name, &it.encode(Vec::new()).unwrap()[..])),
        _ => None,
    });
    decoded.collect::<Result<_, _>>().map_err(|error| format!("a recorded segment is unreadable: {error}"))
}

fn names(input: &[u8], _: &mut Rng) -> Verdict {
    let mut inventory = Inventory::default();
    for name in String::from_utf8_lossy(input).lines().flat_map(ObjectName::parse) {
        inventory.add(name.created_ms, name.kind);
    }
    let segments = record(recorder(inventory, false, 100), &b"*1\r\n$4\r\nPING\r\n".repeat(20), 50)?;
    (!segments.is_empty()).then_some(()).ok_or("these names keep the archiver from recording".into())
}

/// The corpus is not compressed, because the checksum would reject every mutation.
fn segment(input: &[u8], rng: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let fields = text.split([' ', '\n']).nth(2).unwrap_or_default();
    let name = format!("g/group-1/g/segments/0000000/0000000000000-{fields}-00000000.v1.seg.zst");
    let Ok(ObjectName { kind: ObjectKind::Segment(name), .. }) = ObjectName::parse(&name) else {
        return Ok(());
    };
    let mut encoder = compress(Vec::new()).unwrap();
    encoder.write_all(input).unwrap();
    let mut stored = encoder.finish().unwrap();
    let Ok(segment) = Segment::decode(&name, &stored[..]) else { return Ok(()) };
    let index = rng.usize(..stored.len());
    if Segment::decode(&name, &stored[..index]).is_ok() {
        return Err(format!("a cut at byte {index} is not noticed"));
    }
    stored[index] ^= 1 << rng.u8(..8);
    match Segment::decode(&name, &stored[..]) {
        Ok(damaged) if damaged != segment => Err(format!("damage at byte {index} is not noticed")),
        _ => Ok(()),
    }
}

fn stream(input: &[u8], rng: &mut Rng) -> Verdict {
    let is_cluster = rng.bool();
    let run =
        |segment_bytes, step| record(recorder(Inventory::default(), is_cluster, segment_bytes), input, step);
    if run(1 << 22, usize::MAX)? != run(1 << 22, rng.usize(1..50))? {
        return Err("the result depends on how the input is split".into());
    }
    let is_exact = |it: &Segment| it.stream == input[it.name.start as usize..it.name.end as usize];
    run(rng.usize(30..300), rng.usize(1..500))?
        .iter()
        .all(is_exact)
        .then_some(())
        .ok_or("bytes have changed".into())
}

#[test]
fn archive_names() {
    Target { name: "archive_names", mutations: 1000, memory_max: 8 << 20, judge: names }.run();
}

#[test]
fn archive_segments() {
    Target { name: "archive_segments", mutations: 1000, memory_max: 24 << 20, judge: segment }.run();
}

#[test]
fn archive_streams() {
    Target { name: "archive_streams", mutations: 500, memory_max: 8 << 20, judge: stream }.run();
}

/// No name in the store makes an archiver keep less than its own retention time.
fn policies(input: &[u8], rng: &mut Rng) -> Verdict {
    let stored = Vec::from_iter(String::from_utf8_lossy(input).lines().filter_map(Policy::parse));
    let mut own = Policy::default();
    (own.retain_ms, own.stored_ms) = (1000, rng.u64(..));
    let policies = Policies::new(own, stored.clone(), Vec::new(), rng.u64(..));
    let is_sound = policies.retain_ms() >= 1000
        && policies.to_store().is_some()
        && policies.obsolete().into_iter().all(|it| stored.contains(it) && policies.keys_from() != Some(it))
        && policies.differences().len() <= 3;
    is_sound.then_some(()).ok_or_else(|| format!("{stored:?}"))
}

#[test]
fn archive_policies() {
    Target { name: "archive_policies", mutations: 500, memory_max: 4 << 20, judge: policies }.run();
}
