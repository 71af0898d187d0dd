//! Tests of cluster events in every webhook format.

use super::*;
use crate::base::config::webhook::WebhookConfig;
use crate::base::model::event::EventKind;

fn event(kind: EventKind, group: &str, payload: &str, details: &[(&str, &str)]) -> Event {
    Event {
        id: 7,
        at_ms: 1_700_000_000_123,
        kind,
        group: group.into(),
        epoch: 4,
        instance: None,
        payload: payload.into(),
        details: details.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
    }
}

fn failed_move(slots: &str) -> Event {
    let details = [("cluster", "shop"), ("move", "3"), ("slots", slots), ("source", "a"), ("target", "b")];
    event(EventKind::MoveFailed, "a", &format!("shop 3 {slots} a b #b lacks memory"), &details)
}

fn body(format: &str, event: &Event) -> serde_json::Value {
    let mut config = WebhookConfig::new("ops", "http://127.0.0.1:9/");
    config.format = format.into();
    config.chat = (format == "telegram").then(|| "1".into());
    let files = Files { key: (format == "pagerduty").then(|| "k".repeat(32)), ..Files::default() };
    let target = Target::new(&config, &files).unwrap();
    serde_json::from_slice(&request(event, &target, "fleet", Wall(event.at_ms)).unwrap().body).unwrap()
}

#[test]
fn headlines_name_the_cluster_and_the_move_or_shard() {
    assert_eq!(
        render::headline(&failed_move("0-99")),
        "cluster shop: a slot move was given up (0-99, a -> b): b lacks memory"
    );
    let added = event(EventKind::ShardAdded, "b", "shop b", &[("cluster", "shop")]);
    assert_eq!(render::headline(&added), "cluster shop: a group became a shard of a cluster (b)");
    let done = event(EventKind::RebalanceDone, "", "shop", &[("cluster", "shop")]);
    assert_eq!(render::headline(&done), "cluster shop: the last move of a rebalance has ended");
    assert_eq!(body("cloudevents", &done)["subject"], "shop");
}

#[test]
fn every_format_keeps_the_reason_of_a_move_with_many_ranges() {
    let slots: Vec<String> = (0..8000).map(|slot| (slot * 2).to_string()).collect();
    let event = failed_move(&slots.join(","));
    for format in FORMATS.iter().filter(|format| format.name != "template") {
        let text = body(format.name, &event).to_string();
        assert!(text.contains("shop") && text.contains("b lacks memory"), "{}: {text}", format.name);
    }
}

#[test]
fn failed_move_is_a_warning_with_its_own_identity() {
    let event = failed_move("0-99");
    assert_eq!(body("pagerduty", &event)["payload"]["severity"], "warning");
    let labels = &body("alertmanager", &event)[0]["labels"];
    assert_eq!([&labels["severity"], &labels["cluster_name"], &labels["move"]], ["warning", "shop", "3"]);
}
