//! Status, incident, scorecard and webhook JSON. Keys may be added, but never renamed or removed.

use super::{fixture, fixture_json, fixture_text};
use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::BTreeMap;
use vedette::base::model::drill::Scorecard;
use vedette::base::model::incident::Incident;
use vedette::base::model::status::Status;
use vedette::base::stdx::time::Wall;
use vedette::monitoring::alerts::{self, Files, Target};
use vedette::sentinel::ledger::Ledger;

const WEBHOOK_SECRET: &str = "fixture-webhook-secret-0123456789";

/// The value and everything nested in it, each with its JSON pointer.
pub(crate) fn flatten(pointer: String, value: &Value) -> Vec<(String, &Value)> {
    let child = |key: &str, value| flatten(format!("{pointer}/{key}"), value);
    let mut all: Vec<_> = match value {
        Value::Object(fields) => fields.iter().flat_map(|(key, value)| child(key, value)).collect(),
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(index, item)| child(&index.to_string(), item)).collect()
        }
        _ => Vec::new(),
    };
    all.push((pointer, value));
    all
}

#[track_caller]
pub(crate) fn assert_keeps_values(current: &Value, released: &Value) {
    for (pointer, released) in flatten(String::new(), released) {
        match (current.pointer(&pointer), released) {
            (Some(Value::Object(_)), Value::Object(_)) => {}
            (Some(Value::Array(new)), Value::Array(old)) => assert_eq!(new.len(), old.len(), "{pointer}"),
            (current, _) => assert_eq!(current, Some(released), "{pointer}"),
        }
    }
}

/// The command line reads these types from a sentinel, which may be older, and prints them again.
fn read_without_loss<T: Serialize + DeserializeOwned>(name: &str) -> T {
    let document = fixture_json(name);
    assert_keeps_values(&serde_json::to_value(&document).unwrap(), &fixture_json(name));
    document
}

#[test]
fn status_documents_keep_their_values() {
    let status: Status = read_without_loss("status.json");
    let group = &status.groups[0];
    assert_eq!((status.peers.len(), group.epoch, group.master.address.port), (2, 16, 3583));
    assert_eq!(read_without_loss::<Status>("status-cluster.json").clusters[0].shards.len(), 2);
    assert!(read_without_loss::<Status>("status-observer.json").observing);
}

#[test]
fn incidents_and_scorecards_keep_their_values() {
    let [incident]: [Incident; 1] = read_without_loss("incidents.json");
    assert_eq!(
        (incident.epoch, incident.old_master.port, incident.successor.unwrap().port),
        (16, 3582, 3583)
    );
    let [scorecard]: [Scorecard; 1] = read_without_loss("scorecard.json");
    assert_eq!((scorecard.live, scorecard.gap_us), (true, Some(3_110_794)));
}

#[derive(serde::Deserialize)]
struct Delivery {
    format: String,
    headers: BTreeMap<String, String>,
    body: String,
}

/// Verifies as a receiver does. Signatures cannot be compared, because the body may gain keys.
fn assert_is_signed(headers: &BTreeMap<String, String>, body: &[u8]) {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(WEBHOOK_SECRET.as_bytes()).unwrap();
    mac.update(format!("{}.{}.", headers["webhook-id"], headers["webhook-timestamp"]).as_bytes());
    mac.update(body);
    assert_eq!(
        headers["webhook-signature"],
        format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
    );
}

#[test]
fn a_stored_event_gives_the_same_webhook_requests() {
    let ledger = Ledger::decode(&fixture("raft-redb.ledger")).unwrap();
    let event = ledger.events_after(0).find(|event| event.kind.name() == "+switch-master").unwrap();
    let deliveries = fixture_text("webhooks.jsonl");
    assert_eq!(deliveries.lines().count(), 2);
    for line in deliveries.lines() {
        let released: Delivery = serde_json::from_str(line).unwrap();
        let yaml = format!(
            "id: 1\ndir: unused\npeers: [{{ id: 1, address: '127.0.0.1:26379' }}]\n\
             webhooks: [{{ name: hook, format: {}, url: 'https://hook.example', secret-file: unused }}]\n",
            released.format
        );
        let config = vedette::base::config::sentinel::parse(&yaml).unwrap();
        let files = Files { secret: Some(WEBHOOK_SECRET.to_owned()), ..Files::default() };
        let target = Target::new(&config.webhooks[0], &files).unwrap();
        let request = alerts::request(event, &target, &ledger.cluster_id, Wall(1_798_400_971_000)).unwrap();
        let headers: BTreeMap<_, _> = request.headers.into_iter().collect();
        for name in ["content-type", "webhook-id", "webhook-timestamp"] {
            assert_eq!(headers[name], released.headers[name]);
        }
        assert_keeps_values(
            &serde_json::from_slice(&request.body).unwrap(),
            &serde_json::from_str(&released.body).unwrap(),
        );
        assert_is_signed(&released.headers, released.body.as_bytes());
        assert_is_signed(&headers, &request.body);
    }
}
