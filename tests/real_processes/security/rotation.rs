//! `requirepass-extra-file` and `tls-allow-plaintext` on a server and a sentinel. The recipes that use them are
//! in tests/lab/install.

use super::flat;
use super::one::sentinel;
use super::tls_server::hangup;
use crate::support::fleet::Daemon;
use crate::support::{
    Authority, Pair, Wire, eventually, eventually_with_logs, free_port, free_ports, redis_cli, vedette,
};
use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn server(dir: &Path, name: &str, port: u16, directives: &str) -> Daemon {
    let home = dir.join(name);
    fs::create_dir_all(&home).unwrap();
    let config = dir.join(format!("{name}.conf"));
    fs::write(
        &config,
        format!("bind 127.0.0.1\nport {port}\nsave \"\"\ndir {}\n{directives}", home.display()),
    )
    .unwrap();
    let args = vec!["server".to_owned(), config.display().to_string()];
    let mut process = Daemon::new(name.into(), port, vedette(), args, dir.join(format!("{name}.log")));
    process.start();
    await_reply(&process);
    process
}

pub(super) fn await_reply(process: &Daemon) {
    let answers = || Wire::try_connect(process.port).and_then(|mut wire| wire.try_ask(&["PING"])).is_some();
    eventually_with_logs("it answers", || process.log(), answers);
}

pub(super) fn ask(wire: &mut Wire, line: &str) -> String {
    flat(&wire.ask(&line.split(' ').collect::<Vec<_>>()))
}

pub(super) fn accepts(process: &Daemon, password: &str) -> bool {
    ask(&mut Wire::connect(process.port), &format!("AUTH {password}")) == "OK"
}

pub(super) fn login(process: &Daemon, password: &str) -> Wire {
    let mut wire = Wire::connect(process.port);
    assert_eq!(ask(&mut wire, &format!("AUTH {password}")), "OK");
    wire
}

/// Writes the file and waits until the process has logged `expected` once more.
pub(super) fn reload(process: &Daemon, file: &Path, text: &str, expected: &str) {
    let before = process.log().matches(expected).count();
    fs::write(file, text).unwrap();
    hangup(process);
    eventually_with_logs(expected, || process.log(), || process.log().matches(expected).count() > before);
}

fn password_files(dir: &Path, extra_text: &str) -> (PathBuf, PathBuf) {
    let (pass, extra) = (dir.join("pass"), dir.join("extra"));
    fs::write(&pass, "old-secret\n").unwrap();
    fs::write(&extra, extra_text).unwrap();
    (pass, extra)
}

/// `process` was started with `old-secret` and the half-written extra password `new`.
fn assert_rotation_works(process: &Daemon, pass: &Path, extra: &Path) {
    assert!(accepts(process, "old-secret") && !accepts(process, "new") && !accepts(process, ""));
    process.await_log("end it with a newline");

    reload(process, extra, "old-secret\r\n\nnew-secret\n", "new secrets loaded");
    eventually("the new password is accepted", || accepts(process, "new-secret"));
    assert!(accepts(process, "old-secret") && !accepts(process, ""));

    reload(process, extra, "old-secret\nnew-s", "is incomplete");
    assert!(accepts(process, "new-secret") && !accepts(process, "new-s"));
    fs::write(extra, "old-secret\nnew-secret\n").unwrap();
    reload(process, pass, "new", "only the beginning of a password");
    assert!(accepts(process, "old-secret") && !accepts(process, "new"));

    reload(process, pass, "new-secret\n", "new secrets loaded");
    let mut admin = login(process, "new-secret");
    let new = &fingerprint("new-secret");
    eventually("it is the main password", || {
        ask(&mut admin, "INFO rotation").contains(&format!("\npasswords:{new}"))
    });
    assert!(!ask(&mut admin, "INFO rotation").contains("last_extra_login"));
    assert!(accepts(process, "old-secret"));
    assert!(ask(&mut admin, "INFO rotation").contains("last_extra_login_address:loopback"));

    // Extra passwords belong to the default user only, and only an unrestricted user sees fingerprints.
    assert_eq!(ask(&mut admin, "ACL SETUSER metrics on >view +info"), "OK");
    assert!(!accepts(process, "metrics old-secret"));
    assert!(ask(&mut login(process, "metrics view"), "INFO rotation").contains("\npasswords:\r"));
    assert_eq!(ask(&mut admin, "ACL SETUSER default off"), "OK");
    assert!(!accepts(process, "old-secret"));
    assert_eq!(ask(&mut admin, "ACL SETUSER default on"), "OK");

    reload(process, extra, "", "new secrets loaded");
    eventually("the old password is refused", || !accepts(process, "old-secret"));
    assert!(accepts(process, "new-secret") && !accepts(process, ""));
    assert!(!process.log().contains("-secret"), "{}", process.log());
}

