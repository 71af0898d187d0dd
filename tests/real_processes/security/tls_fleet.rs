//! A TLS-only fleet: data servers, peers, redis-cli and our CLI all use TLS, and TLS errors are reported by
//! name.

use super::tls_peers::{assert_plaintext_peer_rejected, assert_tls_peer_accepted};
use crate::support::fleet::{Builder, Data, Fleet, GROUP};
use crate::support::{Authority, eventually, eventually_with_logs, vedette};
use std::process::Command;

pub(super) fn tls_fleet(ca: &Authority, data: Data) -> Builder {
    Fleet::builder().data(data).nodes(2).minimal_config().tls(ca)
}

fn await_master(fleet: &Fleet, master: u16) {
    fleet.await_sentinels(&format!("all sentinels report {master} as master"), |port| {
        fleet.cli(port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP]) == format!("127.0.0.1\n{master}")
    });
}

#[test]
fn stock_redis_fails_over_with_tls_only() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let mut fleet = tls_fleet(&ca, Data::Stock).with_files().start();
    let status = |more: &[String]| {
        let output = Command::new(vedette())
            .args(["status", "--sentinel", &format!("127.0.0.1:{}", fleet.sentinels[0].port)])
            .args(more)
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    eventually_with_logs(
        "`vedette status` succeeds over TLS",
        || fleet.logs(),
        || {
            let (code, text) = status(&fleet.tls_flags);
            code == Some(0) && text.contains(GROUP)
        },
    );
    let (code, text) = status(&ca.cli(None));
    assert!(code == Some(1) && text.contains("--cert"), "{text}");
    let (code, text) = status(&Authority::new(dir.path(), "theirs").cli(None));
    assert!(code == Some(1) && text.contains("--cacert"), "{text}");
    let (code, text) = status(&[]);
    assert!(code == Some(1), "plain text is not answered: {text}");
    let peer = ca.issue("peer");
    for sentinel in &fleet.sentinels {
        assert_tls_peer_accepted(sentinel.port, &ca, &peer);
        assert_plaintext_peer_rejected(sentinel.port);
    }

    let (old, new) = (fleet.data[0].port, fleet.data[1].port);
    await_master(&fleet, old);
    fleet.data[0].kill();
    await_master(&fleet, new);
    eventually("the new master takes writes", || fleet.cli(new, &["SET", "k", "v"]) == "OK");
}

#[test]
fn bundled_servers_fail_over_with_tls_only() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let mut fleet = tls_fleet(&ca, Data::Bundled).start();
    fleet.data[0].kill();
    await_master(&fleet, fleet.data[1].port);
    eventually("the new master takes writes", || fleet.cli(fleet.data[1].port, &["SET", "k", "v"]) == "OK");
}

#[test]
fn unverifiable_master_is_reported_without_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (Authority::new(dir.path(), "ours"), Authority::new(dir.path(), "theirs"));
    let mut fleet = tls_fleet(&theirs, Data::Stock).nodes(1).data_only();
    tls_fleet(&ours, Data::Stock).sentinels(1).add_sentinels(&mut fleet);
    let one = &fleet.sentinels[0];
    let status = || {
        let output = Command::new(vedette())
            .args(["status", "--json", "--sentinel", &format!("127.0.0.1:{}", one.port)])
            .args(&fleet.tls_flags)
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let mut text = String::new();
    eventually_with_logs(
        "the status reports master-tls",
        || one.log(),
        || {
            text = status();
            text.contains("master-tls")
        },
    );
    assert!(text.contains("not signed by a trusted CA"), "{text}");
    eventually("the log gives the cause", || one.log().contains("not signed by a trusted CA"));
    assert!(!one.log().contains("+try-failover"), "{}", one.log());
}
