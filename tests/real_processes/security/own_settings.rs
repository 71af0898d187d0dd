//! Per-sentinel settings changed at runtime reach the peers and survive a restart.

use super::flat;
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire};

fn ask(port: u16, words: &[&str]) -> String {
    Wire::once(port, words).map(|reply| flat(&reply)).unwrap_or_default()
}

#[test]
fn announced_address_set_at_runtime_survives_restart() {
    let mut fleet = Fleet::builder().nodes(2).start();
    let ports: Vec<u16> = fleet.sentinels.iter().map(|sentinel| sentinel.port).collect();
    let (moved, others) = (ports[2], [ports[0], ports[1]]);
    let set = |fleet: &Fleet, words: &[&str]| {
        let words: Vec<&str> = ["SENTINEL", "CONFIG", "SET"].iter().chain(words).copied().collect();
        fleet.wait("the setting is committed", DEADLINE, || {
            Wire::once(moved, &words).is_some_and(|reply| reply.is_ok())
        });
    };
    let await_announced = |fleet: &Fleet, host: &str| {
        let words = format!("ip {host} port {moved} ");
        fleet.wait(&format!("the other sentinels list it at {host}"), DEADLINE, || {
            others.iter().all(|port| ask(*port, &["SENTINEL", "SENTINELS", GROUP]).contains(&words))
        });
    };
    await_announced(&fleet, "127.0.0.1");
    set(&fleet, &["announce-ip", "localhost"]);
    await_announced(&fleet, "localhost");
    set(&fleet, &["announce-hostnames", "no", "sentinel-user", "watcher"]);
    let config = ask(moved, &["SENTINEL", "CONFIG", "GET", "*"]);
    for words in ["announce-hostnames no", "sentinel-user watcher"] {
        assert!(config.contains(words), "{config}");
    }
    // The settings apply to that sentinel only.
    assert!(ask(ports[0], &["SENTINEL", "CONFIG", "GET", "*"]).contains("announce-hostnames yes"));

    fleet.sentinels[2].kill();
    fleet.sentinels[2].start();
    fleet.wait("the settings survive the restart", DEADLINE, || {
        let config = ask(moved, &["SENTINEL", "CONFIG", "GET", "*"]);
        ["announce-ip localhost", "announce-hostnames no", "sentinel-user watcher"]
            .iter()
            .all(|words| config.contains(words))
    });
    fleet.wait("it is connected again", DEADLINE, || {
        let usable = |port: &u16| ask(*port, &["SENTINEL", "CKQUORUM", GROUP]).contains("3 usable");
        ports.iter().all(usable)
    });
    await_announced(&fleet, "localhost");
    set(&fleet, &["announce-ip", ""]);
    await_announced(&fleet, "127.0.0.1");

    // Refused: a password without a secret to encrypt it, and another sentinel's address.
    let refused = ask(moved, &["SENTINEL", "CONFIG", "SET", "sentinel-pass", "hunter2"]);
    assert!(refused.contains("cluster-secret-file") && !refused.contains("hunter2"), "{refused}");
    let refused = ask(moved, &["SENTINEL", "CONFIG", "SET", "announce-port", &others[0].to_string()]);
    assert!(refused.contains("another sentinel"), "{refused}");
}
