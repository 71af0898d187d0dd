//! Figures and certificate dates of real bundled, Redis and Valkey servers in a sentinel's metrics and in
//! `vedette status`, through a certificate rotation.

use super::tools::{eventually, get, run, start, succeeded};
use crate::support::fleet::Daemon;
use crate::support::{Peer, free_ports, redis_cli, vedette};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

const DAY: u64 = 86_400;

fn parameters(name: &str, end: u64) -> CertificateParams {
    let mut parameters = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end);
    parameters
}

fn root(name: &str, end: u64) -> (String, Issuer<'static, KeyPair>) {
    let (mut parameters, key) = (parameters(name, end), KeyPair::generate().unwrap());
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (parameters.self_signed(&key).unwrap().pem(), Issuer::new(parameters, key))
}

/// Writes NAME.crt, and returns its path and that of NAME.key. The key is kept in a renewal, so that a reload
/// never sees a mismatched pair.
fn issue(dir: &Path, name: &str, end: u64, issuer: &Issuer<'_, KeyPair>) -> [String; 2] {
    let [certificate, key] = ["crt", "key"].map(|suffix| format!("{}/{name}.{suffix}", dir.display()));
    if !Path::new(&key).exists() {
        fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    }
    let pair = KeyPair::from_pem(&fs::read_to_string(&key).unwrap()).unwrap();
    fs::write(&certificate, parameters(name, end).signed_by(&pair, issuer).unwrap().pem()).unwrap();
    [certificate, key]
}

fn server(dir: &Path, name: &str, program: &Path, port: u16, [certificate, key]: &[String; 2]) -> Daemon {
    let home = dir.join(name);
    fs::create_dir(&home).unwrap();
    let config = dir.join(format!("{name}.conf"));
    let text = format!(
        "port 0\nbind 127.0.0.1\ndir {}\nsave \"\"\nstop-writes-on-bgsave-error no\nmaxclients 500\n\
         maxmemory 64mb\nmaxmemory-policy allkeys-lru\ntls-port {port}\ntls-cert-file {certificate}\n\
         tls-key-file {key}\ntls-ca-cert-file {}/ca.crt\n",
        home.display(),
        dir.display(),
    );
    fs::write(&config, text).unwrap();
    let mut args = vec![config.display().to_string()];
    if name == "bundled" {
        args.insert(0, "server".to_owned());
    }
    start(name, port, &program.display().to_string(), args, dir)
}

