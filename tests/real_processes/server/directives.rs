//! CONFIG SET replies match redis-server, and accepted values take effect.

use crate::support::{Process, Wire, eventually, free_port};
use std::net::{Ipv4Addr, TcpListener};
use vedette::base::resp::Reply;

fn set(wire: &mut Wire, name: &str, value: &str) -> Reply {
    wire.ask(&["CONFIG", "SET", name, value])
}

fn value(wire: &mut Wire, name: &str) -> String {
    let reply = wire.ask(&["CONFIG", "GET", name]);
    let words = reply.as_array().unwrap_or_default();
    words.get(1).and_then(Reply::as_str).unwrap_or_else(|| panic!("{name}: {reply:?}")).to_owned()
}

#[test]
fn setting_current_value_matches_redis_for_every_directive() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    let all = other.line("CONFIG GET *");
    let words: Vec<&str> = all.as_array().unwrap().iter().filter_map(Reply::as_str).collect();
    assert!(words.len() > 300, "{words:?}");
    for name in words.iter().step_by(2) {
        // Set each directive to its current value, so that only immutable ones fail.
        let (mine, their) = (value(&mut own, name), value(&mut other, name));
        let (mine, their) = (set(&mut own, name, &mine), set(&mut other, name, &their));
        assert_eq!(mine, their, "{name}");
    }
}

#[test]
fn unsupported_values_are_rejected_with_reason() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for (name, text, reason) in [
        ("notify-keyspace-events", "KEo", "events are not published"),
        ("locale-collate", "de_DE.UTF-8", "compared byte by byte"),
        ("replica-read-only", "no", "writable replicas are not supported"),
        ("tls-key-file-pass", "canary-5", "store the key unencrypted"),
        ("tls-protocols", "TLSv1.1", "use TLSv1.2, TLSv1.3 or both"),
        ("maxclients", "4000000000", "try with"),
    ] {
        let refused = set(&mut wire, name, text);
        let error = refused.error().unwrap_or_else(|| panic!("{name}: {refused:?}"));
        assert!(error.contains(&format!("argument '{name}'")) && error.contains(reason), "{error}");
        assert!(!error.contains("canary"), "{error}");
    }
}

#[test]
fn value_validation_matches_redis() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    let lines = [
        ("acl-pubsub-default", "foo|allchannels|resetchannels"),
        ("active-defrag-cycle-min", "0|1|99|100"),
        ("active-defrag-ignore-bytes", "0|1mb"),
        ("active-defrag-threshold-lower", "1001|1000"),
        ("active-expire-effort", "0|5|11"),
        ("aof-rewrite-incremental-fsync", "no|maybe"),
        ("client-output-buffer-limit", "foo 1 2 3|normal 1 2|normal 100mb 50mb 3"),
        ("client-query-buffer-limit", "1|1mb|5gb"),
        ("cluster-announce-hostname", "a b|a_b|a.b-c"),
        ("cluster-announce-port", "70000|7000"),
        ("cluster-link-sendbuf-limit", "1mb"),
        ("cluster-migration-barrier", "-1|3"),
        ("cluster-node-timeout", "abc|5000"),
        ("cluster-preferred-endpoint-type", "x|hostname"),
        ("loglevel", "loud|DEBUG|verbose|warning|notice"),
        ("maxclients", "0|5000"),
        ("oom-score-adj", "x|relative|no"),
        ("oom-score-adj-values", "1 2|1 2 3000|a b c|1 2 3"),
        ("port", "70000"),
        ("proto-max-bulk-len", "1mb|1gb"),
        ("rdb-save-incremental-fsync", "no"),
        ("repl-disable-tcp-nodelay", "yes"),
        ("repl-diskless-sync", "no|yes"),
        ("replica-announced", "no"),
        ("replica-ignore-disk-write-errors", "yes"),
        ("sanitize-dump-payload", "x|clients|no"),
        ("shutdown-on-sigint", "|x|save now|save nosave|default"),
        ("shutdown-on-sigterm", "now force nosave|default now"),
        ("shutdown-timeout", "-1|3"),
        ("tcp-keepalive", "-1|10"),
        ("tls-auth-clients", "x|optional"),
        ("tls-port", "70000"),
        ("tls-prefer-server-ciphers", "yes"),
        ("tls-protocols", "TLSv1.2"),
        ("tls-session-cache-size", "-1|5"),
    ];
    for (name, values) in lines {
        for text in values.split('|') {
            let (mine, their) = (set(&mut own, name, text), set(&mut other, name, text));
            match (mine.error(), their.error()) {
                // Our error may add advice or the expected format.
                (Some(mine), Some(their)) => {
                    let their = their.trim_end_matches(['.', '\r', '\n']);
                    assert!(mine.starts_with(their), "{name} '{text}': {mine} / {their}");
                }
                _ => assert_eq!(mine, their, "{name} '{text}'"),
            }
            if name != "port" {
                assert_eq!(value(&mut own, name), value(&mut other, name), "{name} after '{text}'");
            }
        }
    }
    for line in ["CONFIG SET a b c", "CONFIG SET a", "CONFIG SET hz 20 timeout 7"] {
        assert_eq!(own.line(line), other.line(line), "{line}");
    }
    assert!(own.line("CONFIG SET hz 30 port 70000").error().is_some());
    assert_eq!(value(&mut own, "hz"), "20", "all or nothing");
}

