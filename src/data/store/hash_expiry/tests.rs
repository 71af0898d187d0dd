//! Hashes with expiry times, alone and in a keyspace, against simple models.

use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::stdx::Rng;
use crate::data::store::cow::Retained;
use crate::data::store::pieces::Piece;
use crate::data::store::{Hash, HashSeed, Keyspace, Str, Value};
use std::collections::{BTreeMap, BTreeSet};

type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>)>;

fn contents<'a>(fields: impl Iterator<Item = super::FieldWithExpiry<'a>>) -> Model {
    fields.map(|(name, value, at_ms)| (name.to_vec(), (value.to_vec(), at_ms))).collect()
}

fn change(hash: &mut Hash, model: &mut Model, seed: &HashSeed, rng: &mut Rng, names: u32) {
    let name = match rng.u32(..names) {
        1000 => vec![b'n'; 255],
        n if n % 2 == 0 => n.to_string().into_bytes(),
        n => format!("field:{n}").into_bytes(),
    };
    let value = vec![b'0' + rng.u8(..10); rng.usize(..30)];
    let at_ms = [None, Some(0), Some(500), Some(i64::MAX as u64)].get(rng.usize(..10)).copied();
    let at_ms = at_ms.unwrap_or_else(|| Some(rng.u64(..1000)));
    match rng.u32(..6) {
        0 => assert_eq!(hash.remove(&name), model.remove(&name).is_some()),
        1 => assert_eq!(hash.set(seed, &name, &value), model.insert(name.clone(), (value, None)).is_none()),
        2 => {
            let field = model.get_mut(&name).map(|field| field.1 = at_ms);
            assert_eq!(hash.set_expiry(seed, &name, at_ms), field.is_some());
        }
        _ => assert_eq!(
            hash.set_with_expiry(seed, &name, &value, at_ms),
            model.insert(name.clone(), (value, at_ms)).is_none()
        ),
    }
    let found = hash.get_with_expiry(&name).map(|(value, at_ms)| (value.to_vec(), at_ms));
    assert_eq!((found.as_ref(), hash.len()), (model.get(&name), model.len()));
}

#[test]
fn hash_matches_model() {
    for (names, encoding) in
        [(3, "listpackex"), (12, "hashtable"), (20, "hashtable"), (60, "listpackex"), (3000, "hashtable")]
    {
        let (seed, mut rng) = (HashSeed::new(4), Rng::with_seed(names.into()));
        let (mut hash, mut model) = (Hash::default(), Model::new());
        if encoding == "hashtable" && names < 512 {
            hash.grow_for(&seed, 65);
        }
        for step in 0..12_000 {
            change(&mut hash, &mut model, &seed, &mut rng, names);
            if step % names.min(200) == 0 {
                assert_eq!(contents(hash.iter_with_expiry()), model);
                assert_eq!(hash.earliest_expiry(), model.values().filter_map(|field| field.1).min());
                let now_ms = rng.u64(..1100);
                let expired: BTreeSet<_> = hash.expired_fields(now_ms).map(|name| name.to_vec()).collect();
                let wanted = model.iter().filter(|(_, field)| field.1.is_some_and(|at_ms| at_ms < now_ms));
                assert!(expired.iter().eq(wanted.map(|(name, _)| name)));
                let random = hash.random(&mut rng).map(|(name, _)| model.contains_key(&*name));
                assert_eq!(random, (!model.is_empty()).then_some(true));
            }
        }
        assert_eq!(hash.encoding(), encoding);
        for name in model.keys() {
            assert!(hash.set_expiry(&seed, name, None));
        }
        assert!(!hash.has_expiring_fields() && hash.len() == model.len());
    }
}

#[test]
fn scan_returns_fields_that_gain_or_lose_their_expiry_meanwhile() {
    let (seed, mut rng, mut hash) = (HashSeed::new(2), Rng::with_seed(2), Hash::default());
    for n in 0..2000_u32 {
        hash.set_with_expiry(&seed, &n.to_le_bytes(), b"v", (n % 5 == 0).then_some(9));
    }
    let (mut cursor, mut seen) = (0, Vec::new());
    loop {
        cursor = hash.scan_unexpired(cursor, 20, 0, |name, _| seen.push(name.to_vec()));
        if cursor == 0 {
            break;
        }
        for _ in 0..100 {
            hash.set_expiry(&seed, &rng.u32(..2000).to_le_bytes(), rng.bool().then_some(9));
        }
    }
    assert_eq!((seen.len(), seen.iter().collect::<BTreeSet<_>>().len()), (2000, 2000));
}

