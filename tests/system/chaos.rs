//! Short chaos runs that keep the harness working: a few faults on bundled servers, checked against the
//! clients' histories. The full runs are `python3 -m tests.lab chaos` and `python3 -m tests.lab durability`.

use crate::support::{external, require};
use serde_json::Value;
use std::process::{Command, Stdio};

fn python_module(name: &str) -> Command {
    let mut command = external("python3");
    command.args(["-m", name]).current_dir(env!("CARGO_MANIFEST_DIR"));
    command
}

#[test]
fn checkers_detect_injected_violations() {
    run_unit_tests("tests.lab.chaos.test_checks");
}

#[test]
fn linearizability_checker_detects_injected_violations() {
    run_unit_tests("tests.lab.chaos.test_linearizability");
}

fn run_unit_tests(module: &str) {
    let output = python_module(module).stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn killed_or_partitioned_master_loses_no_guaranteed_write() {
    require(&["root", "ip", "nft"]);
    let dir = tempfile::tempdir().unwrap();
    let found = dir.path().join("found.json");
    let output = python_module("tests.lab")
        .arg("chaos")
        .args([
            "--only",
            "vedette",
            "--scenario",
            "kill-master",
            "--scenario",
            "minority",
            "--calm",
            "2",
            "--json",
        ])
        .arg(&found)
        .env("VEDETTE_BIN", env!("CARGO_BIN_EXE_vedette"))
        .env("TMPDIR", dir.path())
        .env_remove("KEEP")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let report =
        format!("{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let text = std::fs::read_to_string(&found).unwrap_or_else(|error| panic!("{error}:\n{report}"));
    let rows: Vec<(String, String, Value)> = serde_json::from_str(&text).unwrap();
    let scenarios: Vec<&str> = rows.iter().map(|(scenario, ..)| scenario.as_str()).collect();
    assert_eq!(scenarios, ["kill-master", "minority"], "a partition needs root and nftables\n{report}");
    for (scenario, _, figures) in rows {
        assert!(figures["acked"].as_u64() > Some(100), "{scenario}: too few acknowledged writes\n{report}");
        assert!(figures["failovers"].as_u64() >= Some(1), "{scenario}\n{report}");
        assert!(figures["converged_s"].is_number(), "{scenario}\n{report}");
        let errors = ["refused", "failed"].map(|kind| figures[kind].as_u64());
        assert!(errors.into_iter().sum::<Option<u64>>() > Some(0), "{scenario}: no error counted\n{report}");
        // The number of failovers depends on machine load; these invariants do not.
        for counter in [
            "lost_waited",
            "old_acks",
            "wiped",
            "epochs_shared",
            "locks_overlap",
            "fences_reused",
            "lists",
            "told_twice",
        ] {
            assert_eq!(figures[counter].as_u64(), Some(0), "{scenario}: {counter}\n{report}");
        }
    }
}

#[test]
fn sync_mode_is_linearizable_when_the_master_is_killed() {
    let figures = durability_trial("sync", "kill-master");
    assert!(figures["failovers"].as_u64() >= Some(1), "{figures}");
}

#[test]
fn sync_disk_mode_is_linearizable_across_a_power_cut() {
    let figures = durability_trial("sync-disk", "power-cut-once");
    assert_eq!(figures["power_cuts"], 1, "{figures}");
}

/// Runs one trial, which must pass, and returns its figures.
fn durability_trial(mode: &str, scenario: &str) -> Value {
    require(&["root", "ip", "nft"]);
    let dir = tempfile::tempdir().unwrap();
    let results = dir.path().join("results.json");
    let output = python_module("tests.lab")
        .arg("durability")
        .args(["--durability", mode, "--scenario", scenario, "--add"])
        .arg(&results)
        .env("VEDETTE_BIN", env!("CARGO_BIN_EXE_vedette"))
        .env("TMPDIR", dir.path())
        .env_remove("KEEP")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let report = [output.stdout, output.stderr].concat();
    let report = String::from_utf8_lossy(&report);
    assert!(output.status.success(), "{report}");
    let rows: Value = serde_json::from_slice(&std::fs::read(&results).unwrap()).unwrap();
    let figures = rows[0][1].clone();
    assert!(figures["writes"].as_u64() > Some(100), "too few acknowledged writes\n{report}");
    figures
}
