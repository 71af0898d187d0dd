//! Replacing a permanently lost sentinel, and moving one to a new address under the same ID. Each is followed
//! by a failover on real processes.

use crate::support::fleet::{Daemon, Fleet, peers};
use crate::support::{free_port, vedette};
use std::fs;
use std::process::Command;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

fn await_voters(fleet: &Fleet, expected: &[(u64, u16)]) {
    let expected: Vec<_> =
        expected.iter().map(|(id, port)| (*id, format!("127.0.0.1:{port}"), "voter".to_owned())).collect();
    fleet.wait(&format!("all sentinels report the members {expected:?}"), LONG, || {
        fleet.sentinels.iter().filter(|s| s.is_running()).all(|s| peers(s.port) == expected)
    });
}

/// Runs the documented command, which blocks until the replacement is complete.
#[test]
fn a_dead_sentinel_is_replaced_and_the_fleet_fails_over_without_it() {
    let mut fleet = Fleet::start();
    let leader = fleet.leader();
    let dead = leader as u64 + 1;
    fleet.sentinels[leader].kill();
    let port = free_port();
    let other = fleet.sentinels[(leader + 1) % 3].port;
    let file = fleet.dir.path().join("sentinel-4.yaml");
    let home = fleet.dir.path().join("sentinel-4");
    fs::write(
        &file,
        format!("id: 4\nport: {port}\ndir: {}\njoin: [\"127.0.0.1:{other}\"]\n", home.display()),
    )
    .unwrap();
    let successor = Daemon::with_config("sentinel", "sentinel-4", port, &file);
    fleet.sentinels[leader] = successor;
    let output = Command::new(vedette())
        .args(["peer", "replace", &dead.to_string(), "4", &format!("127.0.0.1:{port}")])
        .args(["--sentinel", &format!("127.0.0.1:{other}")])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), fleet.logs());
    let mut expected: Vec<(u64, u16)> = (0..3)
        .filter(|at| *at != leader)
        .map(|at| (at as u64 + 1, fleet.sentinels[at].port))
        .chain([(4, port)])
        .collect();
    expected.sort_unstable();
    await_voters(&fleet, &expected);
    fleet.await_ready(2);
    fleet.fail_over(LONG);
    // The new sentinel's vote counts: after another kill, the quorum consists of it and one original member.
    let third = (leader + 2) % 3;
    fleet.sentinels[third].kill();
    fleet.fail_over(LONG);
}

/// Only the moved sentinel's file is updated; the other files still have its old address.
#[test]
fn moved_sentinel_keeps_id_and_announces_address() {
    let mut fleet = Fleet::start();
    let old = fleet.sentinels[2].port;
    let new = free_port();
    let file = fleet.dir.path().join("sentinel-3.yaml");
    fleet.sentinels[2].kill();
    let text = fs::read_to_string(&file).unwrap();
    fs::write(
        &file,
        text.replace(&format!("port: {old}"), &format!("port: {new}"))
            .replace(&format!("127.0.0.1:{old}"), &format!("127.0.0.1:{new}")),
    )
    .unwrap();
    let args = vec!["sentinel".into(), "--config".into(), file.display().to_string()];
    let log = fleet.dir.path().join("moved.log");
    fleet.sentinels[2] = Daemon::new("sentinel-3".into(), new, vedette(), args, log);
    fleet.sentinels[2].start();
    let ports: Vec<u16> = fleet.sentinels.iter().map(|sentinel| sentinel.port).collect();
    let expected = [(1, ports[0]), (2, ports[1]), (3, new)];
    await_voters(&fleet, &expected);
    // The others restart with stale files; the committed addresses take precedence.
    for at in 0..2 {
        fleet.sentinels[at].kill();
        fleet.sentinels[at].start();
        fleet.await_ready(2);
    }
    await_voters(&fleet, &expected);
    // With one sentinel down, the quorum needs the moved one.
    fleet.sentinels[0].kill();
    fleet.fail_over(LONG);
}
