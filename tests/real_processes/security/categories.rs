//! Every command has ACL categories of its own, and only administrators can change the fleet.
//!
//! The commands are taken from running processes, so a new one is covered without a change here.

use super::flat;
use crate::support::fleet::Daemon;
use crate::support::{Process, Wire, eventually, free_port, vedette};
use std::collections::BTreeSet;
use vedette::base::session::acl::catalogue;

/// Everything on the sentinel port that needs neither `@admin` nor `@dangerous`, apart from connection commands.
/// Add a name only if it changes nothing.
const READ_ONLY: &[&str] = &[
    "sentinel|explain",
    "sentinel|forecast",
    "sentinel|get-master-addr",
    "sentinel|get-primary-addr",
    "sentinel|incident",
    "sentinel|incidents",
    "sentinel|peers",
    "sentinel|vouch",
];

fn sentinel() -> (Daemon, tempfile::TempDir) {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let config = dir.path().join("sentinel.yaml");
    let home = dir.path().join("home");
    let text = format!(
        "id: 1\nport: {port}\ndir: {}\npeers: [{{ id: 1, address: '127.0.0.1:{port}' }}]\n",
        home.display()
    );
    std::fs::write(&config, text).unwrap();
    let args = vec!["sentinel".to_owned(), config.display().to_string()];
    let mut process = Daemon::new("sentinel".into(), port, vedette(), args, dir.path().join("log"));
    process.start();
    eventually("it answers", || {
        Wire::try_connect(port).is_some_and(|mut wire| wire.try_ask(&["PING"]).is_some())
    });
    (process, dir)
}

fn is_subcommand_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_uppercase()) && !word.contains(|c: char| c.is_ascii_lowercase())
}

/// The names in COMMAND LIST, plus the subcommands in each container's help, which COMMAND LIST may omit.
fn commands(port: u16) -> BTreeSet<String> {
    let mut wire = Wire::connect(port);
    let mut names: BTreeSet<String> =
        flat(&wire.line("COMMAND LIST")).split_whitespace().map(str::to_owned).collect();
    let containers: Vec<String> =
        names.iter().filter(|name| catalogue::find(&format!("{name}|help")).is_some()).cloned().collect();
    for container in containers {
        let vedette::base::resp::Reply::Array(lines) = wire.ask(&[&container, "HELP"]) else { continue };
        let first_words = lines.iter().skip(1).filter_map(|line| line.as_str()?.split(' ').next());
        names.extend(
            first_words
                .filter(|word| is_subcommand_name(word))
                .map(|word| format!("{container}|{}", word.to_lowercase())),
        );
    }
    names
}

/// VEDETTE lists its subcommands when it is given an unknown one.
fn vedette_subcommands(server: &Process) -> BTreeSet<String> {
    let error = flat(&server.connect().line("VEDETTE NOTHING g 1"));
    let words = error.split_once(';').unwrap_or_else(|| panic!("{error}")).1.split([' ', ',']);
    let names: BTreeSet<String> = words
        .filter(|word| is_subcommand_name(word))
        .map(|word| format!("vedette|{}", word.to_lowercase()))
        .collect();
    assert!(names.contains("vedette|lease"), "{error}");
    names
}

fn user(port: u16, rules: &str) -> Wire {
    let mut wire = Wire::connect(port);
    assert_eq!(flat(&wire.line(&format!("ACL SETUSER app reset on >pw {rules}"))), "OK", "{rules}");
    assert_eq!(flat(&wire.line("AUTH app pw")), "OK");
    wire
}

fn is_denied(wire: &mut Wire, request: &str) -> bool {
    wire.line(request).error().is_some_and(|error| error.starts_with("NOPERM"))
}

#[test]
fn every_command_and_subcommand_has_explicit_categories() {
    let (server, (sentinel, _dir)) = (Process::vedette(&[]), sentinel());
    let mut names = commands(sentinel.port);
    assert!(names.contains("sentinel|drill") && names.contains("acl|setuser"), "{names:?}");
    names.extend(commands(server.port));
    names.extend(vedette_subcommands(&server));
    names
        .retain(|name| catalogue::find(name).is_none_or(|index| catalogue::entries()[index].categories == 0));
    assert!(names.is_empty(), "these have no command row: {names:?}");
}

