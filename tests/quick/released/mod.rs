//! Compatibility with the releases: what they stored or sent is read completely, and what is sent to them
//! keeps its exact bytes. The files of this directory test commit 0395119, and each later release has its own
//! module. README.md describes the fixtures.

mod archive;
mod installation;
mod ledger;
mod ledger_fields;
mod newer;
mod peers;
mod raft_log;
mod release_34b65939;
mod release_5c745eb9;
mod release_6960f0bb;
mod release_6ca0e3f4;
mod replies;
mod server;
mod shared_record;
mod shared_state;

use std::fs;
use std::path::{Path, PathBuf};

/// The commit of each release, oldest first.
fn releases() -> Vec<&'static str> {
    include_str!("../../released/commits").lines().collect()
}

#[test]
fn every_release_has_fixtures() {
    for commit in releases() {
        assert!(released_path(commit).join("reply-values.json").exists(), "{commit} has no fixtures");
    }
}

fn released_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}

fn released_json<T: serde::de::DeserializeOwned>(name: &str) -> T {
    serde_json::from_slice(&fs::read(released_path(name)).unwrap())
        .unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The variants that serde lists when it rejects the variant `?`. `None` for any other error.
fn expected_variants(error: &str) -> Option<Vec<String>> {
    let (_, list) = error.split_once("unknown variant `?`")?;
    Some(list.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

fn fixture_path(name: &str) -> PathBuf {
    released_path("0395119").join(name)
}

fn fixture(name: &str) -> Vec<u8> {
    fs::read(fixture_path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn fixture_text(name: &str) -> String {
    String::from_utf8(fixture(name)).unwrap()
}

fn copy_fixture(name: &str, to: &Path) {
    copy_path(&fixture_path(name), to);
}

/// Copies a file, or a directory of files, because opening it may write to it.
fn copy_path(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    } else {
        fs::copy(from, to).unwrap();
    }
}

/// Shows only the first difference: some fixtures are one very long line.
#[track_caller]
fn assert_same_bytes(what: &str, actual: &[u8], expected: &[u8]) {
    let at = actual.iter().zip(expected).take_while(|(a, b)| a == b).count();
    let near = |bytes: &[u8]| {
        String::from_utf8_lossy(&bytes[at.saturating_sub(80)..bytes.len().min(at + 80)]).into_owned()
    };
    assert!(
        actual == expected,
        "{what} differs from the release at byte {at}\n     now: {}\nreleased: {}",
        near(actual),
        near(expected)
    );
}
