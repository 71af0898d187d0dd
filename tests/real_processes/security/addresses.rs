//! Address handling with NAT, host names and an unresponsive resolver.

use super::one::{sentinel, sentinel_with_wrapper};
use crate::support::{Process, eventually_with_logs, free_port, free_ports, require, vedette};
use std::fs;
use std::net::UdpSocket;
use std::time::Duration;

#[test]
fn announced_address_is_dialled_through_nat_map() {
    let dir = tempfile::tempdir().unwrap();
    let master = Process::redis(&[]);
    let (host, port) = ("10.99.99.1", "7001");
    let of = master.port.to_string();
    let replica = Process::redis(&[
        "--replicaof",
        "127.0.0.1",
        &of,
        "--replica-announce-ip",
        host,
        "--replica-announce-port",
        port,
    ]);
    let text = format!(
        "announce-ip: 203.0.113.5\nannounce-port: 5000\nnat-map:\n  - {{ announced: \"{host}:{port}\", dial: \"{}\" }}\nmasters:\n  - {{ name: m, address: \"localhost:{}\", quorum: 1 }}\n",
        replica.address(),
        master.port
    );
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    one.await_status(&format!("{host}:{port}"));
    eventually_with_logs(
        "the replica is reached",
        || one.process.log(),
        || {
            let reply = one.ask(&["SENTINEL", "REPLICAS", "m"]);
            let words = reply.as_ref().map(super::flat).unwrap_or_default();
            words.contains(&format!("ip {host} port {port} ")) && words.contains("flags slave ")
        },
    );
    let config = one.ask(&["SENTINEL", "CONFIG", "GET", "announce-*"]).map(|reply| super::flat(&reply));
    let config = config.unwrap_or_default();
    assert!(config.contains("announce-ip 203.0.113.5") && config.contains("announce-port 5000"), "{config}");
    // A host name is reported as configured.
    let named = one.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m"]).map(|reply| super::flat(&reply));
    assert_eq!(named.as_deref().map(str::trim), Some(&*format!("localhost {}", master.port)));
}

#[test]
fn hung_resolver_does_not_delay_other_groups() {
    require(&["root"]);
    let dir = tempfile::tempdir().unwrap();
    // A resolver that never answers. Binding port 53 requires root, as does the mount.
    let mute =
        UdpSocket::bind("127.0.0.77:53").expect("port 53 of a loopback address can be bound (as root)");
    mute.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let resolv = dir.path().join("resolv.conf");
    fs::write(&resolv, "nameserver 127.0.0.77\noptions timeout:20 attempts:5\n").unwrap();
    let mut master = Process::redis(&[]);
    let text = format!(
        "masters:\n  - {{ name: near, address: \"{}\", quorum: 1, down-after-milliseconds: 500 }}\n  - {{ name: lost, address: \"nowhere.test:6379\", quorum: 1 }}\n",
        master.address()
    );
    let script = format!("mount --bind {} /etc/resolv.conf && exec \"$0\" \"$@\"", resolv.display());
    let args = ["--mount", "sh", "-c", &script, &vedette().display().to_string()].map(str::to_owned).to_vec();
    let one = sentinel_with_wrapper(dir.path(), 1, &free_ports(1), &text, "unshare".into(), args);
    let mut question = [0; 512];
    while let Err(error) = mute.recv_from(&mut question) {
        assert_eq!(error.kind(), std::io::ErrorKind::Interrupted, "the resolver was not asked");
    }
    // The lookup now hangs for over a minute; the other group must still be monitored.
    one.await_status("no-replicas");
    for _ in 0..50 {
        assert!(one.ask(&["PING"]).is_some());
    }
    master.kill();
    one.await_log("+sdown master near");
    let status = one.status();
    assert!(status.contains("nowhere.test"), "{status}");
    drop(mute);
}

/// The file's setting must also apply to groups added at runtime.
#[test]
fn resolve_hostnames_no_rejects_host_names_at_runtime() {
    let dir = tempfile::tempdir().unwrap();
    let one = sentinel(dir.path(), 1, &free_ports(1), "resolve-hostnames: no\n");
    let ask = |words: &[&str]| one.ask(words).map(|reply| super::flat(&reply)).unwrap_or_default();
    // The sentinel supervises whatever listens on these ports, so no other test may use them.
    let [near_port, named_port] = [free_port(), free_port()].map(|port| port.to_string());
    // An IP address is accepted once the single-sentinel fleet has a leader.
    let monitor = ["SENTINEL", "MONITOR", "near", "127.0.0.1", &near_port, "1"];
    eventually_with_logs("an IP address is accepted", || one.process.log(), || ask(&monitor) == "OK");
    assert_eq!(ask(&["SENTINEL", "CONFIG", "GET", "resolve-hostnames"]).trim(), "resolve-hostnames no");
    let named = ["SENTINEL", "MONITOR", "named", "localhost", &named_port, "1"];
    assert!(ask(&named).contains("Invalid IP address or hostname"), "{}", ask(&named));
    assert_eq!(ask(&["SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes"]), "OK");
    assert_eq!(ask(&named), "OK");
}