pub(super) fn fingerprint(password: &str) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::digest(password))[..4].to_owned()
}

#[test]
fn server_rotates_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let (pass, extra) = password_files(dir.path(), "new");
    let text = format!("requirepass-file {}\nrequirepass-extra-file {}\n", pass.display(), extra.display());
    assert_rotation_works(&server(dir.path(), "data", free_port(), &text), &pass, &extra);
}

#[test]
fn sentinel_rotates_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let (pass, extra) = password_files(dir.path(), "new");
    let text = format!("requirepass-file: {}\nrequirepass-extra-file: {}\n", pass.display(), extra.display());
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    await_reply(&one.process);
    assert_rotation_works(&one.process, &pass, &extra);
}

#[test]
fn status_names_the_daemons_that_have_not_finished_a_rotation() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, ports) = (temporary.path(), free_ports(5));
    let (pass, extra) = password_files(dir, "old-secret\nnew-secret\n");
    let passwords =
        format!("requirepass-file: {}\nrequirepass-extra-file: {}\n", pass.display(), extra.display());
    let data = server(dir, "data", ports[2], &passwords.replace(": ", " "));
    let (old_ca, ca) = (Authority::new(dir, "old"), Authority::new(dir, "new"));
    let (own, both) = (ca.issue("host"), dir.join("both.crt"));
    fs::write(&both, [&old_ca.ca, &ca.ca].map(|path| fs::read_to_string(path).unwrap()).concat()).unwrap();
    let mut admin = login(&data, "old-secret");
    assert_eq!(ask(&mut admin, &format!("CONFIG SET {}", tls_directives(&ca, &own, data.port))), "OK");
    let settings = |tls_port: u16, cas: &Path| {
        format!(
            "tls-port: {tls_port}\ntls-cert-file: {}\ntls-key-file: {}\ntls-ca-cert-file: {}\nauth-pass-file: {}\n\
             masters: [{{ name: m, quorum: 2, address: '127.0.0.1:{}' }}]\n",
            own.certificate.display(),
            own.key.display(),
            cas.display(),
            pass.display(),
            data.port,
        )
    };
    let first = sentinel(dir, 1, &ports[..2], &settings(ports[3], &ca.ca));
    let second = sentinel(dir, 2, &ports[..2], &(settings(ports[4], &both) + &passwords));
    first.await_status(&format!("password are accepted by sentinel 2 and 127.0.0.1:{}.", data.port));
    first.await_status(&format!("TLS port is accepted by 127.0.0.1:{}.", data.port));
    first.await_status("is trusted by sentinel 2.");

    // Extra passwords without the main one are no rotation.
    fs::write(&extra, "one\ntwo\n").unwrap();
    fs::copy(&ca.ca, &both).unwrap();
    [&data, &second.process].into_iter().for_each(hangup);
    assert_eq!(ask(&mut admin, &format!("CONFIG SET tls-port 0 port {}", data.port)), "OK");
    eventually("the problem ends", || {
        let status = first.status();
        !status.is_empty() && !status.contains("rotation-unfinished")
    });
}

