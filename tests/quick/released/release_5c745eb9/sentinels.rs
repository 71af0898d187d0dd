//! The records of log version 9, `raft.redb`, and what sentinels send.

use super::{fixture, fixture_text};
use crate::released::raft_log::start_sentinel;
use crate::released::release_6960f0bb::json::assert_keeps_values;
use crate::released::{assert_same_bytes, released_json, released_path};
use serde_json::{Value, json};
use std::fs;
use vedette::base::model::explain::Explanation;
use vedette::base::model::shared_state::SharedStatus;
use vedette::base::model::status::Status;
use vedette::sentinel::fleet::peer::{PeerMessage, codec};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

#[test]
fn entries_of_level_9_keep_their_effect() {
    let mut digests = String::new();
    for name in ["former-sets", "ignored-replicas", "on-disk", "shared-state", "zones"] {
        let log = fs::read_to_string(released_path(&format!("level-9/{name}.bin"))).unwrap();
        let mut ledger = Ledger::default();
        for (index, line) in (1..).zip(log.lines()) {
            ledger.apply(index, &Entry::decode(line.as_bytes()).unwrap());
            digests += &format!("{name} {:016x}\n", ledger.digest());
        }
    }
    assert_same_bytes("the digests", digests.as_bytes(), &fixture("level-9.digests"));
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
    assert_eq!(sentinel.ledger().feature_level(), 9);
}

#[test]
fn peer_messages_keep_their_bytes() {
    let [limit, zone, settings] =
        ["peer-client-limit.bin", "peer-zone.bin", "peer-local-settings.bin"].map(|name| {
            let message = codec::decode(&fixture(name)).unwrap();
            assert_eq!(codec::encode(&message), fixture(name));
            message
        });
    assert_eq!([limit, zone], [PeerMessage::ClientLimit(10_000), PeerMessage::Zone("east".into())]);
    assert!(matches!(settings, PeerMessage::Forward { id: 0, argv } if argv[0] == b"LOCAL-SETTINGS"));
}

#[test]
fn replies_keep_their_values() {
    let explanation: Explanation = released_json("5c745eb9/explain.json");
    assert_keeps_values(&json!(explanation), &released_json("5c745eb9/explain.json"));
    let shared: SharedStatus = released_json("5c745eb9/shared.json");
    assert_keeps_values(&json!(shared), &released_json("5c745eb9/shared.json"));
}

#[test]
fn the_status_keeps_its_values_and_the_events_of_both_lists() {
    let text = fixture_text("status.json");
    let mut released: Value = serde_json::from_str(&text).unwrap();
    let mut events = Vec::new();
    for key in ["events", "newer_events"] {
        events.extend(released.as_object_mut().unwrap().remove(key).unwrap().as_array().unwrap().clone());
    }
    events.sort_by_key(|event| event["id"].as_u64());
    released["events"] = json!(events);
    assert_keeps_values(&json!(serde_json::from_str::<Status>(&text).unwrap()), &released);
}
