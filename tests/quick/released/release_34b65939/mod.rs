//! Compatibility with commit 34b65939, version 0.2.0, whose fixtures are in `tests/released/34b65939`.

mod fleet;
mod ledger;
mod servers;

use super::{released_json, released_path};
use std::path::PathBuf;

fn fixture_path(name: &str) -> PathBuf {
    released_path("34b65939").join(name)
}

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(fixture_path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn fixture_text(name: &str) -> String {
    String::from_utf8(fixture(name)).unwrap()
}

fn fixture_json<T: serde::de::DeserializeOwned>(name: &str) -> T {
    released_json(&format!("34b65939/{name}"))
}
