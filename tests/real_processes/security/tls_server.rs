//! TLS on the bundled server: redis-cli, replication to and from redis-server, and certificate renewal.

use crate::support::fleet::Daemon;
use crate::support::{
    Authority, Pair, eventually, eventually_with_logs, free_port, free_ports, redis_cli, vedette,
};
use std::fs;
use std::path::Path;

pub fn server(program: &str, dir: &Path, name: &str, tls: &[String], more: &[&str]) -> Daemon {
    let home = dir.join(name);
    fs::create_dir_all(&home).unwrap();
    let mut args: Vec<String> = Vec::new();
    if program == "vedette" {
        args.push("server".into());
    }
    let at = tls.iter().position(|word| word == "--tls-port").unwrap();
    let port = tls[at + 1].parse().unwrap();
    for word in ["--port", "0", "--bind", "127.0.0.1", "--save", "", "--dir"] {
        args.push(word.into());
    }
    args.push(home.display().to_string());
    args.extend(tls.iter().cloned());
    args.extend(more.iter().map(|&word| word.to_owned()));
    let program = if program == "vedette" { vedette() } else { program.into() };
    Daemon::new(name.into(), port, program, args, dir.join(format!("{name}.log"))).started()
}

fn await_pong(process: &Daemon, flags: &[String]) {
    eventually_with_logs(
        &format!("{} answers", process.name),
        || process.log(),
        || redis_cli(process.port, flags, &["PING"]) == "PONG",
    );
}

pub fn hangup(process: &Daemon) {
    process.signal(rustix::process::Signal::HUP);
}

#[test]
fn only_trusted_tls_clients_connect() {
    let dir = tempfile::tempdir().unwrap();
    let ours = Authority::new(dir.path(), "ours");
    let theirs = Authority::new(dir.path(), "theirs");
    let (own, client, untrusted) = (ours.issue("server"), ours.issue("client"), theirs.issue("stranger"));
    let port = free_port();
    let process = server("vedette", dir.path(), "data", &ours.directives(&own, port), &[]);
    let member = ours.cli(Some(&client));
    await_pong(&process, &member);
    assert_eq!(redis_cli(port, &member, &["SET", "k", "v"]), "OK");
    // More than one TLS record, both ways.
    let long = "x".repeat(100_000);
    assert_eq!(redis_cli(port, &member, &["SET", "long", &long]), "OK");
    assert_eq!(redis_cli(port, &member, &["GET", "long"]), long);
    let plain = redis_cli(port, &[], &["GET", "k"]);
    assert!(!plain.contains('v') || plain.contains("Error"), "plain text: {plain}");
    for (what, flags) in [
        ("without a certificate", ours.cli(None)),
        ("with an untrusted certificate", ours.cli(Some(&untrusted))),
        ("expecting another CA", theirs.cli(Some(&client))),
    ] {
        let reply = redis_cli(port, &flags, &["GET", "k"]);
        assert!(reply != "v" && !reply.is_empty(), "{what}: {reply}");
    }
    // Consecutive rejected clients share one log line.
    eventually("the log reports the rejected clients", || {
        redis_cli(port, &ours.cli(None), &["GET", "k"]);
        let log = process.log();
        log.contains("no TLS session") && log.contains("certificate")
    });
}

#[test]
fn renewed_certificate_applies_and_invalid_one_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let expired = ca.issue_for("server", &["127.0.0.1"], 2002);
    let port = free_port();
    let process =
        server("vedette", dir.path(), "data", &ca.directives(&expired, port), &["--tls-auth-clients", "no"]);
    let flags = ca.cli(None);
    eventually("it serves", || process.log().contains("ready to accept"));
    assert!(process.log().contains("has expired"), "{}", process.log());
    assert_ne!(redis_cli(port, &flags, &["PING"]), "PONG", "an expired certificate must not be trusted");

    ca.issue("server");
    hangup(&process);
    await_pong(&process, &flags);

    // A truncated file is rejected and logged, and the previous certificate stays in use.
    fs::write(&expired.certificate, "-----BEGIN CERTIFICATE-----\nnonsense").unwrap();
    eventually("the change is seen and refused", || {
        process.log().contains("keeping the previous certificates")
    });
    assert_eq!(redis_cli(port, &flags, &["PING"]), "PONG");
    assert_eq!(process.log().matches("new certificates loaded").count(), 1, "{}", process.log());
}

