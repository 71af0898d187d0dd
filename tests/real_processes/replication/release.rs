//! VEDETTE RELEASE: a server leaves its group and keeps its role.

use super::*;

fn role(process: &Process) -> [String; 2] {
    ["vedette_role", "role"].map(|name| info(&mut process.connect(), name).unwrap())
}

#[test]
fn released_servers_keep_their_roles_across_a_restart_until_replicaof() {
    let mut old = Process::vedette(&[]);
    let mut new = Process::vedette(&["--replicaof", "127.0.0.1", &old.port.to_string()]);
    assert!(new.connect().line("VEDETTE PROMOTE g 2").is_ok());
    assert!(old.connect().line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", new.port)).is_ok());
    assert_error(&old.connect().line("REPLICAOF NO ONE"), &["supervised", "VEDETTE RELEASE g"]);
    for server in [&mut new, &mut old] {
        assert!(server.connect().line("VEDETTE RELEASE g 2").is_ok());
        server.kill();
        server.restart();
    }
    assert_eq!(
        (role(&new), role(&old)),
        (["unsupervised", "master"].map(String::from), ["unsupervised", "slave"].map(String::from))
    );
    assert!(new.connect().line("SET k 1").is_ok());
    eventually("it replicates", || old.connect().line("GET k").as_str() == Some("1"));
    assert!(old.connect().line("REPLICAOF NO ONE").is_ok());
    eventually("the stored role is gone", || !old.path(&format!("vedette-{}.role", old.port)).exists());
}

#[test]
fn stale_release_and_fence_change_nothing() {
    let server = Process::vedette(&[]);
    let mut sentinel = server.connect();
    assert!(sentinel.line("VEDETTE PROMOTE g 2").is_ok());
    assert!(sentinel.line("VEDETTE RELEASE g 2").is_ok());
    assert_error(&sentinel.line("VEDETTE FENCE g 2"), &["STALEEPOCH"]);
    assert!(sentinel.line("SET k 1").is_ok(), "it needs no lease");
    assert!(sentinel.line("VEDETTE PROMOTE g 9").is_ok(), "the group is monitored again");
    assert_error(&sentinel.line("VEDETTE RELEASE g 2"), &["STALEEPOCH 9"]);
    assert_eq!(role(&server), ["master", "master"]);
}

#[test]
fn only_an_operator_releases_a_server_that_waits_for_a_role() {
    let mut server = Process::vedette(&[]);
    let id = "0123456789abcdef0123456789abcdef";
    assert!(server.connect().line(&format!("VEDETTE PROMOTE g 2 GROUPID {id}")).is_ok());
    server.kill();
    server.restart();
    let mut wire = server.connect();
    assert_error(&wire.line(&format!("VEDETTE RELEASE g 2 GROUPID {id}")), &["NOROLE", "VEDETTE RELEASE g"]);
    assert_error(&wire.line("VEDETTE RELEASE other"), &["WRONGGROUP"]);
    assert!(wire.line("VEDETTE RELEASE g").is_ok());
    assert!(wire.line("SET k 1").is_ok());
    assert!(wire.line("VEDETTE PROMOTE other 1").is_ok(), "it can join another group");
}

#[test]
fn remote_vedette_commands_are_restricted_only_by_acl() {
    use vedette::base::resp::{Batch, Limits, Parser};
    let now = vedette::base::stdx::time::Now::at_millis(1_000_000);
    let config = vedette::base::config::server::ServerConfig { protected_mode: false, ..Default::default() };
    let mut server = vedette::server::Server::new(config, 1, now);
    // No socket is opened: the address only labels the session.
    let peer = "192.0.2.1:5000".parse().unwrap();
    let (id, _) = server.open(now, peer, peer, Default::default()).unwrap();
    let mut ask = |request: &str| {
        let (mut batch, mut out) = (Batch::default(), Vec::new());
        batch.fill(&mut Parser::default(), request.as_bytes(), &Limits::AFTER_AUTH, usize::MAX).unwrap();
        server.execute_batch(now, id, &batch, request.as_bytes(), &|| now.mono, &mut out);
        String::from_utf8(out).unwrap()
    };
    assert_eq!(ask("VEDETTE RELEASE g\r\n"), "+OK\r\n");
    assert_eq!(ask("ACL SETUSER default -@admin\r\n"), "+OK\r\n");
    assert!(ask("VEDETTE RELEASE g\r\n").starts_with("-NOPERM"));
}

#[test]
fn a_fenced_replica_is_released_as_a_replica() {
    let (master, server) = (Process::vedette(&[]), Process::vedette(&[]));
    let mut wire = server.connect();
    assert!(wire.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port)).is_ok());
    assert!(wire.line("VEDETTE FENCE g 3").error().is_none());
    assert!(wire.line("VEDETTE RELEASE g").is_ok());
    assert_eq!(info(&mut wire, "master_port"), Some(master.port.to_string()));
}
