//! A TLS-only fleet: data servers, peers, redis-cli and our CLI all use TLS, and TLS errors are reported by
//! name.

use super::certificates::{Authority, Pair};
use super::redis_cli;
use super::tls_peers::{assert_plaintext_peer_rejected, assert_tls_peer_accepted};
use super::tls_server::server;
use crate::processes::fleet::{GROUP, Process, free_ports, vedette};
use crate::support::{eventually, eventually_with_logs};
use std::fs;
use std::path::Path;
use std::process::Command;

pub(super) struct TlsFleet {
    pub(super) data: Vec<Process>,
    pub(super) sentinels: Vec<Process>,
    pub(super) flags: Vec<String>,
}

fn sentinel(
    dir: &Path,
    ca: &Authority,
    own: &Pair,
    id: usize,
    ports: &[u16],
    master: u16,
    quorum: usize,
) -> Process {
    let name = format!("sentinel-{id}");
    let home = dir.join(&name);
    let peers: String = ports
        .iter()
        .enumerate()
        .map(|(index, port)| format!("  - {{ id: {}, address: \"127.0.0.1:{port}\" }}\n", index + 1))
        .collect();
    let text = format!(
        "id: {id}\nport: 0\ntls-port: {}\ntls-cert-file: {}\ntls-key-file: {}\ntls-ca-cert-file: {}\ntls-peers: yes\ntls-replication: yes\ndir: {}\npeers:\n{peers}masters:\n  - name: {GROUP}\n    address: 127.0.0.1:{master}\n    quorum: {quorum}\n    down-after-milliseconds: 1000\n",
        ports[id - 1],
        own.certificate.display(),
        own.key.display(),
        ca.ca.display(),
        home.display(),
    );
    let config = dir.join(format!("{name}.yaml"));
    fs::write(&config, text).unwrap();
    let args = vec!["sentinel".into(), "--config".into(), config.display().to_string()];
    let mut process =
        Process::new(name.clone(), ports[id - 1], vedette(), args, dir.join(format!("{name}.log")));
    process.start();
    process
}

pub(super) fn start(dir: &Path, ca: &Authority, program: &str) -> TlsFleet {
    let ports = free_ports(5);
    let own = |name: &str| ca.issue(name);
    let master = ports[3].to_string();
    let more = ["--replicaof", "127.0.0.1", &master];
    let data = vec![
        server(program, dir, "data-1", &ca.directives(&own("data-1"), ports[3]), &[]),
        server(program, dir, "data-2", &ca.directives(&own("data-2"), ports[4]), &more),
    ];
    let sentinels =
        (1..=3).map(|id| sentinel(dir, ca, &own(&format!("s-{id}")), id, &ports[..3], ports[3], 2)).collect();
    TlsFleet { data, sentinels, flags: ca.cli(Some(&own("operator"))) }
}

impl TlsFleet {
    pub(super) fn logs(&self) -> String {
        self.data
            .iter()
            .chain(&self.sentinels)
            .map(|process| format!("--- {}\n{}", process.name, process.log()))
            .collect()
    }

    pub(super) fn await_ready(&self) {
        eventually_with_logs(
            "each sentinel sees the replica in sync",
            || self.logs(),
            || {
                self.sentinels.iter().all(|sentinel| {
                    let text = redis_cli(sentinel.port, &self.flags, &["SENTINEL", "REPLICAS", GROUP]);
                    text.contains("vedette-in-sync\nyes")
                })
            },
        );
    }

    pub(super) fn await_master(&self, port: u16) {
        eventually_with_logs(
            &format!("all sentinels report {port} as master"),
            || self.logs(),
            || {
                self.sentinels.iter().all(|sentinel| {
                    let text = redis_cli(
                        sentinel.port,
                        &self.flags,
                        &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP],
                    );
                    text == format!("127.0.0.1\n{port}")
                })
            },
        );
    }
}

#[test]
fn stock_redis_fails_over_with_tls_only() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let mut fleet = start(dir.path(), &ca, "redis-server");
    fleet.await_ready();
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
            let (code, text) = status(&fleet.flags);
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
    fleet.await_master(old);
    fleet.data[0].kill();
    fleet.await_master(new);
    eventually("the new master takes writes", || redis_cli(new, &fleet.flags, &["SET", "k", "v"]) == "OK");
}

#[test]
fn bundled_servers_fail_over_with_tls_only() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let mut fleet = start(dir.path(), &ca, "vedette");
    fleet.await_ready();
    fleet.data[0].kill();
    fleet.await_master(fleet.data[1].port);
    eventually("the new master takes writes", || {
        redis_cli(fleet.data[1].port, &fleet.flags, &["SET", "k", "v"]) == "OK"
    });
}

#[test]
fn unverifiable_master_is_reported_without_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (Authority::new(dir.path(), "ours"), Authority::new(dir.path(), "theirs"));
    let ports = free_ports(2);
    let data =
        server("redis-server", dir.path(), "data", &theirs.directives(&theirs.issue("data"), ports[1]), &[]);
    let one = sentinel(dir.path(), &ours, &ours.issue("s"), 1, &ports[..1], ports[1], 1);
    let flags = ours.cli(Some(&ours.issue("operator")));
    let status = || {
        let output = Command::new(vedette())
            .args(["status", "--json", "--sentinel", &format!("127.0.0.1:{}", one.port)])
            .args(&flags)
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
    drop(data);
}
