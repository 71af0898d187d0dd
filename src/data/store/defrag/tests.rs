//! A scan reaches every allocation in bounded steps and changes nothing.
//! `tests/real_processes/server/resident_memory.rs` checks the effect on the allocator.

use super::*;
use crate::data::store::checksum::Checksum;
use crate::data::store::cow::Retained;
use crate::data::store::stream::group::{Group, Pending};
use crate::data::store::{Hash, Keyspace, List, Set, Str, Stream, StreamId, Value, ZSet};

/// A value of each type.
fn values(len: u64) -> Vec<Value> {
    let seed = Keyspace::new(1).seed().clone();
    let (mut string, mut list, mut group) = (Str::text(b""), List::new(&seed), Group::default());
    let (mut set, mut numbers, mut zset) = (Set::default(), Set::default(), ZSet::default());
    let (mut hash, mut expiring, mut stream) = (Hash::default(), Hash::default(), Stream::default());
    let (consumer, _) = group.meet(b"consumer", 1);
    for number in 1..=len {
        let (word, id) = (format!("element {number:050}").into_bytes(), StreamId::new(number, 0));
        string.append(&word);
        list.push_back(&word);
        set.insert(&seed, &word);
        numbers.insert(&seed, number.to_string().as_bytes());
        zset.insert(&seed, number as f64, &word);
        hash.set(&seed, &word, &word);
        expiring.set(&seed, &word, &word);
        expiring.set_expiry(&seed, &word, (number % 2 == 0).then_some(number));
        stream.push(id, &[b"field", &word], Default::default());
        group.assign(id, Pending { consumer, delivered_at_ms: 1, deliveries: 1 });
    }
    stream.add_group(b"group", group);
    vec![
        Value::Str(string),
        Value::List(Box::new(list)),
        Value::Set(set),
        Value::Set(numbers),
        Value::ZSet(zset),
        Value::Hash(hash),
        Value::Hash(expiring),
        Value::Stream(Box::new(stream)),
    ]
}

fn checksum(value: &Value) -> u64 {
    let mut checksum = Checksum::new(0);
    checksum.add_unshared(value, usize::MAX);
    checksum.add_elements(value);
    checksum.finish().unwrap()
}

/// Runs a cycle. Returns its counts and the most blocks that one step visited.
fn run(data: &mut impl Defrag, budget: usize) -> (DefragCounts, u64) {
    let (mut cycle, mut counts, mut step_max) = (Cycle::default(), DefragCounts::default(), 0);
    while !cycle.step(data, budget, &mut counts) {}
    cycle.start_moving();
    loop {
        let before = counts.hits + counts.misses;
        let is_complete = cycle.step(data, budget, &mut counts);
        step_max = step_max.max(counts.hits + counts.misses - before);
        if is_complete {
            return (counts, step_max);
        }
    }
}

#[test]
fn every_type_is_moved_in_short_steps_and_keeps_its_contents() {
    for mut value in [values(3), values(1500)].concat() {
        let before = checksum(&value);
        let (counts, step_max) = run(&mut value, 5);
        assert!(counts.hits > 0 && step_max < 40, "{}: {counts:?}, {step_max}", value.type_name());
        assert!(checksum(&value) == before, "{}", value.type_name());
    }
}

#[test]
fn resuming_visits_each_key_and_block_once() {
    let mut keyspace = Keyspace::new(1);
    for (db, value) in values(600).into_iter().enumerate() {
        keyspace.insert(2 * db, &[b'k'; 40], value, Some(1));
    }
    let visited = [usize::MAX, 1, 7].map(|budget| {
        let (counts, _) = run(&mut keyspace, budget);
        (counts.key_hits + counts.key_misses, counts.hits + counts.misses)
    });
    assert!(visited[0].1 > 4 * 600);
    assert_eq!(visited, [(8, visited[0].1); 3]);
}

#[test]
fn data_that_a_snapshot_shares_is_not_copied() {
    let retained = Retained::default();
    for mut value in values(1500) {
        let pieces = value.share_any_size(&retained);
        let view = if let Value::Str(string) = &mut value { string.share(&retained) } else { None };
        run(&mut value, 100);
        assert!((pieces.is_some() || view.is_some()) && retained.bytes() == 0, "{}", value.type_name());
    }
}

#[test]
fn a_value_may_be_replaced_between_steps() {
    let (mut values, mut rng) = ([values(3), values(600)].concat(), crate::base::stdx::Rng::with_seed(1));
    let contents = |values: &[Value]| values.iter().map(checksum).collect::<std::collections::BTreeSet<_>>();
    let before = contents(&values);
    for budget in 1..50 {
        let mut cycle = Cycle::default();
        for _ in 0..2 {
            while !cycle.step(&mut values, budget, &mut DefragCounts::default()) {
                rng.shuffle(&mut values);
            }
            cycle.start_moving();
        }
    }
    assert!(contents(&values) == before);
}
