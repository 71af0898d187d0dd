//! Compatibility with commit 5c745eb9, version 0.3.0, whose fixtures are in `tests/released/5c745eb9`.

mod archive;
mod sentinels;
mod servers;

use super::released_path;
use std::path::PathBuf;

fn fixture_path(name: &str) -> PathBuf {
    released_path("5c745eb9").join(name)
}

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(fixture_path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn fixture_text(name: &str) -> String {
    String::from_utf8(fixture(name)).unwrap()
}
