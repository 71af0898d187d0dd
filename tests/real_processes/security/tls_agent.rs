//! TLS connections from the host agent and from the canary of a live drill.

use super::tls_fleet::tls_fleet;
use crate::support::fleet::{Daemon, Data, GROUP};
use crate::support::{Authority, eventually, vedette};
use std::fs;
use std::process::Command;

#[test]
fn agent_renews_lease_and_fences_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let mut fleet = tls_fleet(&ca, Data::Stock).start();
    let (master, own) = (fleet.data[0].port, ca.issue("agent"));
    let sentinels: Vec<String> =
        fleet.sentinels.iter().map(|sentinel| format!("\"127.0.0.1:{}\"", sentinel.port)).collect();
    let text = format!(
        "group: {GROUP}\nserver: 127.0.0.1:{master}\nsentinels: [{}]\nlease-milliseconds: 2000\ntls-server: yes\ntls-sentinels: yes\ntls-ca-cert-file: {}\ntls-cert-file: {}\ntls-key-file: {}\n",
        sentinels.join(", "),
        ca.ca.display(),
        own.certificate.display(),
        own.key.display(),
    );
    let config = dir.path().join("agent.yaml");
    fs::write(&config, text).unwrap();
    let agent = Daemon::with_config("agent", "agent", 0, &config);
    let flags = fleet.tls_flags.clone();
    // A fenced server blocks the write instead of rejecting it, so the client needs a timeout.
    let writes = || {
        let output = Command::new("timeout")
            .args(["3", "redis-cli", "-h", "127.0.0.1", "-p", &master.to_string()])
            .args(&flags)
            .args(["SET", "k", "v"])
            .output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).trim() == "OK")
    };
    eventually(&format!("a server with a lease accepts writes\n{}", agent.log()), writes);
    for sentinel in &mut fleet.sentinels {
        sentinel.kill();
    }
    eventually("writes block", || !writes());
    eventually("the agent logs the reason", || agent.log().contains("no sentinel grants a lease"));
    for sentinel in &mut fleet.sentinels {
        sentinel.start();
    }
    eventually(&format!("the lease is granted again\n{}", agent.log()), writes);
}

#[test]
fn live_drill_canary_writes_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let fleet = tls_fleet(&ca, Data::Bundled).start();
    let at = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let drill = || {
        Command::new(vedette())
            .args(["drill", "planned", "--live", "--yes", "--json", "--group", GROUP, "--sentinel", &at])
            .args(&fleet.tls_flags)
            .output()
            .unwrap()
    };
    let mut output = drill();
    // A drill is refused until the group is healthy.
    eventually("a drill is allowed", || {
        if output.status.code() == Some(2) {
            output = drill();
        }
        output.status.code() != Some(2)
    });
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let report = format!("{text}\n{}\n{}", String::from_utf8_lossy(&output.stderr), fleet.logs());
    // An overloaded machine may roll the switchover back, which does not affect the canary's connections.
    assert!(matches!(output.status.code(), Some(0 | 1)), "{report}");
    let cards: serde_json::Value = serde_json::from_str(&text).expect("it prints JSON");
    let card = cards.as_array().and_then(|cards| cards.first()).unwrap_or(&cards);
    assert!(card["writes"]["promised"].as_u64().is_some_and(|count| count > 0), "{report}");
    assert!(fleet.cli(fleet.sentinels[0].port, &["PING"]) == "PONG");
}
