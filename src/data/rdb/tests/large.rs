//! Large values are written piece by piece, with their contents from the start of the snapshot.

use super::*;
use crate::base::stdx::Rng;
use std::any::Any;

const KEYS: [&str; 5] = ["list", "set", "hash", "zset", "stream"];
const ELEMENTS: u64 = 20_000;

fn word(number: u64) -> Vec<u8> {
    format!("element number {number:025}").into_bytes()
}

fn add(keyspace: &mut Keyspace, key: &str, number: u64) {
    let Some((value, seed)) = keyspace.value_and_seed_mut(keyspace.locate(0, key.as_bytes())) else { return };
    let word = word(number);
    match value {
        Value::List(list) => list.push_front(&word),
        Value::Set(set) => _ = set.insert(seed, &word),
        Value::Hash(hash) => _ = hash.set(seed, &word, &number.to_le_bytes()),
        Value::ZSet(zset) => _ = zset.insert(seed, (number % 977) as f64, &word),
        Value::Stream(stream) => {
            _ = stream.push(StreamId::new(number, 1), &[b"f", &word], Default::default())
        }
        Value::Str(_) => {}
    }
}

fn remove_element(keyspace: &mut Keyspace, key: &str, number: u64) {
    match keyspace.get_mut(0, key.as_bytes()) {
        Some(Value::List(list)) => _ = (list.set(number as usize, b"changed"), list.pop_back()),
        Some(Value::Set(set)) => _ = set.remove(&word(number)),
        Some(Value::Hash(hash)) => _ = hash.remove(&word(number)),
        Some(Value::ZSet(zset)) => _ = zset.remove(&word(number)),
        Some(Value::Stream(stream)) => _ = stream.delete(StreamId::new(number, 1)),
        Some(Value::Str(_)) | None => {}
    }
}

/// Small keys in three databases, and a large collection of each kind.
fn with_large_collections() -> Keyspace {
    let mut keyspace = sample();
    let mut stream = Stream::default();
    stream.add_group(b"group", Group::new(StreamId::new(9, 0), None));
    let empty = [
        Value::List(Box::new(List::new(keyspace.seed()))),
        Value::Set(Set::default()),
        Value::Hash(Hash::default()),
        Value::ZSet(ZSet::default()),
        Value::Stream(Box::new(stream)),
    ];
    for (key, value) in KEYS.into_iter().zip(empty) {
        keyspace.insert(0, key.as_bytes(), value, Some(9_000));
        (0..ELEMENTS).for_each(|number| add(&mut keyspace, key, number));
    }
    keyspace
}

/// Returns the output of each snapshot slice, calling `between` before each.
fn slices(keyspace: &mut Keyspace, compress: bool, mut between: impl FnMut(&mut Keyspace)) -> Vec<Vec<u8>> {
    assert!(keyspace.begin_snapshot(Box::new(RdbWriter::new(
        RdbWriteOptions { compress, sum: true },
        None,
        0
    ))));
    let mut slices = Vec::new();
    loop {
        between(keyspace);
        if keyspace.step_snapshot(SliceSize::of_entries(50)) {
            let sink: Box<dyn Any> = keyspace.take_snapshot_sink().unwrap();
            slices.push(sink.downcast::<RdbWriter>().unwrap().finish());
            return slices;
        }
        let sink: &mut dyn Any = keyspace.snapshot_sink().unwrap();
        slices.push(sink.downcast_mut::<RdbWriter>().unwrap().drain());
    }
}

fn change(keyspace: &mut Keyspace, rng: &mut Rng) {
    let (key, small) = (KEYS[rng.usize(..KEYS.len())], rng.usize(..200));
    match rng.u32(..400) {
        0 => _ = keyspace.remove(0, key.as_bytes()),
        1 => keyspace.swap_dbs(0, 1),
        2..100 => _ = keyspace.remove(small % 3, format!("key:{small}").as_bytes()),
        100..250 => add(keyspace, key, rng.u64(..3 * ELEMENTS)),
        _ => remove_element(keyspace, key, rng.u64(..ELEMENTS)),
    }
}

