//! Version 1 of the archive format.

use super::assert_same_bytes;
use crate::support::{Ended, spawn_vedette};
use std::fs;
use std::path::{Path, PathBuf};
use vedette::archive::format::{NameError, ObjectKind, ObjectName, Segment};
use vedette::archive::policy::Policy;
use vedette::data::rdb::Item;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/archive-1")
}

#[test]
fn archive_of_version_1_is_restored() {
    let (dir, url) = (tempfile::tempdir().unwrap(), format!("file://{}", root().display()));
    let moments = [
        ("2026-01-05T09:30:00.050Z", "base"),
        ("2026-01-05T09:30:00.150Z", "base kept"),
        ("2026-01-05T09:30:00.250Z", "abandoned base kept"),
        ("2026-01-05T09:30:00.350Z", "base kept promoted"),
        ("2026-01-05T09:30:00.400Z", "last"),
    ];
    for (at, expected) in moments {
        let file = dir.path().join(at);
        let ended =
            Ended::of(spawn_vedette(["archive", "export", &url, "--at", at, "-o", file.to_str().unwrap()]));
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let mut keys = Vec::new();
        let mut collect = |item| {
            if let Item::Entry(entry) = item {
                keys.push(String::from_utf8(entry.key).unwrap());
            }
            Ok(())
        };
        vedette::data::backup::read(&fs::read(file).unwrap()[..], &mut collect).unwrap();
        keys.sort();
        assert_eq!(keys.join(" "), expected, "{at}");
    }
}

#[test]
fn archive_segments_keep_their_bytes_and_newer_names_are_recognized() {
    let directory = "my=2ecluster/cluster-1/shard-1/segments/0491001";
    for file in fs::read_dir(root().join(directory)).unwrap().map(Result::unwrap) {
        let text = format!("{directory}/{}", file.file_name().display());
        let ObjectKind::Segment(name) = ObjectName::parse(&text).unwrap().kind else { panic!("{text}") };
        let stored = fs::read(file.path()).unwrap();
        let encoded = Segment::decode(&name, &stored[..]).unwrap().encode(Vec::new()).unwrap();
        let [actual, expected] = [encoded, stored].map(|bytes| zstd::decode_all(&bytes[..]).unwrap());
        assert_same_bytes(&text, &actual, &expected);
        assert_eq!(ObjectName::parse(&text.replace(".v1.", ".v2.")), Err(NameError::Newer(2)));
    }
}

#[test]
fn archive_policies_of_version_1_are_read() {
    let names = fs::read_to_string(root().with_file_name("level-10/archive-policies.txt")).unwrap();
    let policies = Vec::from_iter(names.lines().map(|name| Policy::parse(name).unwrap()));
    let options =
        policies.iter().map(|it| (&*it.host, it.retain_ms / 86_400_000, it.is_encrypted, it.is_deployment));
    assert_eq!(
        Vec::from_iter(options),
        [("db-1.example", 30, true, false), ("cache-archive", 7, false, true)]
    );
    let first = &policies[0];
    assert_eq!(
        (first.stored_ms, first.started_ms, first.writer),
        (1_800_000_000_000, 1_799_999_000_000, 0x1a2b_00ff)
    );
}