#[test]
fn tls_replication_with_redis_works_both_ways() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let own: Vec<Pair> = (0..4).map(|index| ca.issue(&format!("server-{index}"))).collect();
    let ports = free_ports(4);
    let tls = |index: usize| ca.directives(&own[index], ports[index]);
    let flags = ca.cli(Some(&own[0]));
    let pairs = [("vedette", "redis-server", 0), ("redis-server", "vedette", 2)];
    let mut kept = Vec::new();
    for (master, replica, at) in pairs {
        let master = server(master, dir.path(), &format!("master-{at}"), &tls(at), &[]);
        await_pong(&master, &flags);
        let of = format!("127.0.0.1 {}", ports[at]);
        let of: Vec<&str> = of.split(' ').collect();
        let more = vec!["--replicaof", of[0], of[1]];
        let replica = server(replica, dir.path(), &format!("replica-{at}"), &tls(at + 1), &more);
        await_pong(&replica, &flags);
        assert_eq!(redis_cli(master.port, &flags, &["SET", "k", "over-tls"]), "OK");
        eventually_with_logs(
            "the replica has it",
            || master.log() + &replica.log(),
            || redis_cli(replica.port, &flags, &["GET", "k"]) == "over-tls",
        );
        let info = redis_cli(master.port, &flags, &["INFO", "replication"]);
        assert!(
            info.contains(&format!("port={},", replica.port)),
            "the replica must be listed with its TLS port: {info}"
        );
        kept.push((master, replica));
    }
    // A replica does not sync from a master with an untrusted certificate.
    let untrusted_ca = Authority::new(dir.path(), "theirs");
    let own = untrusted_ca.issue("stranger");
    let port = free_port();
    let more = ["--replicaof", "127.0.0.1", &ports[0].to_string()];
    let mut tls = untrusted_ca.directives(&own, port);
    tls.extend(["--tls-auth-clients".to_owned(), "no".to_owned()]);
    let lost = server("vedette", dir.path(), "lost", &tls, &more);
    eventually("the replica logs why it cannot sync", || lost.log().contains("not signed by a trusted CA"));
    assert_eq!(redis_cli(port, &untrusted_ca.cli(None), &["GET", "k"]), "");
}

#[test]
fn tls_is_enabled_renewed_and_restricted_at_runtime() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (own, other) = (ca.issue("server"), ca.issue_for("other", &["127.0.0.1"], 2002));
    let process = crate::support::Process::vedette(&[]);
    let mut wire = process.connect();
    let mut set = |options: &[&str]| wire.ask(&[&["CONFIG", "SET"][..], options].concat());
    let text = |path: &Path| path.display().to_string();
    let refused = set(&["tls-port", "1"]);
    assert!(refused.error().is_some_and(|error| error.contains("set tls-cert-file")), "{refused:?}");
    let files = [text(&own.certificate), text(&own.key), text(&ca.ca)];
    assert!(
        set(&["tls-cert-file", &files[0], "tls-key-file", &files[1], "tls-ca-cert-file", &files[2]]).is_ok()
    );
    assert!(set(&["tls-auth-clients", "no"]).is_ok());
    let port = (0..20).map(|_| free_port()).find(|port| set(&["tls-port", &port.to_string()]).is_ok());
    let port = port.expect("a free port");
    let flags = ca.cli(None);
    assert_eq!(redis_cli(port, &flags, &["PING"]), "PONG");

    // A new certificate, even an expired one, applies immediately to the open port; an invalid one is
    // rejected.
    assert!(set(&["tls-cert-file", &text(&other.certificate), "tls-key-file", &text(&other.key)]).is_ok());
    assert_ne!(redis_cli(port, &flags, &["PING"]), "PONG");
    assert!(set(&["tls-cert-file", &files[0]]).error().is_some(), "it does not belong to the key");
    assert!(set(&["tls-cert-file", &files[0], "tls-key-file", &files[1]]).is_ok());
    assert_eq!(redis_cli(port, &flags, &["PING"]), "PONG");

    // Files that were replaced at the same paths are read before the reply.
    let originals = [&own.certificate, &own.key].map(|path| fs::read(path).unwrap());
    fs::copy(&other.certificate, &own.certificate).unwrap();
    assert!(set(&["tls-cert-file", &files[0]]).error().is_some(), "it does not belong to the key");
    fs::copy(&other.key, &own.key).unwrap();
    assert!(set(&["tls-key-file", &files[1]]).is_ok());
    assert_ne!(redis_cli(port, &flags, &["PING"]), "PONG");
    fs::write(&own.certificate, &originals[0]).unwrap();
    fs::write(&own.key, &originals[1]).unwrap();
    assert!(set(&["tls-cert-file", &files[0]]).is_ok());
    assert_eq!(redis_cli(port, &flags, &["PING"]), "PONG");

    // Client certificates are verified against a directory of CAs.
    let (cas, member) = (dir.path().join("cas"), ca.issue("member"));
    fs::create_dir(&cas).unwrap();
    fs::copy(&ca.ca, cas.join("ours.pem")).unwrap();
    fs::write(cas.join("README"), "no certificate").unwrap();
    assert!(
        set(&["tls-ca-cert-file", "", "tls-ca-cert-dir", &text(&cas), "tls-auth-clients", "yes"]).is_ok()
    );
    assert_ne!(redis_cli(port, &flags, &["PING"]), "PONG");
    assert_eq!(redis_cli(port, &ca.cli(Some(&member)), &["PING"]), "PONG");
    assert!(set(&["tls-auth-clients", "no"]).is_ok());

    let with = |name: &str, value: &str| {
        let more = [name.to_owned(), value.to_owned()];
        redis_cli(port, &[&flags[..], &more[..]].concat(), &["PING"])
    };
    assert!(set(&["tls-ciphersuites", "TLS_CHACHA20_POLY1305_SHA256"]).is_ok());
    assert_eq!(with("--tls-ciphersuites", "TLS_CHACHA20_POLY1305_SHA256"), "PONG");
    assert_ne!(with("--tls-ciphersuites", "TLS_AES_128_GCM_SHA256"), "PONG");
    assert!(set(&["tls-protocols", "TLSv1.2", "tls-ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256"]).is_ok());
    assert_eq!(with("--tls-ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256"), "PONG");
    assert_ne!(with("--tls-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384"), "PONG");

    assert!(set(&["tls-port", "0"]).is_ok());
    assert_ne!(redis_cli(port, &flags, &["PING"]), "PONG");
}