#[test]
fn snapshot_is_point_in_time_and_does_not_affect_live_data() {
    for seed in 0..6 {
        let (mut keyspace, mut never_saved) = (with_large_collections(), with_large_collections());
        let (mut rng, mut same_rng) = (Rng::with_seed(seed), Rng::with_seed(seed));
        for compress in [true, false] {
            let expected = content(&keyspace);
            let rdb = slices(&mut keyspace, compress, |keyspace| {
                for _ in 0..seed {
                    change(keyspace, &mut rng);
                    change(&mut never_saved, &mut same_rng);
                }
            });
            assert!(content(&load(&rdb.concat()[..], 2, None).unwrap().keyspace) == expected, "seed {seed}");
            assert!(content(&keyspace) == content(&never_saved), "seed {seed}");
        }
    }
}

#[test]
fn large_collections_are_split_even_if_changed_or_flushed() {
    let meanwhile: [fn(&mut Keyspace); 3] = [
        |_| (),
        |keyspace| KEYS.iter().for_each(|key| remove_element(keyspace, key, 7)),
        |keyspace| _ = keyspace.clear_all(),
    ];
    for between in meanwhile {
        let mut keyspace = with_large_collections();
        let expected = content(&keyspace);
        let slices = slices(&mut keyspace, false, between);
        let longest = slices.iter().map(Vec::len).max().unwrap();
        assert!(longest < ELEMENTS as usize * word(0).len() / 2, "{longest}");
        assert!(content(&load(&slices.concat()[..], 2, None).unwrap().keyspace) == expected);
    }
}

/// Otherwise a cache at its memory limit would evict keys because of the snapshot.
#[test]
fn data_held_only_by_snapshot_counts_as_snapshot_memory() {
    let mut keyspace = with_large_collections();
    keyspace.begin_snapshot(Box::new(RdbWriter::new(RdbWriteOptions::default(), None, 0)));
    let elements_bytes = ELEMENTS as usize * word(0).len();
    for key in KEYS {
        let before = keyspace.snapshot_bytes();
        remove_element(&mut keyspace, key, 7);
        assert!(keyspace.snapshot_bytes() - before < elements_bytes / 2, "{key}");
        keyspace.remove(0, key.as_bytes());
        assert!(keyspace.snapshot_bytes() - before > elements_bytes, "{key}");
    }
}

#[test]
fn large_strings_are_split_and_still_compressed() {
    let mut rng = Rng::with_seed(1);
    let mut noise = vec![0; 1_100_001];
    rng.fill(&mut noise);
    let sparse = [&noise[..100_000], &vec![0; 1_000_000]].concat();
    let strings = [(b"a", &noise[..]), (b"b", &sparse[..]), (b"c", &sparse[90_000..190_000])];
    for compress in [true, false] {
        let mut keyspace = Keyspace::new(1);
        for (key, bytes) in strings {
            keyspace.insert(0, key, Value::Str(Str::text(bytes)), None);
        }
        let slices = slices(&mut keyspace, compress, |keyspace| {
            for (key, bytes) in strings {
                let Some(Value::Str(string)) = keyspace.get_mut(0, key) else { panic!("a string") };
                let at = rng.usize(..bytes.len());
                string.edit(at..at + 1, |bytes| bytes[at] ^= 1);
            }
            assert!(keyspace.snapshot_bytes() < 800_000, "{}", keyspace.snapshot_bytes());
        });
        assert!(slices.iter().all(|slice| slice.len() < 200_000));
        assert_eq!(slices.concat().len() < 1_300_000, compress);
        let loaded = load(&slices.concat()[..], 2, None).unwrap().keyspace;
        for (key, bytes) in strings {
            assert!(matches!(loaded.get(0, key), Some(Value::Str(string)) if string.to_vec() == bytes));
        }
    }
}