/// Sets the directive to a free port. Retries, because another process may take the port first.
fn move_to_free_port(wire: &mut Wire, name: &str) -> u16 {
    for _ in 0..20 {
        let port = free_port();
        if set(wire, name, &port.to_string()).is_ok() {
            return port;
        }
    }
    panic!("CONFIG SET accepted none of the free ports");
}

#[test]
fn the_port_moves_and_connections_stay() {
    let server = Process::vedette(&[]);
    let mut old = server.connect();
    assert!(old.line("SET a 1").is_ok());
    let port = move_to_free_port(&mut old, "port");
    assert_eq!(Wire::connect(port).line("GET a").as_str(), Some("1"));
    assert!(Wire::try_connect(server.port).is_none(), "the old port is closed");
    assert_eq!(old.line("GET a").as_str(), Some("1"), "existing connections stay open");
    let info = old.line("INFO server");
    assert!(info.as_str().unwrap().contains(&format!("tcp_port:{port}\r\n")));

    // If the port is in use, the whole CONFIG SET has no effect.
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let other = taken.local_addr().unwrap().port().to_string();
    let refused = old.ask(&["CONFIG", "SET", "hz", "77", "port", &other]);
    let error = refused.error().unwrap();
    assert!(error.contains("argument 'port'") && error.contains("another process has this port"), "{error}");
    assert_eq!((value(&mut old, "port"), value(&mut old, "hz")), (port.to_string(), "10".into()));
    assert_eq!(Wire::connect(port).line("GET a").as_str(), Some("1"));

    // Bind to several addresses, then to a non-local address, then to all addresses.
    assert!(set(&mut old, "bind", "127.0.0.1 127.0.0.2").is_ok());
    assert!(std::net::TcpStream::connect(("127.0.0.2", port)).is_ok());
    assert!(set(&mut old, "bind", "192.0.2.1").error().unwrap().contains("argument 'bind'"));
    assert!(std::net::TcpStream::connect(("127.0.0.2", port)).is_ok());
    assert!(set(&mut old, "bind", "*").is_ok());
    assert_eq!(Wire::connect(port).line("GET a").as_str(), Some("1"));
    // As in Redis, port 0 stops new connections.
    assert!(set(&mut old, "port", "0").is_ok());
    assert!(Wire::try_connect(port).is_none());
    assert_eq!(old.line("GET a").as_str(), Some("1"));
}

/// The server side of this connection, in the format of `/proc/net/tcp`.
fn server_end(server: &Process, wire: &mut Wire) -> String {
    let info = wire.line("CLIENT INFO");
    let client = info.as_str().unwrap().split("addr=127.0.0.1:").nth(1).unwrap();
    let client: u16 = client.split(' ').next().unwrap().parse().unwrap();
    format!(": 0100007F:{:04X} 0100007F:{client:04X} ", server.port)
}

/// The kind and the remaining seconds of the socket's timer in `/proc/net/tcp`.
/// The table is read in parts, so it can miss a socket while others close.
fn keepalive_timer(end: &str) -> Option<(u32, u64)> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let line = table.lines().find(|line| line.contains(end))?;
    let timer = line.split_whitespace().nth(5).unwrap();
    let (kind, ticks) = timer.split_once(':').unwrap();
    Some((kind.parse().unwrap(), u64::from_str_radix(ticks, 16).unwrap() / 100))
}

#[test]
fn tcp_keepalive_follows_latest_setting() {
    let server = Process::vedette(&[]);
    let mut first = server.connect();
    // The retransmission timer runs until the last reply is acknowledged, so send nothing meanwhile.
    let end = server_end(&server, &mut first);
    eventually("the default holds", || matches!(keepalive_timer(&end), Some((2, 101..=300))));
    assert!(set(&mut first, "tcp-keepalive", "100").is_ok());
    let mut second = server.connect();
    let end = server_end(&server, &mut second);
    eventually("the shorter keepalive applies", || matches!(keepalive_timer(&end), Some((2, 0..=100))));
    assert!(set(&mut first, "tcp-keepalive", "0").is_ok());
    let mut third = server.connect();
    let end = server_end(&server, &mut third);
    eventually("keepalive is disabled", || matches!(keepalive_timer(&end), Some((0, _))));
}

