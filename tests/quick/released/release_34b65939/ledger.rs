//! The records of log version 8, `raft.redb`, and what sentinels send.

use super::{fixture, fixture_json, fixture_text};
use crate::released::raft_log::start_sentinel;
use crate::released::release_6960f0bb::json::{assert_keeps_values, flatten};
use crate::released::{assert_same_bytes, expected_variants, released_path};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::stdx::time::Wall;
use vedette::monitoring::alerts::{self, Files, Target};
use vedette::sentinel::fleet::peer::{PeerMessage, codec};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

/// Each of these logs is replayed by a test.
const LOGS: &[&str] = &[
    "0395119/entries.bin",
    "6960f0bb/cluster.entries",
    "6960f0bb/group.entries",
    "6960f0bb/members.entries",
    "6960f0bb/observer.entries",
    "level-7/entries.bin",
    "34b65939/level-8.entries",
    "level-9/shared-state.bin",
    "level-9/on-disk.bin",
    "level-9/zones.bin",
    "level-10/tolerant-size.bin",
    "level-11/start-role.bin",
    "level-11/backed-up.bin",
];

/// Returns the digest after each entry, and all events.
fn replay() -> (Vec<String>, Vec<Event>) {
    let (mut digests, mut events) = (Vec::new(), Vec::new());
    for log in fixture_text("level-8.entries").split("\n\n") {
        let mut ledger = Ledger::default();
        for (index, line) in (1..).zip(log.lines()) {
            let entry = Entry::decode(line.as_bytes()).unwrap_or_else(|error| panic!("{line}: {error}"));
            assert_same_bytes("an entry", &entry.encode().unwrap(), line.as_bytes());
            events.extend(ledger.apply(index, &entry));
            assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
            digests.push(format!("{:016x}", ledger.digest()));
        }
    }
    (digests, events)
}

#[test]
fn entries_keep_their_bytes_and_their_effect() {
    let (digests, released) = (replay().0, fixture_text("level-8.digests"));
    assert_eq!(digests.len(), released.lines().count());
    for (number, (digest, released)) in (1..).zip(digests.iter().zip(released.lines())) {
        assert_eq!(digest, released, "the ledger differs after entry {number}");
    }
}

/// Finds the enums of an entry by replacing each name in turn, because the error then lists all variants.
#[test]
fn every_kind_of_record_has_a_fixture() {
    let mut missing = BTreeMap::<Vec<String>, BTreeSet<String>>::new();
    let logs: String = LOGS.iter().map(|name| fs::read_to_string(released_path(name)).unwrap()).collect();
    for line in logs.lines().filter(|line| !line.is_empty()) {
        let entry: Value = serde_json::from_str(&line[1..]).unwrap();
        for (pointer, value) in flatten(String::new(), &entry) {
            let name = match value {
                Value::String(name) => name,
                Value::Object(fields) if fields.len() == 1 => fields.keys().next().unwrap(),
                _ => continue,
            };
            let mut changed = entry.clone();
            *changed.pointer_mut(&pointer).unwrap() = json!("?");
            let error = Entry::decode(format!("\x01{changed}").as_bytes()).err();
            if let Some(variants) = error.and_then(|error| expected_variants(&error.to_string())) {
                missing.entry(variants).or_insert_with_key(|all| all.iter().cloned().collect()).remove(name);
            }
        }
    }
    assert!(missing.keys().flatten().any(|name| name == "supersede"), "nested enums were not found");
    let missing: Vec<_> = missing.values().filter(|names| !names.is_empty()).collect();
    assert!(missing.is_empty(), "no fixture has {missing:?}; add a log to LOGS, and a test that replays it");
}

#[test]
fn the_raft_log_restores_the_same_ledger() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("raft.redb"), zstd::decode_all(&fixture("raft.redb.zst")[..]).unwrap())
        .unwrap();
    let (_log, stored, identity) = vedette::sentinel::io::raft_log::open(dir.path(), 1).unwrap();
    let (sentinel, snapshot) = (start_sentinel(stored, &identity, "").unwrap(), fixture("raft-redb.ledger"));
    assert_same_bytes("the ledger", &sentinel.ledger().encode(), &snapshot);
    assert_eq!(&Ledger::decode(&snapshot).unwrap(), sentinel.ledger());
    assert_eq!(sentinel.ledger().feature_level(), 8);
}

/// Replies have the same types, and there an unknown value is accepted.
#[test]
fn a_snapshot_with_an_unknown_value_is_refused() {
    let snapshot = fixture_text("raft-redb.ledger");
    for key in ["kind", "step", "outcome", "phase", "serves", "durability", "state"] {
        let changed = snapshot.replacen(&format!(r#""{key}":""#), &format!(r#""{key}":"later-"#), 1);
        assert!(Ledger::decode(changed.as_bytes()).is_err(), "{key}");
    }
}

#[test]
fn peer_messages_keep_their_bytes() {
    let [version, slow] = ["peer-version.bin", "peer-slow-masters.bin"].map(|name| {
        let message = codec::decode(&fixture(name)).unwrap();
        assert_eq!(codec::encode(&message), fixture(name));
        message
    });
    assert_eq!(version, PeerMessage::Version("0.2.0".into()));
    assert!(matches!(slow, PeerMessage::SlowMasters(reports) if reports.len() == 1));
}

#[test]
fn an_alert_gives_the_same_webhook_body() {
    let event = replay().1.into_iter().find(|event| event.kind == EventKind::Problem).unwrap();
    let yaml = "id: 1\ndir: unused\npeers: [{ id: 1, address: '127.0.0.1:26379' }]\n\
                webhooks: [{ name: hook, url: 'https://hook.example' }]\n";
    let config = vedette::base::config::sentinel::parse(yaml).unwrap();
    let target = Target::new(&config.webhooks[0], &Files::default()).unwrap();
    let body = alerts::request(&event, &target, "fleet", Wall(0)).unwrap().body;
    assert_keeps_values(&serde_json::from_slice(&body).unwrap(), &fixture_json("webhook-problem.json"));
}