#[test]
fn acl_load_keeps_the_password_of_a_sentinel() {
    let dir = tempfile::tempdir().unwrap();
    let (pass, _) = password_files(dir.path(), "");
    let users = dir.path().join("users.acl");
    fs::write(&users, "user app on >app &* +@all\n").unwrap();
    let text = format!("requirepass-file: {}\naclfile: {}\n", pass.display(), users.display());
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    let process = &one.process;
    await_reply(process);
    let mut admin = login(process, "old-secret");
    assert_eq!(ask(&mut admin, "ACL LOAD"), "OK");
    assert!(ask(&mut Wire::connect(process.port), "PING").contains("NOAUTH"));

    assert_eq!(ask(&mut admin, "ACL SAVE"), "OK");
    fs::write(&pass, "new-secret\n").unwrap();
    hangup(process);
    eventually("the new password is accepted", || accepts(process, "new-secret"));
    assert_eq!(ask(&mut admin, "ACL LOAD"), "OK");
    assert!(accepts(process, "new-secret") && !accepts(process, "old-secret"));

    let mut subscriber = login(process, "app app");
    ask(&mut subscriber, "SUBSCRIBE +switch-master");
    fs::write(&users, "user app on >app resetchannels +@all\n").unwrap();
    assert_eq!(ask(&mut admin, "ACL LOAD"), "OK");
    eventually("the subscriber is disconnected", || subscriber.try_ask(&["PING"]).is_none());
}

#[test]
fn extra_passwords_are_never_saved_and_survive_acl_load() {
    let dir = tempfile::tempdir().unwrap();
    let (_, extra) = password_files(dir.path(), "new-secret\n");
    let users = dir.path().join("users.acl");
    fs::write(&users, "user default on >old-secret ~* &* +@all\n").unwrap();
    let text = format!("aclfile {}\nrequirepass-extra-file {}\n", users.display(), extra.display());
    let process = server(dir.path(), "data", free_port(), &text);
    let mut admin = login(&process, "new-secret");
    for command in ["ACL SAVE", "ACL LOAD", "CONFIG REWRITE"] {
        assert_eq!(ask(&mut admin, command), "OK");
    }
    assert!(accepts(&process, "new-secret"));
    assert_eq!(fs::read_to_string(&users).unwrap().matches('#').count(), 1);
    assert_eq!(ask(&mut admin, "ACL LIST").matches('#').count(), 1);
    assert!(!fs::read_to_string(dir.path().join("data.conf")).unwrap().contains("new-secret"));
    assert!(!ask(&mut admin, "CONFIG GET *").contains("new-secret"));
    assert_eq!(ask(&mut admin, "ACL SETUSER default resetpass"), "OK");
    assert!(!accepts(&process, "new-secret"), "a user without passwords stays locked");
}

pub(super) fn tls_directives(ca: &Authority, own: &Pair, port: u16) -> String {
    let [certificate, key, ca] = [&own.certificate, &own.key, &ca.ca].map(|path| path.display());
    format!(
        "port 0 tls-port {port} tls-cert-file {certificate} tls-key-file {key} tls-ca-cert-file {ca} \
         tls-allow-plaintext yes"
    )
}

#[test]
fn servers_move_to_tls_without_closing_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (own, ports) = (ca.issue("server"), free_ports(2));
    let tls = ca.cli(Some(&own));
    let master = server(dir.path(), "master", ports[0], "repl-diskless-sync-delay 0\n");
    let replica = server(dir.path(), "replica", ports[1], &format!("replicaof 127.0.0.1 {}\n", ports[0]));
    let (mut to_master, mut to_replica) = (Wire::connect(master.port), Wire::connect(replica.port));
    eventually("the replica is in sync", || ask(&mut to_master, "INFO replication").contains("state=online"));

    for (wire, port) in [(&mut to_master, master.port), (&mut to_replica, replica.port)] {
        assert_eq!(ask(wire, &format!("CONFIG SET {}", tls_directives(&ca, &own, port))), "OK");
        assert_eq!(redis_cli(port, &tls, &["PING"]), "PONG");
        assert_eq!(redis_cli(port, &[], &["PING"]), "PONG");
        assert_ne!(redis_cli(port, &ca.cli(None), &["PING"]), "PONG", "TLS still needs a certificate");
    }
    eventually("it warns", || master.log().contains("tls-allow-plaintext is on"));
    let mut has_plaintext_clients = |count: usize| {
        ask(&mut to_master, "INFO rotation").contains(&format!("plaintext_connections:{count}\r"))
    };
    eventually("only the replica is left", || has_plaintext_clients(1));
    assert_eq!(ask(&mut to_replica, "CONFIG SET tls-replication yes"), "OK");
    eventually("the replica has closed its plaintext link", || has_plaintext_clients(0));

    assert_eq!(ask(&mut to_master, "CONFIG SET tls-allow-plaintext no"), "OK");
    assert_ne!(redis_cli(master.port, &[], &["PING"]), "PONG");
    assert_eq!(redis_cli(master.port, &tls, &["SET", "k", "v"]), "OK");
    eventually("the write is replicated", || ask(&mut to_replica, "GET k") == "v");
    let info = ask(&mut to_master, "INFO");
    assert!(info.contains("sync_full:1\r") && info.contains(&format!("port={},", replica.port)), "{info}");

    assert_eq!(ask(&mut to_master, &format!("CONFIG SET tls-port 0 port {}", master.port)), "OK");
    assert_eq!(redis_cli(master.port, &[], &["GET", "k"]), "v");
}

