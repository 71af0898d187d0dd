//! Released programs can read today's JSON replies, and today's programs can read those of later versions.

use super::{expected_variants, released_json, releases};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use vedette::base::model::cluster::{ExportPhase, status as cluster};
use vedette::base::model::event::{CATALOGUE, Event};
use vedette::base::model::status::{DeadLetterStatus, Status, WebhookStatus};
use vedette::base::model::{
    archive_status, drill, durability, incident, problems, restore, settings, shared_state,
};

fn readable_values(release: &str) -> BTreeMap<String, Vec<String>> {
    released_json(&format!("{release}/reply-values.json"))
}

fn variants<T: DeserializeOwned>() -> Vec<String> {
    expected_variants(&serde_json::from_value::<T>(json!("?")).err().unwrap().to_string()).unwrap()
}

/// A status with an event and a dead letter of every kind.
fn status_with_every_kind() -> Status {
    let mut status: Status = released_json("34b65939/status.json");
    let kinds = CATALOGUE.iter().map(|row| row.kind);
    status.events =
        (1..).zip(kinds).map(|(id, kind)| Event { id, kind, ..status.events[0].clone() }).collect();
    let dead = status.events.iter().map(|&Event { id, at_ms, kind, .. }| DeadLetterStatus {
        id,
        at_ms,
        kind,
        group: String::new(),
        why: String::new(),
    });
    status.webhooks = vec![WebhookStatus { name: "hook".into(), dead: dead.collect(), ..Default::default() }];
    status
}

/// The reply of a sentinel of 0.4.0, with every second event and dead letter under a key of its own.
fn split_reply(status: &Status) -> Value {
    let mut reply = json!(status);
    let (events, newer): (Vec<_>, Vec<_>) = status.events.iter().partition(|event| event.id % 2 == 0);
    (reply["events"], reply["newer_events"]) = (json!(events), json!(newer));
    let mut letters = Vec::new();
    for letter in reply["webhooks"][0]["dead"].as_array_mut().unwrap().iter_mut().skip(1).step_by(2) {
        letters.push(letter.clone());
        letter["kind"] = json!("-webhook-dropped");
    }
    reply["newer_dead_letters"] = json!({ "hook": letters });
    reply
}

/// The values of an enum that can appear under a released key.
fn sent_values(name: &str) -> Vec<String> {
    match name {
        "EventKind" => CATALOGUE.iter().map(|row| row.name.to_owned()).collect(),
        // Sentinels refuse the other scenarios.
        "Scenario" => drill::SCENARIOS.iter().filter(|row| row.live).map(|row| row.name.to_owned()).collect(),
        "ArchiveState" => variants::<archive_status::ArchiveState>(),
        "Durability" => variants::<durability::Durability>(),
        "ExportPhase" => variants::<ExportPhase>(),
        "MoveState" => variants::<cluster::MoveState>(),
        "Outcome" => variants::<incident::Outcome>(),
        "RebalanceMode" => variants::<cluster::RebalanceMode>(),
        "RequestOutcome" => variants::<shared_state::RequestOutcome>(),
        "RestorePhase" => variants::<restore::RestorePhase>(),
        "Scope" => variants::<settings::Scope>(),
        "Served" => variants::<restore::Served>(),
        "ServerPhase" => variants::<restore::ServerPhase>(),
        "Severity" => variants::<problems::Severity>(),
        "SharedUser" => variants::<shared_state::SharedUser>(),
        "StepKind" => variants::<incident::StepKind>(),
        "UserSharing" => variants::<shared_state::UserSharing>(),
        "Verdict" => variants::<drill::Verdict>(),
        "WhenDegraded" => variants::<durability::WhenDegraded>(),
        _ => panic!("add {name} to this list"),
    }
}

#[test]
fn the_last_release_knows_every_enum_value_that_it_is_sent() {
    let release = releases().pop().unwrap();
    for (name, readable) in readable_values(release) {
        let sent = sent_values(&name);
        let unknown = Vec::from_iter(sent.iter().filter(|value| !readable.contains(value)));
        assert!(
            unknown.is_empty(),
            "release {release} does not know {unknown:?} of {name} (docs/internals/formats.md, \"JSON replies\")"
        );
    }
}

#[test]
fn split_lists_are_joined_in_order() {
    let status = status_with_every_kind();
    let read = json!(serde_json::from_value::<Status>(split_reply(&status)).unwrap());
    assert_eq!(read["events"], json!(status.events));
    assert_eq!(read["webhooks"], json!(status.webhooks));
    assert_eq!(read, json!(status));
}

/// A reply that has every part with an enum.
fn full_reply() -> Value {
    let mut status = status_with_every_kind();
    status.clusters = released_json("34b65939/clusters.json");
    status.drills = released_json::<Status>("6960f0bb/status.json").drills;
    let mut reply = split_reply(&status);
    let drill = json!({
        "id": 1, "name": "", "group": "", "scenario": "kill", "by": 1, "started_ms": 1, "schedule": "", "skipped": ""
    });
    reply["drills"]["scheduled"] = json!([drill]);
    reply["drills"]["running"] = drill;
    reply["config_files"] = json!([{"differences": [{"scope": "fleet", "name": "", "key": "", "file": ""}]}]);
    reply["a_later_key"] = json!({"state": "later"});
    reply
}

fn read_with(reply: &Value, pointer: &str, value: Value) -> Result<Value, serde_json::Error> {
    let mut reply = reply.clone();
    *reply.pointer_mut(pointer).unwrap_or_else(|| panic!("no {pointer}")) = value;
    serde_json::from_str::<Status>(&reply.to_string()).map(|status| json!(status))
}

#[test]
fn only_the_item_with_an_unknown_value_is_skipped() {
    let reply = full_reply();
    for (list, key) in [
        ("/events", "kind"),
        ("/newer_events", "kind"),
        ("/webhooks/0/dead", "kind"),
        ("/newer_dead_letters/hook", "kind"),
        ("/incidents", "outcome"),
        ("/incidents/0/steps", "step"),
        ("/drills/results", "verdict"),
        ("/drills/scheduled", "scenario"),
        ("/archives", "state"),
        ("/config_files/0/differences", "scope"),
    ] {
        let pointer = format!("{list}/0/{key}");
        let rest = json!(reply.pointer(list).unwrap().as_array().unwrap()[1..]);
        let expected = read_with(&reply, list, rest).unwrap();
        assert!(read_with(&reply, &pointer, json!("later")).unwrap() == expected, "{pointer}");
        assert!(read_with(&reply, &pointer, json!(1)).is_err(), "a malformed {pointer} is accepted");
    }
}

#[test]
fn unknown_states_are_read_as_the_cautious_ones() {
    let reply = full_reply();
    for (pointer, expected) in [
        ("/problems/0/kind", Some("later")),
        ("/problems/0/severity", Some("warning")),
        ("/groups/0/situation", Some("later")),
        ("/groups/0/durability/mode", Some("async")),
        ("/groups/0/durability/wanted", Some("async")),
        ("/groups/0/durability/when_degraded", Some("refuse")),
        ("/groups/0/restore/phase", Some("writing")),
        ("/groups/0/restore/serves", Some("partial")),
        ("/clusters/0/rebalance", Some("manual")),
        ("/clusters/0/moves/0/state", Some("copying")),
        ("/drills/running/scenario", None),
    ] {
        let read = read_with(&reply, pointer, json!("later")).unwrap();
        assert_eq!(read.pointer(pointer).and_then(Value::as_str), expected, "{pointer}");
    }
}