#[test]
fn request_limits_apply_to_existing_connections() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let (whole, long) = ("x".repeat(1 << 20), "x".repeat((1 << 20) + 1));
    assert!(wire.ask(&["SET", "a", &long]).is_ok());
    assert!(set(&mut wire, "proto-max-bulk-len", "1mb").is_ok());
    assert!(wire.ask(&["SET", "a", &whole]).is_ok());
    let mut other = server.connect();
    other.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1048577\r\n");
    assert!(String::from_utf8_lossy(&other.rest()).contains("invalid bulk length"));
    assert!(set(&mut wire, "client-query-buffer-limit", "1mb").is_ok());
    assert!(wire.line("MULTI").is_ok());
    assert_eq!(wire.ask(&["SET", "a", &whole[1000..]]).as_str(), Some("QUEUED"));
    let refused = wire.ask(&["SET", "b", &whole[1000..]]);
    assert!(refused.error().is_some_and(|text| text.contains("client-query-buffer-limit")), "{refused:?}");
}

#[test]
fn oom_score_adj_is_applied() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let score = || {
        let text = std::fs::read_to_string(format!("/proc/{}/oom_score_adj", server.pid())).unwrap();
        text.trim().parse::<i32>().unwrap()
    };
    let initial = score();
    let scores = ["CONFIG", "SET", "oom-score-adj", "absolute", "oom-score-adj-values", "700 800 900"];
    assert!(wire.ask(&scores).is_ok());
    assert_eq!(score(), 700);
    assert!(wire.line("REPLICAOF 127.0.0.1 1").is_ok());
    eventually("the replica score applies", || score() == 800);
    assert!(set(&mut wire, "oom-score-adj", "no").is_ok());
    assert_eq!(score(), initial);
}

#[test]
fn signal_handling_follows_config() {
    let mut server = Process::vedette(&[]);
    let mut wire = server.connect();
    assert!(wire.line("SET a 1").is_ok());
    assert!(set(&mut wire, "shutdown-on-sigterm", "save").is_ok());
    assert_eq!(server.terminate(), Some(0));
    assert!(server.path("dump.rdb").exists(), "saved, though there are no save points");
    server.restart();
    let mut wire = server.connect();
    assert_eq!(wire.line("GET a").as_str(), Some("1"));
    assert!(wire.line("SET a 2").is_ok());
    assert!(wire.ask(&["CONFIG", "SET", "save", "3600 1", "shutdown-on-sigterm", "nosave now"]).is_ok());
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(
        server.connect().line("GET a").as_str(),
        Some("1"),
        "not saved, although there are save points"
    );
}

#[test]
fn new_users_get_default_channels() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    for line in [
        "ACL SETUSER before on",
        "CONFIG SET acl-pubsub-default allchannels",
        "ACL SETUSER after on",
        "ACL SETUSER after (+get ~x)",
        "ACL SETUSER before reset",
        "ACL SETUSER after resetchannels &a",
        "CONFIG SET acl-pubsub-default resetchannels",
        "ACL SETUSER last on",
        "ACL LIST",
    ] {
        assert_eq!(own.line(line), other.line(line), "{line}");
    }
}

#[test]
fn replica_uses_configured_source_address_and_announcement() {
    let master = Process::vedette(&[]);
    let of = format!("127.0.0.1 {}", master.port);
    let replica = Process::vedette(&["--replicaof", &of, "--bind-source-addr", "127.0.0.3"]);
    let mut wire = replica.connect();
    let seen = |from: &str| {
        let info = master.connect().line("INFO replication");
        info.as_str().unwrap().contains(&format!("slave0:ip={from},"))
    };
    eventually("the master sees the address", || seen("127.0.0.3"));
    assert!(set(&mut wire, "bind-source-addr", "127.0.0.4").is_ok());
    assert!(master.connect().line("CLIENT KILL TYPE replica").error().is_none());
    eventually("the new link uses the new source address", || seen("127.0.0.4"));
    assert!(set(&mut wire, "replica-announced", "no").is_ok());
    let info = wire.line("INFO replication");
    assert!(info.as_str().unwrap().contains("replica_announced:0\r\n"), "{info:?}");
}