#[test]
fn silent_clients_do_not_block_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let process = server(dir.path(), "data", free_port(), "maxclients 20\n");
    let mut admin = Wire::connect(process.port);
    let directives = tls_directives(&ca, &ca.issue("server"), process.port);
    assert_eq!(ask(&mut admin, &format!("CONFIG SET {directives}")), "OK");
    let mut silent: Vec<Wire> = (0..10).map(|_| Wire::connect(process.port)).collect();
    assert_eq!(redis_cli(process.port, &[], &["PING"]), "PONG");
    for wire in &mut silent {
        assert_eq!(ask(wire, "PING"), "PONG");
    }
}

#[test]
fn sentinel_serves_tls_and_plaintext_on_its_ports() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (own, ports) = (ca.issue("sentinel"), free_ports(3));
    let (tls_port, http_port) = (ports[1], ports[2]);
    let text = format!(
        "tls-port: {tls_port}\ntls-cert-file: {}\ntls-key-file: {}\ntls-ca-cert-file: {}\ntls-peers: yes\n\
         http: 127.0.0.1:{http_port}\ntls-http: yes\ntls-allow-plaintext: yes\n",
        own.certificate.display(),
        own.key.display(),
        ca.ca.display(),
    );
    let one = sentinel(dir.path(), 1, &ports[..1], &text);
    await_reply(&one.process);
    one.await_log("tls-allow-plaintext is on");
    let info = || redis_cli(tls_port, &ca.cli(Some(&own)), &["INFO", "rotation"]);
    eventually("no plaintext client is left", || info().contains("plaintext_connections:0\r"));

    let mut client = Wire::connect(tls_port);
    assert_eq!(ask(&mut client, "PING"), "PONG");
    let mut browser = Wire::connect(http_port);
    browser.send_raw(b"HEAD /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(browser.bytes_until(b"\r\n\r\n").starts_with(b"HTTP/1.1 "));
    assert!(info().contains("plaintext_connections:2\r"), "{}", info());
    drop((client, browser));
    eventually("both have left", || info().contains("plaintext_connections:0\r"));
    super::tls_peers::assert_tls_peer_accepted(tls_port, &ca, &own);
}

#[test]
fn agent_reloads_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let (pass, _) = password_files(dir.path(), "");
    let ports = free_ports(2);
    let data = server(dir.path(), "data", ports[0], "requirepass new-secret\n");
    let config = dir.path().join("agent.yaml");
    let text = format!(
        "group: g\nserver: 127.0.0.1:{}\nsentinels: [\"127.0.0.1:{}\"]\nauth-pass-file: {}\n",
        ports[0],
        ports[1],
        pass.display()
    );
    fs::write(&config, text).unwrap();
    let agent = Daemon::with_config("agent", "agent", 0, &config);
    let mut admin = login(&data, "new-secret");
    eventually("the old password is tried", || ask(&mut admin, "ACL LOG").contains("auth"));
    assert!(!ask(&mut admin, "CLIENT LIST").contains("agent"));
    reload(&agent, &pass, "new-secret\n", "new secrets loaded");
    eventually("the agent logs in", || ask(&mut admin, "CLIENT LIST").contains("agent"));
}
