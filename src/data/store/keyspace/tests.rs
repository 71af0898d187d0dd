//! Tests a keyspace with slots against a map model.

use super::Keyspace;
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet, key_slot};
use crate::base::stdx::Rng;
use crate::data::store::access::KeyUsage;
use crate::data::store::eviction::{Policy, Pool};
use crate::data::store::table::SEGMENT_ENTRIES_MAX;
use crate::data::store::{AHEAD_MAX, Entry, SliceSize, SnapshotSink, Str, Value};
use proptest::prelude::*;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};

/// Key, value and expiry time.
type Model = BTreeMap<Vec<u8>, (i64, Option<u64>)>;

const TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];

/// A sink that panics if it receives a key twice.
#[derive(Default)]
struct Collect(Model);

impl SnapshotSink for Collect {
    fn entry(&mut self, _: usize, key: &[u8], value: &mut Value, at_ms: Option<u64>, _: Option<KeyUsage>) {
        assert!(self.0.insert(key.to_vec(), (number(value), at_ms)).is_none(), "{}", key.escape_ascii());
    }

    fn held_bytes(&self) -> usize {
        0
    }
}

fn collected(sink: Option<Box<dyn SnapshotSink>>) -> Model {
    (sink.unwrap() as Box<dyn Any>).downcast::<Collect>().unwrap().0
}

fn number(value: &Value) -> i64 {
    let Value::Str(string) = value else { panic!("only strings here") };
    string.as_int().unwrap()
}

fn contents<'a>(entries: impl Iterator<Item = &'a Entry>) -> Model {
    entries.map(|entry| (entry.key().to_vec(), (number(entry.value()), entry.expire_at_ms()))).collect()
}

fn tag_slot(tag: usize) -> Slot {
    key_slot(TAGS[tag].as_bytes())
}

fn fill(keyspace: &mut Keyspace, prefix: &str, count: usize, expire_at_ms: Option<u64>) {
    for n in 0..count {
        keyspace.insert(0, format!("{prefix}{n}").as_bytes(), Value::Str(Str::int(0)), expire_at_ms);
    }
}

struct Fixture {
    keyspace: Keyspace,
    model: Model,
    hidden: SlotSet,
    rng: Rng,
}

impl Fixture {
    fn new(seed: u64, changes: usize) -> Self {
        let (keyspace, rng) = (Keyspace::with_slots(seed), Rng::with_seed(seed));
        let mut fixture = Fixture { keyspace, model: Model::new(), hidden: SlotSet::default(), rng };
        fixture.change(changes);
        fixture
    }

    /// Changes random keys. Half of them share three slots, which therefore outgrow one segment.
    fn change(&mut self, count: usize) {
        let Fixture { keyspace, model, rng, .. } = self;
        for _ in 0..count {
            let tag = TAGS.get(rng.usize(..6)).unwrap_or(&"");
            let key = format!("{tag}{}", rng.u32(..if tag.is_empty() { 9000 } else { 3000 })).into_bytes();
            let (n, expire) = (rng.i64(..), rng.bool().then(|| rng.u64(1..1000)));
            match rng.u32(..10) {
                0 => assert_eq!(keyspace.remove(0, &key).is_some(), model.remove(&key).is_some()),
                1 => {
                    keyspace.set_expire(keyspace.locate(0, &key), expire);
                    model.entry(key).and_modify(|entry| entry.1 = expire);
                }
                _ => {
                    keyspace.insert(0, &key, Value::Str(Str::int(n)), expire);
                    model.insert(key, (n, expire));
                }
            }
        }
    }

    fn random_slots(&mut self) -> SlotSet {
        let rng = &mut self.rng;
        SlotSet::from_ranges((0..rng.usize(1..5)).map(|_| {
            let first = if rng.bool() { tag_slot(rng.usize(..3)) } else { rng.u16(..16_384) };
            let width = 1 << rng.u32(..15);
            (first.saturating_sub(rng.u16(..width)), first + rng.u16(..width))
        }))
    }

