//! JSON replies, `fleet.json`, backups and the archive.

use super::{fixture_json, fixture_path, fixture_text};
use crate::released::release_6960f0bb::json::assert_keeps_values;
use crate::released::release_6960f0bb::servers::{ask, assert_has_sample_data, stopped_server};
use crate::support::fleet::Up;
use crate::support::{Ended, Wire, eventually, free_port, spawn_vedette};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::fs;
use vedette::base::model::cluster::status::ClusterStatus;
use vedette::base::model::explain::Explanation;
use vedette::base::model::installation::InstallationName;
use vedette::base::model::settings::SettingsReport;
use vedette::base::model::shared_state::SharedStatus;
use vedette::base::model::status::Status;

fn run(arguments: &[&str]) -> Ended {
    let ended = Ended::of(spawn_vedette(arguments.to_vec()));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

#[test]
fn replies_keep_their_values() {
    fn check<T: Serialize + DeserializeOwned>(name: &str) {
        assert_keeps_values(&json!(fixture_json::<T>(name)), &fixture_json(name));
    }
    check::<Status>("status.json");
    check::<Vec<ClusterStatus>>("clusters.json");
    check::<Explanation>("explain.json");
    check::<SettingsReport>("settings.json");
    check::<SharedStatus>("shared.json");
}

#[test]
fn the_installation_file_is_read() {
    let name = InstallationName::decode(&fixture_text("vedette.installation")).unwrap();
    assert_eq!(name, "live/vedette".parse().unwrap());
}

#[test]
fn backups_are_read_completely() {
    for (name, keys) in [("backup.rdb", 8), ("backup.tar", 7)] {
        let report = run(&["backup", "--verify", fixture_path(name).to_str().unwrap(), "--json"]).json();
        assert_eq!(report["keys"], keys, "{report}");
    }
}

#[test]
fn the_archive_is_replayed_across_a_restore_and_a_switchover() {
    let (mut server, url) = (stopped_server(), format!("file://{}", fixture_path("archive").display()));
    run(&["archive", "export", &url, "-o", server.path("dump.rdb").to_str().unwrap()]);
    server.restart();
    let wire = &mut server.connect();
    assert_has_sample_data(wire);
    assert_eq!([ask(wire, "SELECT 1"), ask(wire, "GET counter")], ["OK", "1"]);
}

#[test]
fn a_plan_starts_its_proxy_and_its_archiver() {
    let (dir, archive, proxy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), free_port());
    let mut plan: Value = fixture_json("fleet.json");
    for (pointer, owned) in [
        ("/data", json!([free_port(), free_port()])),
        ("/sentinels/0/port", json!(free_port())),
        ("/sentinels/0/http", json!(free_port())),
        ("/proxy", json!(proxy)),
        ("/archive", json!(format!("file://{}", archive.path().display()))),
    ] {
        *plan.pointer_mut(pointer).unwrap() = owned;
    }
    fs::write(dir.path().join("fleet.json"), plan.to_string()).unwrap();
    let mut up = Up::start(Some(dir.path()), "");
    up.summary();
    eventually("the proxy takes a write", || {
        Wire::once(proxy, &["SET", "a", "1"]).is_some_and(|reply| reply.is_ok())
    });
    eventually("the archiver writes", || archive.path().join("mymaster").exists());
}
