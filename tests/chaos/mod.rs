//! A short chaos run that keeps the harness working: two faults on bundled servers, checked against the
//! clients' histories. The full run is `tests/chaos/run`.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

fn here(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/chaos").join(name)
}

#[test]
fn checkers_detect_injected_violations() {
    let output = Command::new("python3")
        .arg(here("test_checks.py"))
        .stdin(Stdio::null())
        .output()
        .expect("python3 (the Debian package is 'python3')");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn killed_or_partitioned_master_loses_no_guaranteed_write() {
    let dir = tempfile::tempdir().unwrap();
    let found = dir.path().join("found.json");
    let output = Command::new("python3")
        .arg(here("run"))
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
        .env("VEDETTE", env!("CARGO_BIN_EXE_vedette"))
        .env("TMPDIR", dir.path())
        .env_remove("KEEP")
        .stdin(Stdio::null())
        .output()
        .expect("python3 (the Debian package is 'python3')");
    let report =
        format!("{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let text = std::fs::read_to_string(&found).unwrap_or_else(|error| panic!("{error}:\n{report}"));
    let rows: Vec<(String, String, Value)> = serde_json::from_str(&text).unwrap();
    // The partition scenario is skipped where network namespaces are not permitted.
    assert!(!rows.is_empty(), "{report}");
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
