//! Tests the status page of a real fleet in headless Chromium. A script drives the page while this module
//! injects faults.

use crate::support::DEADLINE;
use crate::support::fleet::{Fleet, PATIENT_RAFT};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Kills the script when dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The `http` address in a sentinel's configuration.
fn page_of(fleet: &Fleet, sentinel: usize) -> String {
    let config = fleet.dir.path().join(format!("sentinel-{}.yaml", sentinel + 1));
    let text = std::fs::read_to_string(config).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("http: ")).unwrap();
    format!("http://{line}/")
}

#[test]
fn page_shows_and_triggers_a_failover() {
    let secrets = tempfile::tempdir().unwrap();
    let secret = secrets.path().join("ops.secret");
    std::fs::write(&secret, "a long enough secret\n").unwrap();
    std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let extra = format!(
        "http-users:\n  - name: ops\n    secret-file: {}\n    may: act\n{PATIENT_RAFT}",
        secret.display()
    );
    let mut fleet = Fleet::builder().extra(extra).down_after_ms(5000).start();
    let first = fleet.master().unwrap();
    // Use a follower: its page shows the same state and forwards actions to the leader.
    let follower = (fleet.leader() + 1) % 3;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/page/person.py");
    let child = Command::new("python3")
        .arg(script)
        .args([page_of(&fleet, follower), first.to_string(), "ops".into(), "a long enough secret".into()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .expect("python3 (the Debian package is 'python3')");
    let mut script = Script(child);
    let lines = BufReader::new(script.0.stdout.take().unwrap()).lines();
    let mut output = Vec::new();
    for line in lines {
        let line = line.unwrap();
        if line == "kill the master" {
            let index = fleet.index_of(first);
            fleet.data[index].kill();
        }
        output.push(line);
    }
    let status = script.0.wait().unwrap();
    assert!(status.success(), "{}\n{}", output.join("\n"), fleet.logs());
    assert_eq!(output.last().map(String::as_str), Some("done"), "{output:?}");
    let moved: u16 = output.iter().find_map(|line| line.strip_prefix("moved to ")).unwrap().parse().unwrap();
    fleet.wait("every sentinel reports the master that the page shows", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| fleet.named_by(sentinel) == Some(moved))
    });
}
