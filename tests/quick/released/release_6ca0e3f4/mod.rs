//! Compatibility with commit 6ca0e3f4, version 0.4.0, whose fixtures are in `tests/released/6ca0e3f4`.
//! `tests/lab/upgrade/stopped_fleets.py` opens the files of its servers.

mod handshake;

use super::raft_log::start_sentinel;
use super::release_6960f0bb::json::assert_keeps_values;
use super::{assert_same_bytes, released_path};
use crate::released::server::info;
use crate::support::Process;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fs;
use vedette::base::model::explain::Explanation;
use vedette::base::model::shared_state::SharedStatus;
use vedette::base::model::status::Status;
use vedette::sentinel::fleet::peer::codec;
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

fn fixture(name: &str) -> Vec<u8> {
    fs::read(released_path("6ca0e3f4").join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn fixture_text(name: &str) -> String {
    String::from_utf8(fixture(name)).unwrap()
}

fn read_as<T: Serialize + DeserializeOwned>(name: &str) -> (Value, Value) {
    let text = fixture_text(name);
    (json!(serde_json::from_str::<T>(&text).unwrap()), serde_json::from_str(&text).unwrap())
}

#[test]
fn entries_of_level_10_keep_their_effect() {
    let log = fs::read_to_string(released_path("level-10/tolerant-size.bin")).unwrap();
    let (mut ledger, mut digests) = (Ledger::default(), String::new());
    for (index, line) in (1..).zip(log.lines()) {
        ledger.apply(index, &Entry::decode(line.as_bytes()).unwrap());
        digests += &format!("{:016x}\n", ledger.digest());
    }
    assert_same_bytes("the digests", digests.as_bytes(), &fixture("level-10.digests"));
}

#[test]
fn the_raft_log_restores_the_same_ledger() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("raft.redb"), zstd::decode_all(&fixture("raft.redb.zst")[..]).unwrap())
        .unwrap();
    let (_log, stored, identity) = vedette::sentinel::io::raft_log::open(dir.path(), 1).unwrap();
    let sentinel = start_sentinel(stored, &identity, "").unwrap();
    let snapshot = fixture("raft-redb.ledger");
    assert_same_bytes("the ledger", &sentinel.ledger().encode(), &snapshot);
    assert_eq!(&Ledger::decode(&snapshot).unwrap(), sentinel.ledger());
    assert_eq!(sentinel.ledger().feature_level(), 10);
}

#[test]
fn peer_messages_keep_their_bytes() {
    let frames =
        Vec::from_iter(fixture_text("peer-messages.hex").lines().map(|line| hex::decode(line).unwrap()));
    assert_eq!(Vec::from_iter(frames.iter().map(|frame| frame[0])), [1, 2, 3, 4, 5, 6, 20, 21, 31, 43]);
    for frame in frames {
        assert_same_bytes("a message", &codec::encode(&codec::decode(&frame).unwrap()), &frame);
    }
}

#[test]
fn replies_keep_their_values() {
    for (current, released) in
        [read_as::<Explanation>("explain.json"), read_as::<SharedStatus>("shared.json")]
    {
        assert_keeps_values(&current, &released);
    }
}

#[test]
fn the_status_keeps_its_values_and_the_events_of_both_lists() {
    let (current, mut released) = read_as::<Status>("status.json");
    let newer = released.as_object_mut().unwrap().remove("newer_events").unwrap();
    let events = released["events"].as_array_mut().unwrap();
    events.extend(newer.as_array().unwrap().clone());
    events.sort_by_key(|event| event["id"].as_u64());
    assert_keeps_values(&current, &released);
}

/// The sentinels and proxies of that release choose their commands by these.
#[test]
fn a_server_announces_the_same_capabilities() {
    let (released, current) = (fixture_text("master.info"), info(&Process::vedette(&[])));
    let expected = released.lines().find_map(|line| line.strip_prefix("vedette_capabilities:")).unwrap();
    let capabilities = Vec::from_iter(current["vedette_capabilities"].split(','));
    assert!(expected.split(',').all(|it| capabilities.contains(&it)), "{capabilities:?}");
}
