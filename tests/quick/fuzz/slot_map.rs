//! Fuzzes the parsers for the slot map, a server's cluster report and slot ranges.

use super::{Target, Verdict};
use vedette::base::model::cluster::{ClusterMap, SLOT_COUNT, ServerReport, SlotSet};
use vedette::base::stdx::Rng;

fn slot_map(input: &[u8], _: &mut Rng) -> Verdict {
    let Ok(map) = ClusterMap::decode(input) else { return Ok(()) };
    let mut slots: Vec<_> = map.shards.iter().flat_map(|shard| shard.slots.iter()).collect();
    slots.sort_unstable();
    if !slots.into_iter().eq(0..SLOT_COUNT as u16) {
        return Err("a slot does not have exactly one owner".into());
    }
    (ClusterMap::decode(&map.encode()) == Ok(map))
        .then_some(())
        .ok_or("the map changed when it was encoded".into())
}

fn server_report(input: &[u8], _: &mut Rng) -> Verdict {
    let Some(report) = ServerReport::decode(&String::from_utf8_lossy(input)) else { return Ok(()) };
    let text = report.encode();
    if text.contains(['\r', '\n', '=']) {
        return Err("the report is not a valid INFO value".into());
    }
    (ServerReport::decode(&text) == Some(report))
        .then_some(())
        .ok_or("the report changed when it was encoded".into())
}

fn slot_set(input: &[u8], _: &mut Rng) -> Verdict {
    let Ok(slots) = String::from_utf8_lossy(input).parse::<SlotSet>() else { return Ok(()) };
    if slots.len() + slots.complement().len() != SLOT_COUNT {
        return Err("the set and its complement do not add up to all slots".into());
    }
    (slots.to_string().parse() == Ok(slots)).then_some(()).ok_or("the set changed when it was written".into())
}

#[test]
fn slot_maps() {
    Target { name: "slot_maps", mutations: 500, memory_max: 4 << 20, judge: slot_map }.run();
}

#[test]
fn server_reports() {
    Target { name: "server_reports", mutations: 500, memory_max: 4 << 20, judge: server_report }.run();
}

#[test]
fn slot_sets() {
    Target { name: "slot_sets", mutations: 500, memory_max: 4 << 20, judge: slot_set }.run();
}
