//! With `open-lookups`, a client without a login or without TLS can look up servers, and do nothing else.

use super::flat;
use super::one::{TestSentinel, sentinel};
use super::tls_peers::{assert_plaintext_peer_rejected, assert_tls_peer_accepted};
use crate::support::{Authority, Process, Wire, eventually, free_ports, redis_cli};
use std::fs;
use std::path::Path;
use vedette::base::session::acl::catalogue;

const LOOKUP: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME m";
/// As ACL rules name them.
const ALLOWED: &str = "ping quit reset role hello subscribe psubscribe unsubscribe punsubscribe client|setname \
    client|getname client|setinfo client|id sentinel|masters sentinel|primaries sentinel|master sentinel|primary \
    sentinel|replicas sentinel|slaves sentinel|sentinels sentinel|ckquorum sentinel|get-master-addr-by-name \
    sentinel|get-primary-addr-by-name sentinel|get-master-addr sentinel|get-primary-addr";

fn start(dir: &Path, port: u16, master: &Process, more: &str) -> TestSentinel {
    fs::write(dir.join("pass"), "secret").unwrap();
    let text = format!(
        "open-lookups: yes\nrequirepass-file: {}\nmasters: [{{ name: m, quorum: 1, address: '{}' }}]\n{more}",
        dir.join("pass").display(),
        master.address()
    );
    sentinel(dir, 1, &[port], &text)
}

fn assert_only_lookups(port: u16, master: &Process) {
    let address = format!("127.0.0.1 {} ", master.port);
    eventually("the master is named", || {
        Wire::try_connect(port).is_some_and(|mut it| flat(&it.line(LOOKUP)) == address)
    });
    for entry in catalogue::entries().iter().filter(|entry| entry.name != "auth") {
        let reply = Wire::connect(port).line(&format!("{} m", entry.name.replace('|', " ")));
        let is_refused =
            reply.error().is_some_and(|error| error.starts_with("NOPERM") || error.starts_with("NOAUTH"));
        assert_eq!(
            is_refused,
            !ALLOWED.split(' ').any(|name| name == entry.name),
            "{}: {reply:?}",
            entry.name
        );
    }
    let mut wire = Wire::connect(port);
    assert_eq!(wire.line("HELLO 3 SETNAME worker").error(), None);
    assert!(flat(&wire.line("CLIENT MAINT_NOTIFICATIONS ON")).starts_with("NOPERM"));
    assert!(wire.line("SENTINEL FAILOVER m").error().is_some_and(|error| error.starts_with("NO")));
    assert_eq!(flat(&wire.line(LOOKUP)), address);
    let accepted = (0..99).take_while(|number| wire.line(&format!("SUBSCRIBE {number}")).error().is_none());
    assert_eq!(accepted.count(), 32);
}

#[test]
fn all_but_lookups_need_a_login() {
    let (dir, master) = (tempfile::tempdir().unwrap(), Process::vedette(&[]));
    let one = start(dir.path(), free_ports(1)[0], &master, "");
    assert_only_lookups(one.port, &master);

    let mut subscriber = Wire::connect(one.port);
    subscriber.line("PSUBSCRIBE *");
    let mut operator = Wire::connect(one.port);
    assert!(flat(&operator.line("HELLO 2 AUTH other wrong")).starts_with("WRONGPASS"));
    assert!(flat(&operator.line("SENTINEL SET m quorum 1")).starts_with("NOAUTH"));
    assert_eq!(flat(&operator.line("AUTH secret")), "OK");
    assert_eq!(flat(&operator.line("SENTINEL SET m parallel-syncs 2")), "OK");
    while !flat(&subscriber.next().unwrap()).contains("parallel-syncs") {}
    // Only clients that have logged in delay turning on TLS, and the one that asks is not counted.
    assert!(flat(&operator.line("INFO rotation")).contains("plaintext_connections:0\r"));
    let mut second = Wire::connect(one.port);
    second.line("AUTH secret");
    assert!(flat(&operator.line("INFO rotation")).contains("plaintext_connections:1\r"));
    operator.line("RESET");
    assert!(flat(&operator.line("SENTINEL STATUS")).starts_with("NOAUTH"));
}

/// Some libraries send the sentinels the data password, which a Redis Sentinel without a password lets pass.
#[test]
fn a_wrong_password_allows_lookups_and_is_named_at_any_other_command() {
    let (dir, master) = (tempfile::tempdir().unwrap(), Process::vedette(&[]));
    let one = start(dir.path(), free_ports(1)[0], &master, "");
    eventually("the sentinel listens", || Wire::try_connect(one.port).is_some());
    let logins = [
        "AUTH wrong",
        "AUTH default wrong",
        "HELLO 3 AUTH default wrong SETNAME worker",
        "HELLO 2 SETNAME auth AUTH default wrong",
    ];
    for login in logins {
        let mut wire = Wire::connect(one.port);
        assert_eq!(wire.line(login).error(), None, "{login}");
        eventually("the master is named", || flat(&wire.line(LOOKUP)).contains(&master.port.to_string()));
        for line in ["SENTINEL SET m quorum 1", "INFO", "ACL LIST", "SHUTDOWN"] {
            assert!(flat(&wire.line(line)).starts_with("WRONGPASS"), "{login}: {line}");
        }
        assert_eq!(flat(&wire.line("AUTH secret")), "OK");
        assert!(flat(&wire.line("AUTH wrong")).starts_with("WRONGPASS"));
        assert_eq!(wire.line("INFO").error(), None);
    }
}

#[test]
fn all_but_lookups_need_tls() {
    let (dir, master) = (tempfile::tempdir().unwrap(), Process::vedette(&[]));
    let ca = Authority::new(dir.path(), "ours");
    let (own, ports) = (ca.issue("s"), free_ports(3));
    let text = format!(
        "tls-port: {}\ntls-cert-file: {}\ntls-key-file: {}\ntls-ca-cert-file: {}\ntls-peers: yes\n\
         tls-auth-clients: optional\ntls-http: yes\nhttp: '127.0.0.1:{}'\n",
        ports[1],
        own.certificate.display(),
        own.key.display(),
        ca.ca.display(),
        ports[2],
    );
    let _one = start(dir.path(), ports[0], &master, &text);
    assert_only_lookups(ports[1], &master);
    for login in ["AUTH secret", "HELLO 3 AUTH default secret"] {
        assert!(flat(&Wire::connect(ports[1]).line(login)).ends_with("connect with TLS"), "{login}");
    }
    let flags = [ca.cli(None), ["--no-auth-warning", "-a", "secret"].map(str::to_owned).to_vec()].concat();
    assert_eq!(redis_cli(ports[1], &flags, &["SENTINEL", "SET", "m", "parallel-syncs", "2"]), "OK");
    assert!(redis_cli(ports[1], &ca.cli(None), &["SENTINEL", "STATUS"]).starts_with("NOAUTH"));
    assert_tls_peer_accepted(ports[1], &ca, &ca.issue("peer"));
    assert_plaintext_peer_rejected(ports[1]);
    let mut page = Wire::connect(ports[2]);
    page.send_raw(b"GET /metrics HTTP/1.0\r\n\r\n");
    assert!(!String::from_utf8_lossy(&page.rest()).contains("200 OK"));
}