#[test]
fn server_figures_and_certificate_dates_follow_the_servers() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let in_days = |days: u64| now + days * DAY + 3600;
    let ((old_pem, old_ca), (new_pem, new_ca)) = (root("old", in_days(20)), root("new", in_days(3000)));
    let ca = dir.join("ca.crt").display().to_string();
    fs::write(&ca, old_pem + &new_pem).unwrap();
    let [own, own_key] = issue(dir, "sentinel", in_days(15), &new_ca);
    let flags = ["--tls", "--cacert", &ca, "--cert", &own, "--key", &own_key].map(str::to_owned);

    let mut programs = vec![("bundled", vedette()), ("redis", "redis-server".into())];
    programs.extend(Peer::Valkey9.server_program().map(|program| ("valkey", program)));
    let ports = free_ports(programs.len() + 2);
    let mut servers = Vec::new();
    let mut groups = String::new();
    for ((name, program), &port) in programs.iter().zip(&ports[2..]) {
        let server = server(dir, name, program, port, &issue(dir, name, in_days(10), &old_ca));
        let call = |command: &str| redis_cli(port, &flags, &command.split(' ').collect::<Vec<_>>());
        eventually("the server accepts a write", &|| server.log(), || call("SET a 1") == "OK");
        for command in ["SET b 2 EX 1000", "GET a", "GET missing", "GET missing", "LPUSH a wrong-type"] {
            call(command);
        }
        // A directory in its place makes the rename of the snapshot fail.
        fs::create_dir_all(dir.join(name).join("dump.rdb/occupied")).unwrap();
        call("BGSAVE");
        eventually("the save fails", &|| server.log(), || {
            call("INFO").contains("rdb_last_bgsave_status:err")
        });
        groups.push_str(&format!("  - {{ name: {name}, address: \"127.0.0.1:{port}\", quorum: 1 }}\n"));
        servers.push(server);
    }
    let (port, http) = (ports[0], ports[1]);
    let config = dir.join("sentinel.yaml");
    let text = format!(
        "id: 1\nport: 0\nbind: 127.0.0.1\ntls-port: {port}\nhttp: 127.0.0.1:{http}\ndir: {}/state\n\
         tls-cert-file: {own}\ntls-key-file: {own_key}\ntls-ca-cert-file: {ca}\ntls-peers: yes\n\
         tls-replication: yes\npeers:\n  - {{ id: 1, address: \"127.0.0.1:{port}\" }}\nmasters:\n{groups}",
        dir.display()
    );
    fs::write(&config, text).unwrap();
    let program = vedette().display().to_string();
    let args = vec!["sentinel".to_owned(), "--config".to_owned(), config.display().to_string()];
    let sentinel = start("sentinel", port, &program, args, dir);

    let scrape = || get(http, "/metrics").map(|(_, text)| text).unwrap_or_default();
    let report = || format!("{}\n{}", sentinel.log(), scrape());
    let value = |series: &str| -> Option<u64> {
        scrape().lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    };
    let of_server = |server: &Daemon, name: &str| {
        value(&format!(
            "vedette_instance_{name}{{address=\"127.0.0.1:{}\",group=\"{}\"}}",
            server.port, server.name
        ))
    };
    let of_file = |kind: &str, file: &str| {
        value(&format!("vedette_certificate_expiry_timestamp_seconds{{file=\"{file}\",kind=\"{kind}\"}}"))
    };
    const EXPIRY: &str = "certificate_expiry_timestamp_seconds";
    for server in &servers {
        eventually("the figures appear", &report, || of_server(server, "keys").is_some());
        for (name, expected) in [
            ("keys", 2),
            ("keys_with_expiry", 1),
            ("keyspace_misses_total", 2),
            ("memory_limit_bytes", 64 << 20),
            ("clients_limit", 500),
            ("rdb_last_save_ok", 0),
            ("aof_enabled", 0),
            ("loading", 0),
            (EXPIRY, in_days(10)),
        ] {
            eventually(&format!("{name} of {} is {expected}", server.name), &report, || {
                of_server(server, name) == Some(expected)
            });
        }
        for name in ["memory_used_bytes", "memory_resident_bytes", "commands_total", "error_replies_total"] {
            eventually(name, &report, || of_server(server, name).is_some_and(|value| value > 0));
        }
    }
    assert_eq!((of_file("certificate", &own), of_file("ca", &ca)), (Some(in_days(15)), Some(in_days(20))));
    assert_eq!(succeeded(&run("promtool", &["check", "metrics"], &scrape())).trim(), "");

    let address = format!("127.0.0.1:{port}");
    let mut args = vec!["status", "--verbose", "--sentinel", &address];
    args.extend(flags.iter().map(String::as_str));
    // The exit status is 1, because these groups have no replicas.
    let status = || String::from_utf8(run(&program, &args, "").stdout).unwrap();
    let text = status();
    for expected in [
        format!("The last RDB save of 127.0.0.1:{} failed", servers[1].port),
        format!("The certificate of 127.0.0.1:{} expires in 10 days", servers[1].port),
        format!("The CA in {ca} of sentinel 1 expires in 20 days"),
        " of 64.0 MiB, clients ".to_owned(),
    ] {
        assert!(text.contains(&expected), "{expected} is missing in:\n{text}");
    }

    let connects = || -> Vec<String> {
        scrape()
            .lines()
            .filter(|line| line.starts_with("vedette_link_connects_total"))
            .map(str::to_owned)
            .collect()
    };
    let connects_before = connects();
    issue(dir, "sentinel", in_days(400), &new_ca);
    for server in &servers {
        let [certificate, _] = issue(dir, &server.name, in_days(365), &new_ca);
        // Redis reloads only if the value changes.
        let renewed = format!("{certificate}.renewed");
        fs::copy(&certificate, &renewed).unwrap();
        assert_eq!(redis_cli(server.port, &flags, &["CONFIG", "SET", "tls-cert-file", &renewed]), "OK");
    }
    eventually("the renewed certificates are reported, and the unused old CA is not", &report, || {
        servers.iter().all(|server| of_server(server, EXPIRY) == Some(in_days(365)))
            && (of_file("certificate", &own), of_file("ca", &ca)) == (Some(in_days(400)), Some(in_days(3000)))
    });
    assert_eq!(connects(), connects_before, "the sentinel's connections stay open");
    assert!(status().contains("Master: ") && !status().contains("expires"));
    assert!(!servers[1].log().contains("Error accepting"), "{}", servers[1].log());

    servers[0].kill();
    eventually("the figures of a dead server disappear", &report, || {
        of_server(&servers[0], "keys").is_none() && of_server(&servers[0], EXPIRY).is_none()
    });
    assert_eq!(of_server(&servers[1], "keys"), Some(2));
}
