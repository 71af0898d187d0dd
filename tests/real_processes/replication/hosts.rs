//! Text from outside cannot add lines or fields to INFO, the state file or the log.

use super::*;
use vedette::base::config::server::ServerConfig;

const BAD_HOSTS: &[&str] =
    &["a\r\nrole:master", "a\nb", "a b", "a,port=1", "[a", "role:master", "::1%a,b", "\u{e9}"];

#[test]
fn every_command_refuses_a_malformed_host() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let too_long = "h".repeat(254);
    for &host in BAD_HOSTS.iter().chain(&[too_long.as_str()]) {
        let member = format!("{host}:1");
        for (command, error) in [
            (&["REPLICAOF", host, "1"][..], "Invalid master host"),
            (&["SLAVEOF", host, "1"], "Invalid master host"),
            (&["VEDETTE", "FOLLOW", "g", "1", host, "1"], "Invalid master host"),
            (&["VEDETTE", "LEASE", "g", "1", "500", "0", "0", "1", &member], "list of host:port"),
            (&["REPLCONF", "ip-address", host], "not a valid IP address or host name"),
            (&["CONFIG", "SET", "replica-announce-ip", host], "CONFIG SET failed"),
            (&["FAILOVER", "TO", host, "1"], "ERR FAILOVER"),
        ] {
            assert_error(&wire.ask(command), &[error]);
        }
    }
    assert_error(&wire.ask(&["REPLCONF", "vedette-group", "a\nb"]), &["group name"]);
    assert_eq!(info(&mut wire, "role").as_deref(), Some("master"));
    assert_eq!(info(&mut wire, "vedette_epoch").as_deref(), Some("0"));
    for host in
        ["redis-0.redis.svc.example.", "my_host", "10.0.0.1", "::1", "fe80::1%eth0", "::ffff:10.0.0.1"]
    {
        assert!(wire.ask(&["REPLCONF", "ip-address", host]).is_ok(), "{host}");
    }
}

#[test]
fn the_directives_refuse_a_malformed_host() {
    for line in [r#"replicaof "a\r\nrole:master" 1"#, "slaveof a,b 1", r#"replica-announce-ip "a b""#] {
        let error = ServerConfig::default().apply_text(line, "redis.conf").unwrap_err().to_string();
        assert!(error.contains("line 1") && error.contains("host name or an IP address"), "{error}");
    }
}

#[test]
fn a_script_cannot_add_a_line_to_info_or_to_the_log() {
    let server = Logged::start(&[]);
    let mut wire = server.process.connect();
    let script = r"redis.log(redis.LOG_WARNING, 'one\nforged\27[2J') error({err = 'X\r\nrole:slave\r\nY'})";
    assert!(wire.ask(&["EVAL", script, "0"]).error().is_some());
    let stats = wire.line("INFO errorstats");
    let lines: Vec<&str> = stats.as_str().unwrap().lines().skip(1).filter(|line| !line.is_empty()).collect();
    assert!(
        matches!(lines[..], [line] if line.starts_with("errorstat_X") && !line.contains("role:")),
        "{lines:?}"
    );
    server.wait_for_log("script: one\\nforged\\u{1b}[2J\n");
}
