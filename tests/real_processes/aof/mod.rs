//! AOF tests with real processes: crash recovery, Redis compatibility and disk failures.

mod clean_restart;
mod crash;
mod creation;
mod damaged;
pub(crate) mod disk_full;
mod exchange;
mod first_base;
mod modified;
mod modified_fleet;
mod plain_base;
mod power_cut;
mod replica;
mod shutdown;
mod switch;
mod sync_fails;
mod truncation;

use crate::support::{Process, Wire, eventually, external};
use std::path::Path;

/// A field of INFO persistence.
fn info(wire: &mut Wire, field: &str) -> String {
    let reply = wire.line("INFO persistence");
    let text = reply.as_str().unwrap_or_default();
    let found = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    found.unwrap_or_default().trim().to_owned()
}

fn rewrites(wire: &mut Wire) -> u64 {
    info(wire, "aof_rewrites").parse().unwrap_or(0)
}

fn rewrite(wire: &mut Wire) {
    let before = rewrites(wire);
    let reply = wire.line("BGREWRITEAOF");
    assert!(reply.as_str().unwrap_or_default().contains("rewriting"), "{reply:?}");
    // Redis increments `aof_rewrites` when a rewrite starts, so also wait for it to finish.
    eventually("the rewrite finishes", || {
        rewrites(wire) > before && info(wire, "aof_rewrite_in_progress") == "0"
    });
}

/// Waits until the AOF buffer is written to the kernel, so that a process crash loses nothing.
fn await_aof_written(wire: &mut Wire) {
    eventually("the AOF buffer is empty", || info(wire, "aof_buffer_length") == "0");
}

/// Sorted file names in the AOF directory.
fn files(server: &Process) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(server.path("appendonlydir"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn last_increment(server: &Process) -> std::path::PathBuf {
    let manifest = std::fs::read_to_string(server.path("appendonlydir/appendonly.aof.manifest")).unwrap();
    let line = manifest.lines().rfind(|line| line.ends_with("type i")).expect("an increment");
    server.path("appendonlydir").join(line.split(' ').nth(1).unwrap())
}

fn check_aof(manifest: &Path) {
    let output = external("redis-check-aof").arg(manifest).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("All AOF files and manifest are valid"), "{text}");
}