#[test]
fn subcommands_are_restricted_by_category_and_by_name() {
    let (server, (sentinel, _dir)) = (Process::vedette(&[]), sentinel());
    let of_sentinel = commands(sentinel.port).into_iter().filter(|name| name.starts_with("sentinel|"));
    let of_server = vedette_subcommands(&server).into_iter().map(|name| (server.port, name));
    for (port, name) in of_sentinel.map(|name| (sentinel.port, name)).chain(of_server) {
        // Permissions are checked before the handler runs, so arguments that it rejects change nothing.
        let request = format!("{} x", name.replace('|', " ").to_uppercase());
        let restricted = !READ_ONLY.contains(&name.as_str());
        for (rules, denied) in [
            ("+@all -@admin".to_owned(), restricted),
            ("+@all -@dangerous".to_owned(), restricted),
            (format!("+@all -{name}"), true),
            (format!("-@all +{name}"), false),
            (format!("+@all -@admin +{name}"), false),
            (format!("-@all +{}", name.split('|').next().unwrap()), false),
        ] {
            assert_eq!(is_denied(&mut user(port, &rules), &request), denied, "{request} with {rules}");
        }
    }
}

#[test]
fn subcommand_rule_covers_nested_subcommands() {
    let (sentinel, _dir) = sentinel();
    let changes = [
        "DRILL START g kill STAY",
        "drill abort",
        "PEER ADD 2 127.0.0.1:1",
        "PEER REMOVE 1",
        "PEER REPLACE 1 2 127.0.0.1:1",
        "WEBHOOKS TEST w",
        "WEBHOOKS ENABLE w",
        "WEBHOOKS REPLAY w",
        "ACKNOWLEDGE *",
        "SHARED SET g maxmemory 1",
        "SHARED UNSET g maxmemory",
    ];
    let by_name =
        "+@all -sentinel|drill -sentinel|peer -sentinel|webhooks -sentinel|acknowledge -sentinel|shared";
    for (rules, reads_denied) in [("+@all -@admin -@dangerous", false), (by_name, true)] {
        let mut wire = user(sentinel.port, rules);
        for words in changes {
            assert!(is_denied(&mut wire, &format!("SENTINEL {words}")), "{words} with {rules}");
        }
        for words in ["DRILL STATUS", "drill list", "DRILL REPORT 1", "SHARED STATUS g"] {
            assert_eq!(
                is_denied(&mut wire, &format!("SENTINEL {words}")),
                reads_denied,
                "{words} with {rules}"
            );
        }
        assert!(!is_denied(&mut wire, "SENTINEL PEERS"), "{rules}");
    }
    let dry_run = flat(&Wire::connect(sentinel.port).line("ACL DRYRUN app SENTINEL DRILL ABORT"));
    assert!(dry_run.contains("no permissions to run the 'sentinel|drill'"), "{dry_run}");
}

#[test]
fn view_only_user_cannot_run_http_actions() {
    use std::io::{Read, Write};
    let secrets = tempfile::tempdir().unwrap();
    let secret = secrets.path().join("secret");
    std::fs::write(&secret, "viewer-secret\n").unwrap();
    let operator = secrets.path().join("operator");
    std::fs::write(&operator, "operator-secret\n").unwrap();
    let (mut sentinel, dir) = sentinel();
    sentinel.kill();
    let (config, port) = (dir.path().join("sentinel.yaml"), free_port());
    let users = format!(
        "http: 127.0.0.1:{port}\nhttp-users:\n  - {{ name: viewer, secret-file: {}, may: view }}\n  - {{ name: ops, secret-file: {}, may: act }}\n",
        secret.display(),
        operator.display()
    );
    std::fs::write(&config, std::fs::read_to_string(&config).unwrap() + &users).unwrap();
    sentinel.start();
    eventually("HTTP is served", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    let send = |request: &str, login: &str| {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{login}\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer.split(' ').nth(1).unwrap().to_owned()
    };
    for request in ["GET /", "GET /metrics", "GET /api/v1/status"] {
        assert_eq!(send(request, ""), "401", "{request}");
        assert_ne!(send(request, "Authorization: Bearer viewer-secret\r\n"), "401", "{request}");
    }
    assert_ne!(send("GET /healthz", ""), "401");
    let status = |path: &str, login: &str| send(&format!("POST /api/v1/{path}"), login);
    for path in [
        "groups/g/switchover",
        "groups/g/pause",
        "groups/g/resume",
        "groups/g/acknowledge",
        "fleet/acknowledge",
    ] {
        assert_eq!(status(path, ""), "401", "{path}");
        assert_eq!(status(path, "Authorization: Bearer viewer-secret\r\n"), "403", "{path}");
        let allowed = status(path, "Authorization: Bearer operator-secret\r\n");
        assert!(!matches!(allowed.as_str(), "401" | "403" | "404"), "{path}: {allowed}");
    }
}
