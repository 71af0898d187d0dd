//! Version 1 of the record of shared users and settings, in a backup and in an archive.

use super::{assert_same_bytes, released_path};
use crate::support::{Ended, spawn_vedette};
use serde_json::json;
use std::fs;
use std::process::Command;
use vedette::data::backup::SharedRecord;

const OBJECT: &str = "9998232394599999-1767605400010-2-1-00000001.v1.json.zst";

fn record() -> Vec<u8> {
    fs::read(released_path("shared-record-1/record.json")).unwrap()
}

#[test]
fn shared_record_keeps_its_bytes_and_a_newer_one_is_recognized() {
    let stored = record();
    assert_same_bytes("record.json", &SharedRecord::decode(&stored).unwrap().encode(), &stored);
    let newer = String::from_utf8(stored).unwrap().replace("\"version\":1", "\"version\":2");
    assert!(SharedRecord::decode(newer.as_bytes()).is_err_and(|error| error.contains("upgrade")));
}

#[test]
fn backup_has_the_shared_record_in_an_auxiliary_field() {
    let path = released_path("shared-record-1/backup.rdb");
    let ended = Ended::of(spawn_vedette(["backup", "--verify", path.to_str().unwrap(), "--json"]));
    assert_eq!(ended.json()["shared"], json!({"users": 2, "settings": 1}));
}

#[test]
fn archive_has_the_shared_record_beside_its_shards() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().join("archive"), dir.path().join("export.rdb"));
    assert!(
        Command::new("cp").arg("-r").arg(released_path("archive-1")).arg(&root).status().unwrap().success()
    );
    let records = root.join("my=2ecluster/cluster-1/shared.state");
    fs::create_dir(&records).unwrap();
    fs::copy(released_path("shared-record-1").join(OBJECT), records.join(OBJECT)).unwrap();

    let (url, at) = (format!("file://{}", root.display()), "2026-01-05T09:30:00.050Z");
    let args = ["archive", "export", &url, "--at", at, "--json", "-o", file.to_str().unwrap()];
    assert_eq!(Ended::of(spawn_vedette(args)).json()["shared"], json!({"users": 2, "settings": 1}));
}
