//! Password rotation at runtime, and checks that passwords do not leak.

use super::one::{TestSentinel, sentinel};
use super::tls_server::hangup;
use crate::support::{Process, Wire, eventually, eventually_with_logs, free_ports};
use std::fs;
use std::path::Path;
use vedette::base::resp::Reply;

const PASSWORD: &str = "canary-5d1f-password";
const SECOND: &str = "canary-77aa-password";

fn stock(password: &str) -> Process {
    Process::redis(&["--requirepass", password, "--masterauth", password])
}

fn group(master: &Process, more: &str) -> String {
    format!(
        "masters:\n  - {{ name: m, address: \"{}\", quorum: 1, down-after-milliseconds: 1000{more} }}\n",
        master.address()
    )
}

fn is_healthy(one: &TestSentinel) -> bool {
    let status = one.status();
    status.contains("\"situation\":\"no-replicas\"") || status.contains("\"situation\":\"ok\"")
}

/// Whether any file under `dir` contains `text`.
fn dir_contains(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).unwrap().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return dir_contains(&path, text);
        }
        fs::read(&path).unwrap_or_default().windows(text.len()).any(|window| window == text.as_bytes())
    })
}

#[test]
fn runtime_password_reaches_all_sentinels_and_is_not_stored_in_clear() {
    let dir = tempfile::tempdir().unwrap();
    let master = stock(PASSWORD);
    let secret = dir.path().join("cluster.secret");
    fs::write(&secret, "a cluster secret that is long enough\n").unwrap();
    let text = format!("cluster-secret-file: {}\n{}", secret.display(), group(&master, ""));
    let ports = free_ports(3);
    let mut fleet: Vec<TestSentinel> = (1..=3).map(|id| sentinel(dir.path(), id, &ports, &text)).collect();
    for one in &fleet {
        one.await_status("master-refuses-us");
    }
    let set = |one: &TestSentinel| one.ask(&["SENTINEL", "SET", "m", "auth-pass", PASSWORD]);
    eventually("the password is committed", || set(&fleet[1]) == Some(Reply::Simple("OK".into())));
    // Automation sends the same command to every sentinel.
    eventually("repeating the command succeeds", || set(&fleet[2]) == Some(Reply::Simple("OK".into())));
    for one in &fleet {
        eventually("every sentinel logs in", || is_healthy(one));
        assert!(!one.status().contains(PASSWORD));
    }
    fleet[0].await_log("auth-pass ******");
    assert!(dir_contains(&fleet[0].home, "sealed-v2:"), "the password is sealed with AES-SIV");
    // A restarted sentinel recovers the password from its Raft log.
    fleet[0].process.kill();
    fleet[0].process.start();
    eventually("the restarted sentinel authenticates", || is_healthy(&fleet[0]));
    for one in &fleet {
        let log = one.process.log();
        assert!(!log.contains(PASSWORD), "{log}");
        assert!(!dir_contains(&one.home, PASSWORD), "{}", one.home.display());
    }
}

#[test]
fn without_cluster_secret_password_is_set_only_by_file() {
    let dir = tempfile::tempdir().unwrap();
    let master = stock(PASSWORD);
    let file = dir.path().join("m.pass");
    fs::write(&file, "not yet\n").unwrap();
    let text = group(&master, &format!(", auth-pass-file: {}", file.display()));
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    one.await_status("master-refuses-us");
    let refusal = one.ask(&["SENTINEL", "SET", "m", "auth-pass", PASSWORD]);
    let refusal = refusal.as_ref().and_then(Reply::error).unwrap_or_default();
    assert!(refusal.contains("cluster-secret-file") && !refusal.contains(PASSWORD), "{refusal}");

    fs::write(&file, format!("{PASSWORD}\n")).unwrap();
    eventually("the file is reloaded automatically", || is_healthy(&one));
    // Change the server's password, then close the authenticated connections.
    let mut admin = Wire::connect(master.port);
    admin.ask(&["AUTH", PASSWORD]);
    admin.ask(&["CONFIG", "SET", "requirepass", SECOND]);
    admin.ask(&["CLIENT", "KILL", "TYPE", "normal"]);
    one.await_status("master-refuses-us");
    fs::write(&file, "").unwrap();
    one.await_log("is empty; write the secret into it; keeping the previous secrets");
    fs::write(&file, format!("{SECOND}\n")).unwrap();
    eventually("the second password is loaded", || is_healthy(&one));
    let log = one.process.log();
    assert!(!log.contains(PASSWORD) && !log.contains(SECOND), "{log}");
    assert!(!log.contains("+try-failover"), "{log}");
}

/// The group password is encrypted with the cluster secret. A rejected secret must not replace that key, or
/// this sentinel could no longer authenticate.
#[test]
fn rejected_cluster_secret_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let master = stock(PASSWORD);
    let secret = |id: usize| dir.path().join(format!("cluster-{id}.secret"));
    let ports = free_ports(3);
    let fleet: Vec<TestSentinel> = (1..=3)
        .map(|id| {
            fs::write(secret(id), "a cluster secret that is long enough\n").unwrap();
            let text = format!("cluster-secret-file: {}\n{}", secret(id).display(), group(&master, ""));
            sentinel(dir.path(), id, &ports, &text)
        })
        .collect();
    let one = &fleet[0];
    one.await_status("master-refuses-us");
    eventually("the password is committed", || {
        one.ask(&["SENTINEL", "SET", "m", "auth-pass", PASSWORD]) == Some(Reply::Simple("OK".into()))
    });
    eventually("it logs in", || is_healthy(one));

    fs::write(secret(1), "too short\n").unwrap();
    hangup(&one.process);
    one.await_log("keeping the previous cluster secret");
    // Force the sentinel to authenticate again. It fails while the server requires a different password.
    let mut admin = Wire::connect(master.port);
    admin.ask(&["AUTH", PASSWORD]);
    admin.ask(&["CONFIG", "SET", "requirepass", SECOND]);
    admin.ask(&["CLIENT", "KILL", "TYPE", "normal"]);
    one.await_status("master-refuses-us");
    admin.ask(&["CONFIG", "SET", "requirepass", PASSWORD]);
    eventually_with_logs("it logs in again", || one.process.log(), || is_healthy(one));
}

#[test]
fn unauthenticated_client_is_disconnected() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pass");
    fs::write(&file, PASSWORD).unwrap();
    // Redis writes this user into every sentinel.conf. The password must still be required.
    let open = "users: [\"default on nopass ~* &* +@all\"]";
    let extra = format!("requirepass-file: {}\n{open}\n", file.display());
    let one = sentinel(dir.path(), 1, &free_ports(1), &extra);
    eventually("it answers", || one.ask(&["PING"]).is_some());
    let (mut unauthenticated, mut authenticated) = (Wire::connect(one.port), Wire::connect(one.port));
    assert!(unauthenticated.ask(&["PING"]).error().is_some_and(|text| text.starts_with("NOAUTH")));
    assert_eq!(authenticated.ask(&["AUTH", PASSWORD]), Reply::Simple("OK".into()));
    // Sending commands does not extend the deadline.
    eventually("the unauthenticated connection is closed", || unauthenticated.try_ask(&["PING"]).is_none());
    assert_eq!(authenticated.ask(&["PING"]), Reply::Simple("PONG".into()));
}
