//! Backups and archives.

use super::fixture_path;
use crate::released::release_6960f0bb::servers::{assert_has_sample_data, stopped_server};
use crate::support::{Ended, spawn_vedette};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use vedette::archive::format::ObjectName;

const FAILING: &str = "failing-archive";
const INSTALLATION: &str = "group-1202135a76588a1d1973c1b9e73d4784bb40caf1";

fn export(archive: &str, file: &Path, options: &[&str]) -> Ended {
    let url = format!("file://{}", fixture_path(archive).display());
    let command = ["archive", "export", &url, "--json", "-o", file.to_str().unwrap()];
    Ended::of(spawn_vedette([&command, options].concat()))
}

/// The objects in one folder of the failing archive of `group`, oldest first.
fn objects(group: &str, folder: &str) -> Vec<PathBuf> {
    let folder = fixture_path(&format!("{FAILING}/{group}/{INSTALLATION}/{group}/{folder}"));
    let mut paths = Vec::from_iter(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
    paths.sort();
    paths
}

#[test]
fn the_backup_has_its_data_its_user_and_its_setting() {
    let file = fixture_path("backup.rdb");
    let report = Ended::of(spawn_vedette(["backup", "--verify", file.to_str().unwrap(), "--json"])).json();
    assert_eq!([&report["keys"], &report["shared"]], [&json!(6), &json!({"users": 1, "settings": 1})]);
}

#[test]
fn the_archive_is_replayed_with_its_latest_shared_record() {
    let mut server = stopped_server();
    let ended = export("archive", &server.path("dump.rdb"), &[]);
    assert_eq!(ended.json()["shared"], json!({"users": 1, "settings": 1}), "{ended:?}");
    server.restart();
    assert_has_sample_data(&mut server.connect());
}

/// The archiver inverts the key fingerprint in these names while a replay is known to fail.
#[test]
fn segments_with_an_inverted_key_fingerprint_are_replayed() {
    let fingerprints = objects("library", "segments/0499683").into_iter().map(|path| {
        let text = path.strip_prefix(fixture_path(FAILING)).unwrap().to_str().unwrap();
        let name = ObjectName::parse(text).unwrap();
        assert_eq!(name.to_string(), text);
        name.writer >> 16
    });
    assert_eq!(Vec::from_iter(fingerprints), [&[0][..], &[0xffff; 7]].concat());

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("export.rdb");
    let refused = export(FAILING, &file, &["--name", "library"]);
    assert!(refused.code == Some(1) && format!("{refused:?}").contains("picky"), "{refused:?}");
    // Only the segments with such names have the second key.
    let ended = export(FAILING, &file, &["--name", "library", "--skip-failed-commands"]);
    assert_eq!(ended.json()["keys"], 2, "{ended:?}");
}

#[test]
fn a_snapshot_with_an_unsupported_type_is_exported_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("export.rdb");
    let ended = export(FAILING, &file, &["--name", "array", "--snapshot"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let stored = fs::read(&objects("array", "snapshots")[1]).unwrap();
    assert_eq!(fs::read(file).unwrap(), zstd::decode_all(&stored[..]).unwrap());
}
