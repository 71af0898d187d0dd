//! `fleet.json`, backups and the live status, on fleets of `vedette up`.

use super::json::flatten;
use super::servers::{ask, assert_has_sample_data};
use super::{fixture_json, fixture_path};
use crate::support::fleet::Up;
use crate::support::{Ended, Wire, eventually_with_logs, fleet_port_base, free_port, spawn_vedette};
use serde_json::{Value, json};
use std::mem::discriminant;

fn run(sentinel_port: u16, arguments: &[&str]) -> Ended {
    let sentinel = format!("127.0.0.1:{sentinel_port}");
    Ended::of(spawn_vedette([arguments, &["--sentinel", &sentinel, "--json"]].concat()))
}

fn restore(sentinel_port: u16, name: &str, backup: &str) {
    let ended = run(sentinel_port, &["restore", name, fixture_path(backup).to_str().unwrap(), "--yes"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

/// The keys of the released status that are missing or have another type.
fn changed_keys(status: &Value) -> Vec<String> {
    let released = fixture_json("status-cluster.json");
    let is_changed = |(pointer, old): &(String, &Value)| {
        // The order of events differs between runs. Null is an optional value of any type.
        !pointer.starts_with("/events/")
            && !status
                .pointer(pointer)
                .is_some_and(|new| old.is_null() || discriminant(new) == discriminant(old))
    };
    flatten(String::new(), &released).into_iter().filter(is_changed).map(|(pointer, _)| pointer).collect()
}

/// One test, because starting the cluster takes most of its time.
#[test]
fn a_cluster_starts_from_its_plan_restores_its_backup_and_reports_the_same_keys() {
    let mut plan: Value = fixture_json("fleet.json");
    let (servers, sentinel) = ([(); 6].map(|()| free_port()), free_port());
    // The stored ports may belong to another process.
    for (pointer, owned) in [
        ("/servers", json!(servers)),
        ("/sentinels/0/port", json!(sentinel)),
        ("/sentinels/0/http", json!(free_port())),
    ] {
        *plan.pointer_mut(pointer).unwrap() = owned;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("fleet.json"), plan.to_string()).unwrap();
    let mut up = Up::start(Some(dir.path()), "--json");
    let ready: Value = serde_json::from_str(&up.next_line()).unwrap();
    let masters =
        [&ready["shards"][0], &ready["shards"][1], &ready["spare_shards"][0]].map(|shard| &shard["master"]);
    assert_eq!(json!(masters), json!([0, 2, 4].map(|index| format!("127.0.0.1:{}", servers[index]))));
    let status = || run(sentinel, &["status"]).json();
    let group = &status()["groups"][0];
    assert_eq!(group["down_after_ms"], 9000);
    assert_eq!([&group["durability"]["wanted"], &group["durability"]["when_degraded"]], ["sync", "continue"]);

    restore(sentinel, "mycluster", "backup.tar");
    assert_has_sample_data(&mut Wire::connect(servers[0]));
    assert_eq!(ask(&mut Wire::connect(servers[2]), "GET a"), "second");

    let moved = run(sentinel, &["cluster", "move", "mycluster", "--slots", "0-9", "--to", "shard-2"]);
    assert_eq!(moved.code, Some(0), "{moved:?}");
    // Server statistics appear only after the sentinel has polled them.
    eventually_with_logs(
        "the status has every released key",
        || changed_keys(&status()).join("\n"),
        || changed_keys(&status()).is_empty(),
    );
}

#[test]
fn a_group_restores_its_backup() {
    let mut up = Up::start(
        None,
        &format!("--replicas 1 --sentinels 1 --down-after 9000 --port-base {}", fleet_port_base()),
    );
    let processes = up.summary();
    restore(processes["sentinel-1"].1, "mymaster", "backup.rdb");
    let wire = &mut Wire::connect(processes["server-1"].1);
    assert_has_sample_data(wire);
    assert_eq!([ask(wire, "SELECT 3"), ask(wire, "GET other")], ["OK", "db3"]);
}