#[test]
fn shared_pieces_keep_their_expiry_times() {
    let (seed, mut rng) = (HashSeed::new(3), Rng::with_seed(3));
    let (mut hash, mut model) = (Hash::default(), Model::new());
    (0..5000).for_each(|_| change(&mut hash, &mut model, &seed, &mut rng, 3000));
    let (pieces, before) = (hash.share(&Retained::default()).unwrap(), model.clone());
    (0..5000).for_each(|_| change(&mut hash, &mut model, &seed, &mut rng, 3000));
    assert_eq!(contents(pieces.iter().flat_map(Piece::hash_fields)), before);
    assert_eq!(contents(hash.iter_with_expiry()), model);
}

fn expiring(keyspace: &Keyspace, fields: u32, at_ms: u64) -> Value {
    let mut hash = Hash::default();
    for n in 0..fields {
        hash.set_with_expiry(keyspace.seed(), &n.to_le_bytes(), b"v", Some(at_ms));
    }
    Value::Hash(hash)
}

#[test]
fn keyspace_counts_and_expires_hashes_however_they_were_changed() {
    for (mut keyspace, keys) in
        [(Keyspace::new(1), 3), (Keyspace::new(1), 900), (Keyspace::with_slots(1), 900)]
    {
        let mut rng = Rng::with_seed(keys);
        for now_ms in 0..8000 {
            let key = rng.u64(..keys).to_le_bytes();
            let (place, at_ms) = (keyspace.locate(0, &key), now_ms + rng.u64(..keys));
            match rng.u32(..7) {
                0 => drop(keyspace.remove(0, &key)),
                1 => drop(keyspace.insert(0, &key, Value::Str(Str::int(1)), None)),
                2 => keyspace.value_mut(place).into_iter().for_each(|value| *value = Value::Str(Str::int(2))),
                3 | 4 => {
                    if let Some((Value::Hash(hash), seed)) = keyspace.value_and_seed_mut(place) {
                        let at_ms = rng.bool().then_some(at_ms);
                        hash.set_with_expiry(seed, &0_u32.to_le_bytes(), b"w", at_ms);
                        if at_ms.is_some() {
                            keyspace.note_format_needs(place);
                        }
                    }
                }
                _ => drop(keyspace.insert(0, &key, expiring(&keyspace, 1, at_ms), None)),
            }
            if now_ms % 1000 == 500 {
                keyspace.drop_slots(&SlotSet::from_ranges([(0, 3000)]));
            }
            let earliest = |keyspace: &Keyspace| {
                Vec::from_iter(keyspace.iter(0).filter_map(|entry| entry.value().earliest_field_expiry()))
            };
            if now_ms % keys.min(50) == 0 {
                let count = earliest(&keyspace).len();
                assert_eq!(keyspace.visible_expiring_hashes(0), count);
                assert_eq!(keyspace.format_needs().field_expiry, count > 0);
                while keyspace.expire_some_fields(now_ms, 500).1 {}
                assert!(earliest(&keyspace).iter().all(|&at_ms| at_ms >= now_ms));
                assert!(keyspace.iter(0).all(|entry| !entry.value().is_empty_collection()));
            }
        }
    }
}

#[test]
fn a_large_hash_expires_in_bounded_steps() {
    let mut keyspace = Keyspace::new(1);
    keyspace.insert(3, b"large", expiring(&keyspace, 5000, 10), None);
    assert_eq!(keyspace.expire_some_fields(10, 400), (Vec::new(), false));
    for step in 1..=50 {
        let (removed, is_cut_short) = keyspace.expire_some_fields(11, 100);
        let sizes = Vec::from_iter(removed.iter().map(|it| (it.db, it.names.len(), it.is_key_removed)));
        assert_eq!((sizes, is_cut_short), (vec![(3, 100, step == 50)], true));
    }
    assert!(keyspace.is_empty());
}

#[test]
fn fields_in_hidden_slots_expire_only_once_the_slot_is_visible() {
    let mut keyspace = Keyspace::with_slots(1);
    keyspace.set_hidden_slots(&SlotSet::from_ranges([(key_slot(b"a"), key_slot(b"a"))]));
    for key in [b"a", b"b"] {
        keyspace.insert(0, key, expiring(&keyspace, 2, 10), None);
    }
    assert_eq!(keyspace.visible_expiring_hashes(0), 1);
    let expired = |keyspace: &mut Keyspace| {
        Vec::from_iter(keyspace.expire_some_fields(11, 1000).0.into_iter().map(|it| it.key.into_vec()))
    };
    assert_eq!(expired(&mut keyspace), [b"b"]);
    assert!(keyspace.format_needs().field_expiry);
    keyspace.set_hidden_slots(&SlotSet::from_ranges([]));
    assert_eq!(expired(&mut keyspace), [b"a"]);
    assert!(keyspace.format_needs().is_none());
}