    fn drop_random_slots(&mut self) -> SlotSet {
        let (slots, before) = (self.random_slots(), self.model.len());
        self.model.retain(|key, _| !slots.contains(key_slot(key)));
        assert_eq!(self.keyspace.drop_slots(&slots), before - self.model.len());
        slots
    }

    fn hide(&mut self, slots: SlotSet) {
        self.keyspace.set_hidden_slots(&slots);
        self.hidden = slots;
    }

    fn within(&self, slots: &SlotSet) -> Model {
        let entries = self.model.iter().filter(|(key, _)| slots.contains(key_slot(key)));
        entries.map(|(key, entry)| (key.clone(), *entry)).collect()
    }

    fn visible(&self) -> Model {
        self.within(&self.hidden.complement())
    }

    fn check(&mut self) {
        let (visible, Fixture { keyspace, model, rng, .. }) = (self.visible(), self);
        let expires = |model: &Model| model.values().filter(|entry| entry.1.is_some()).count();
        assert_eq!(contents(keyspace.iter(0)), *model);
        assert_eq!(contents(model.keys().filter_map(|key| keyspace.entry(0, key))), *model);
        assert_eq!((keyspace.len(0), keyspace.expires_len(0)), (model.len(), expires(model)));
        assert_eq!(contents(keyspace.iter_visible(0)), visible);
        assert_eq!(
            (keyspace.visible_len(0), keyspace.visible_expires_len(0)),
            (visible.len(), expires(&visible))
        );
        let mut by_slot = vec![BTreeSet::new(); SLOT_COUNT];
        model.keys().for_each(|key| _ = by_slot[usize::from(key_slot(key))].insert(&key[..]));
        assert!(by_slot.iter().zip(0..).all(|(keys, slot)| keyspace.slot_len(slot) == keys.len()));
        assert_eq!(keyspace.occupied_slots(), model.keys().map(|key| key_slot(key)).collect());
        for slot in (0..3).map(tag_slot).chain([0, 16_383, rng.u16(..16_384)]) {
            let keys = &by_slot[usize::from(slot)];
            assert_eq!(BTreeSet::from_iter(keyspace.slot_keys(slot, usize::MAX)), *keys);
            assert_eq!(keyspace.slot_keys(slot, 2).len(), keys.len().min(2));
        }
        for _ in 0..10 {
            let key = keyspace.random(0, rng).map(Entry::key);
            assert!(key.map_or(visible.is_empty(), |key| visible.contains_key(key)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn matches_map_model(seed in any::<u64>(), steps in prop::collection::vec(0..10u8, 1..8)) {
        let mut fixture = Fixture::new(seed, 6000);
        for step in steps {
            match step {
                0..3 => fixture.change(4000),
                3..6 => drop(fixture.drop_random_slots()),
                6..8 => {
                    let slots = fixture.random_slots();
                    fixture.hide(if step == 6 { slots } else { slots.complement() });
                }
                8 => prop_assert_eq!(fixture.keyspace.clear_all(), std::mem::take(&mut fixture.model).len()),
                _ => {
                    let other = Fixture::new(fixture.rng.u64(..), 3000);
                    fixture.keyspace.replace_data(other.keyspace);
                    fixture.model = other.model;
                }
            }
            fixture.check();
        }
    }

    #[test]
    fn scan_returns_stable_visible_keys(seed in any::<u64>(), count in 20..300usize, hides in any::<bool>()) {
        let mut fixture = Fixture::new(seed, 6000);
        if hides {
            let slots = fixture.random_slots();
            fixture.hide(slots);
        }
        let (mut stable, mut seen, mut cursor) = (fixture.visible(), BTreeSet::new(), 0);
        for page in 0.. {
            cursor = fixture.keyspace.scan(0, cursor, count, |entry| {
                assert!(!fixture.hidden.contains(key_slot(entry.key())));
                assert!(seen.insert(entry.key().to_vec()));
            });
            prop_assert!(cursor < 1 << 46);
            if cursor == 0 {
                break;
            }
            if page < 10 {
                fixture.change(500);
                if page % 4 == 3 {
                    fixture.drop_random_slots();
                }
                stable.retain(|key, entry| fixture.model.get(key) == Some(entry));
            }
        }
        prop_assert!(stable.keys().all(|key| seen.contains(key)));
    }

    #[test]
    fn snapshot_and_slot_copy_are_point_in_time(seed in any::<u64>(), tag in 0..3usize, entries in 1..200usize) {
        let mut fixture = Fixture::new(seed, 8000);
        let (whole, slot) = (fixture.model.clone(), tag_slot(tag));
        fixture.keyspace.begin_snapshot(Box::new(Collect::default()));
        fixture.change(300);
        let of_slot = fixture.within(&SlotSet::range(slot, slot));
        fixture.keyspace.begin_slot_copy(slot, Box::new(Collect::default()));
        let mut was_dropped = false;
        for step in 0.. {
            let is_copied = fixture.keyspace.step_slot_copy(SliceSize::of_entries(entries));
            if fixture.keyspace.step_snapshot(SliceSize::of_entries(300)) && is_copied {
                break;
            }
            fixture.change(150);
            if step % 5 == 4 {
                was_dropped |= fixture.drop_random_slots().contains(slot) && !is_copied;
            }
        }
        prop_assert_eq!(collected(fixture.keyspace.take_snapshot_sink()), whole);
        let is_interrupted = fixture.keyspace.is_slot_copy_interrupted();
        let copied = collected(fixture.keyspace.end_slot_copy());
        prop_assert!(was_dropped || !is_interrupted);
        prop_assert_eq!(copied.len() < of_slot.len(), is_interrupted);
        prop_assert!(copied.iter().all(|(key, entry)| of_slot.get(key) == Some(entry)));
        fixture.check();
    }

    #[test]
    fn expiry_and_eviction_spare_hidden_keys(seed in any::<u64>(), policy in 0..4usize) {
        let mut fixture = Fixture::new(seed, 2500);
        let slots = fixture.random_slots();
        fixture.hide(if seed % 2 == 0 { slots } else { slots.complement() });
        let expire = |fixture: &mut Fixture| {
            let due = |entry: &(i64, Option<u64>)| entry.1.is_some_and(|at_ms| at_ms < 500);
            fixture.model.retain(|key, entry| !due(entry) || fixture.hidden.contains(key_slot(key)));
            fixture.keyspace.expire_some(500, usize::MAX);
            fixture.check();
            assert!(!fixture.keyspace.expire_some(500, 1).1, "hidden keys do not use up the budget");
        };
        expire(&mut fixture);
        let policy = [Policy::AllKeysLru, Policy::AllKeysRandom, Policy::VolatileTtl, Policy::VolatileRandom][policy];
        let (mut pool, mut rng) = (Pool::default(), Rng::with_seed(seed));
        // Fill the pool with candidates that are hidden when they are chosen.
        fixture.keyspace.set_hidden_slots(&SlotSet::default());
        fixture.keyspace.choose_victim(policy, 16, 0, &mut pool, &mut rng);
        fixture.keyspace.set_hidden_slots(&fixture.hidden);
        while let Some((db, key)) = fixture.keyspace.choose_victim(policy, 1, 0, &mut pool, &mut rng) {
            fixture.keyspace.remove(db, &key);
        }
        let is_kept = |key: &[u8]| fixture.hidden.contains(key_slot(key));
        fixture.model.retain(|key, entry| is_kept(key) || policy.is_volatile() && entry.1.is_none());
        expire(&mut fixture);
        fixture.hide(SlotSet::default());
        expire(&mut fixture);
    }
}

#[test]
fn flush_and_full_sync_interrupt_a_slot_copy() {
    for is_flush in [true, false] {
        let Fixture { mut keyspace, .. } = Fixture::new(1, 3000);
        keyspace.begin_slot_copy(tag_slot(0), Box::new(Collect::default()));
        assert!(!keyspace.step_slot_copy(SliceSize::of_entries(10)));
        match is_flush {
            true => _ = keyspace.clear_all(),
            false => keyspace.replace_data(Fixture::new(2, 3000).keyspace),
        }
        fill(&mut keyspace, TAGS[0], 3000, None);
        assert!(keyspace.step_slot_copy(SliceSize::of_entries(10)));
        assert!(keyspace.is_slot_copy_interrupted());
        assert_eq!(collected(keyspace.end_slot_copy()).len(), 10);
    }
}

#[test]
fn dropped_slots_leave_no_segments_behind() {
    let mut keyspace = Keyspace::with_slots(1);
    fill(&mut keyspace, "", 3000, None);
    let slots = SlotSet::from_iter((0..3).map(tag_slot));
    let sizes = (0..4).map(|_| {
        TAGS.iter().for_each(|tag| fill(&mut keyspace, tag, 3000, Some(5)));
        assert!(keyspace.drop_slots(&slots) >= 9000);
        keyspace.table(0).segment_count()
    });
    assert_eq!(sizes.collect::<BTreeSet<_>>().len(), 1);
    assert!(keyspace.garbage_counters().pending() >= 36_000, "freed lazily");
    keyspace.drop_slots(&SlotSet::all());
    assert_eq!(keyspace.table(0).segment_count(), 1);
}

#[test]
fn slots_cost_little_memory_and_keep_segments_small() {
    let third = SlotSet::range(0, 5460);
    for (prefix, slots) in [("key:", SlotSet::all()), ("key:", third), (TAGS[0], SlotSet::all())] {
        let (mut plain, mut slotted) = (Keyspace::new(1), Keyspace::with_slots(1));
        let keys = (0..).map(|n| format!("{prefix}{n}").into_bytes());
        for key in keys.filter(|key| slots.contains(key_slot(key))).take(100_000) {
            plain.insert(0, &key, Value::Str(Str::int(0)), None);
            slotted.insert(0, &key, Value::Str(Str::int(0)), None);
        }
        let (table, counts_bytes) = (slotted.table(0), SLOT_COUNT * 2 * size_of::<u32>());
        let ratio = (table.heap_bytes() + counts_bytes) as f64 / plain.table(0).heap_bytes() as f64;
        assert!(ratio < 1.06, "{prefix} in {slots}: {ratio}");
        assert!((0..table.segment_count()).all(|index| table.segment(index).len() <= SEGMENT_ENTRIES_MAX));
        let keys: Vec<&[u8]> = slotted.iter(0).step_by(999).take(AHEAD_MAX).map(Entry::key).collect();
        let mut prefetched = 0;
        table.look_ahead(keys.iter().copied().enumerate(), |n, _, it| {
            prefetched += usize::from(it.key() == keys[n])
        });
        assert_eq!(prefetched, AHEAD_MAX);
    }
}

#[test]
fn one_visible_key_is_found_among_many_hidden_ones() {
    let (mut keyspace, mut rng) = (Keyspace::with_slots(1), Rng::with_seed(1));
    fill(&mut keyspace, "", 20_000, None);
    // Every segment covers visible slots, so none can be skipped as a whole.
    let (hidden, visible) = (keyspace.occupied_slots(), (0..).map(|n| format!("visible:{n}").into_bytes()));
    let visible = { visible }.find(|key| !hidden.contains(key_slot(key))).unwrap();
    keyspace.set_hidden_slots(&hidden);
    assert!(keyspace.random(0, &mut rng).is_none());
    keyspace.insert(0, &visible, Value::Str(Str::int(0)), None);
    assert_eq!(keyspace.random(0, &mut rng).map(Entry::key), Some(&visible[..]));
    let (mut found, mut pages, mut cursor) = (Vec::new(), 0, 0);
    while pages == 0 || cursor != 0 {
        cursor = keyspace.scan(0, cursor, 10, |entry| found.push(entry.key().to_vec()));
        pages += 1;
    }
    assert_eq!((found, pages), (vec![visible], 5), "a page examines about 4,096 hidden keys");
    keyspace.set_hidden_slots(&SlotSet::all());
    assert_eq!(keyspace.scan(0, 0, 10, |_| panic!("all keys are hidden")), 0);
}
