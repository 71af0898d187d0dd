//! Client notifications of planned switchovers, and lease renewal during slow scripts.

use crate::support::fleet::Fleet;
use crate::support::{DEADLINE, WAIT_FOR_CLIENTS_SCRIPT, Wire, python_with_clients};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use vedette::base::resp::Reply;

#[test]
fn redis_py_is_notified_of_planned_switchover() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let python = python_with_clients();
    let fleet = Fleet::start();
    let master = fleet.master().unwrap();
    let output = Command::new(python)
        .arg(root.join("tests/lab/apps/redis_py.py"))
        .arg("notifications")
        .args([master.to_string(), fleet.sentinels[0].port.to_string()])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        stdout.starts_with("NodeFailingOverNotification") && stdout.ends_with("ok\n"),
        "{stdout}{stderr}"
    );
    fleet.await_switch(master, DEADLINE);
}

/// With a long down-after, the write lease is renewed while a slow script runs, so the script's reply is
/// delivered and there is no failover.
#[test]
fn a_master_whose_script_is_slow_stays_master_for_down_after() {
    let fleet = Fleet::builder().down_after_ms(60_000).start();
    let master = fleet.master().unwrap();
    assert!(Wire::once(master, &["CONFIG", "SET", "busy-reply-threshold", "100"]).is_some());
    let mut client = Wire::with_timeout(master, DEADLINE).unwrap();
    client.send(&["EVAL", WAIT_FOR_CLIENTS_SCRIPT, "1", "client:key", "100"]).unwrap();
    // Sentinel connections are served during the script. This command is stale, so it changes nothing.
    let mut sentinel = Wire::with_timeout(master, DEADLINE).unwrap();
    let mut busy_since = None;
    fleet.wait("the lease is renewed while the script runs", DEADLINE, || {
        let ping = Wire::once(master, &["PING"]);
        if !ping.as_ref().and_then(Reply::error).is_some_and(|error| error.starts_with("BUSY")) {
            return false;
        }
        let stale = sentinel.try_ask(&["VEDETTE", "FENCE", "mymaster", "0"]);
        let stale = stale.as_ref().and_then(Reply::error).unwrap_or_default();
        assert!(stale.starts_with("STALEEPOCH"), "{stale}");
        let info = sentinel.try_ask(&["INFO", "replication"]);
        let info = info.as_ref().and_then(Reply::as_str).unwrap_or_default();
        // After 1 s, the lease granted before the script has expired.
        busy_since.get_or_insert_with(Instant::now).elapsed() > Duration::from_secs(1)
            && info.contains("vedette_vouched_by:lease")
    });
    let _extra_clients: Vec<Wire> = (0..100).filter_map(|_| Wire::with_timeout(master, DEADLINE)).collect();
    let answer = client.next();
    assert_eq!(answer.as_ref().and_then(Reply::as_str), Some("over"), "{}", fleet.logs());
    assert_eq!(fleet.master(), Some(master));
}
