//! Compatibility with commit 6960f0bb, whose fixtures are in `tests/released/6960f0bb`.

mod cluster;
mod data;
mod fleet;
mod join;
pub(super) mod json;
mod ledger;
mod raft_log;
pub(super) mod servers;
mod supervision;

use std::fs;
use std::path::{Path, PathBuf};

pub(super) const GROUP_ID: &str = "1d1d1d1d1d1d1d1d1d1d1d1d1d1d1d1d";

fn fixture_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/6960f0bb").join(name)
}

fn fixture(name: &str) -> Vec<u8> {
    fs::read(fixture_path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn fixture_text(name: &str) -> String {
    String::from_utf8(fixture(name)).unwrap()
}

fn fixture_json<T: serde::de::DeserializeOwned>(name: &str) -> T {
    serde_json::from_slice(&fixture(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Replaces each stored port with one that the test owns, because a server dials the addresses in its files.
fn fixture_with_ports(name: &str, ports: &[(u16, u16)]) -> String {
    let mut text = String::new();
    for part in fixture_text(name).split_inclusive(':') {
        let rest = part.trim_start_matches(|character: char| character.is_ascii_digit());
        let number = part[..part.len() - rest.len()].parse();
        if let Some((_, owned)) = ports.iter().find(|(stored, _)| number == Ok(*stored)) {
            text += &format!("{owned}{rest}");
        } else {
            assert!(!text.ends_with("127.0.0.1:"), "{name}: the port {number:?} has no replacement");
            text += part;
        }
    }
    text
}
