//! TLS connections made by `vedette lock`, and by MIGRATE with `tls-cluster`.

use super::tls_server::server;
use crate::support::fleet::Daemon;
use crate::support::{Authority, eventually_with_logs, free_port, redis_cli, vedette};
use std::path::Path;
use std::process::{Command, Output};

fn start_server(program: &str, dir: &Path, name: &str, ca: &Authority, more: &[&str]) -> Daemon {
    let port = free_port();
    let own = ca.issue(name);
    let process = server(program, dir, name, &ca.directives(&own, port), more);
    let flags = ca.cli(Some(&own));
    eventually_with_logs(
        &format!("{name} answers"),
        || process.log(),
        || redis_cli(port, &flags, &["PING"]) == "PONG",
    );
    process
}

#[test]
fn lock_uses_tls_and_rejects_untrusted_servers() {
    let dir = tempfile::tempdir().unwrap();
    let ours = Authority::new(dir.path(), "ours");
    let theirs = Authority::new(dir.path(), "theirs");
    let client = ours.issue("client");
    let servers: Vec<Daemon> = ["one", "two", "three"]
        .iter()
        .zip(["vedette", "redis-server", "vedette"])
        .map(|(name, program)| start_server(program, dir.path(), name, &ours, &[]))
        .collect();
    let addresses: Vec<String> = servers.iter().map(|one| format!("127.0.0.1:{}", one.port)).collect();
    let lock = |authority: &Authority, more: &[&str]| -> Output {
        Command::new(vedette())
            .args(["lock", "job", "--server", &addresses.join(","), "--restart-guard", "0", "--tls"])
            .args(["--cacert".as_ref(), authority.ca.as_os_str()])
            .args(["--cert".as_ref(), client.certificate.as_os_str()])
            .args(["--key".as_ref(), client.key.as_os_str()])
            .args(more)
            .env("SHELL", "/bin/sh")
            .output()
            .unwrap()
    };
    let output_text = |output: &Output| {
        String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
    };
    let held = lock(&ours, &["-c", "echo held"]);
    assert!(held.status.success() && output_text(&held).contains("held"), "{}", output_text(&held));
    let code = lock(&ours, &["-c", "exit 7"]);
    assert_eq!(code.status.code(), Some(7), "{}", output_text(&code));
    // Their certificates are signed by an untrusted CA.
    let untrusted = lock(&theirs, &["--nonblock", "-c", "echo held"]);
    assert!(
        !untrusted.status.success() && !output_text(&untrusted).contains("held\n"),
        "{}",
        output_text(&untrusted)
    );
    // The lock was released each time.
    let again = lock(&ours, &["--nonblock", "-c", "true"]);
    assert!(again.status.success(), "{}", output_text(&again));
}

#[test]
fn migrate_uses_tls_as_redis_does() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let flags = ca.cli(Some(&ca.issue("client")));
    let redis = start_server("redis-server", dir.path(), "redis", &ca, &["--tls-cluster", "yes"]);
    let by_tls = start_server("vedette", dir.path(), "by-tls", &ca, &["--tls-cluster", "yes"]);
    let in_plain = start_server("vedette", dir.path(), "in-plain", &ca, &[]);
    let ask = |process: &Daemon, args: &[&str]| redis_cli(process.port, &flags, args);
    let migrate = |from: &Daemon, to: &Daemon| {
        let port = to.port.to_string();
        ask(from, &["MIGRATE", "127.0.0.1", &port, "key", "0", "5000"])
    };
    assert_eq!(ask(&by_tls, &["SET", "key", "value"]), "OK");
    assert_eq!(migrate(&by_tls, &redis), "OK", "{}", by_tls.log());
    assert_eq!(ask(&redis, &["GET", "key"]), "value");
    assert_eq!(migrate(&redis, &by_tls), "OK");
    assert_eq!(ask(&by_tls, &["GET", "key"]), "value");
    // A plaintext MIGRATE to a TLS port fails and keeps the key.
    assert_eq!(ask(&in_plain, &["SET", "key", "mine"]), "OK");
    assert!(migrate(&in_plain, &redis).contains("IOERR"));
    assert_eq!(ask(&in_plain, &["GET", "key"]), "mine");
    assert_eq!(ask(&redis, &["EXISTS", "key"]), "0");
}
