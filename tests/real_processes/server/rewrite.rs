//! CONFIG REWRITE writes the current settings and preserves unrelated lines. Each of Vedette and redis-server
//! must read the other's output.

use crate::security::flat;
use crate::support::fleet::Daemon;
use crate::support::{Wire, eventually_with_logs, free_port, vedette};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use vedette::base::resp::Reply;

/// Starts a server with its configuration file as the only argument, and connects to it.
fn started(program: &str, file: &Path) -> (Daemon, Wire) {
    let text = fs::read_to_string(file).unwrap();
    let port = text.lines().find_map(|line| line.strip_prefix("port ")).unwrap().parse().unwrap();
    let (mut args, mut path) = (vec![file.display().to_string()], PathBuf::from(program));
    if program == "vedette" {
        args.insert(0, "server".into());
        path = vedette();
    }
    let log = file.with_extension("log");
    let mut process = Daemon::new(program.into(), port, path, args, log);
    process.start();
    let mut wire = None;
    eventually_with_logs(
        "it answers",
        || process.log(),
        || {
            wire = Wire::try_connect(port);
            let reply = wire.as_mut().and_then(|wire| wire.try_ask(&["PING"]));
            reply.is_some_and(|reply| !reply.error().is_some_and(|error| error.starts_with("LOADING")))
        },
    );
    (process, wire.unwrap())
}

fn value(wire: &mut Wire, name: &str) -> String {
    let reply = wire.ask(&["CONFIG", "GET", name]);
    reply.as_array().unwrap()[1].as_str().unwrap().to_owned()
}

const CHANGES: &[&[&str]] = &[
    &["CONFIG", "SET", "maxmemory", "2gb", "hz", "15", "loglevel", "verbose"],
    &["CONFIG", "SET", "save", "10 20 30 40", "notify-keyspace-events", "Ex"],
    &["CONFIG", "SET", "client-output-buffer-limit", "normal 100mb 50mb 3"],
    &["CONFIG", "SET", "proc-title-template", "{title} x"],
    &["CONFIG", "SET", "masterauth", "a \"b\" c'#"],
    &["ACL", "SETUSER", "bob", "on", ">word", "~a*", "+@read", "(~b +set)"],
    &["ACL", "DELUSER", "carl"],
    &["REPLICAOF", "127.0.0.1", "2"],
];

const CHECKED_DIRECTIVES: [&str; 12] = [
    "maxmemory",
    "hz",
    "loglevel",
    "save",
    "notify-keyspace-events",
    "client-output-buffer-limit",
    "proc-title-template",
    "masterauth",
    "replicaof",
    "timeout",
    "replica-priority",
    "tcp-keepalive",
];

#[test]
fn rewritten_config_is_read_by_both_servers() {
    let dir = tempfile::tempdir().unwrap();
    for (writer, reader) in [("vedette", "redis-server"), ("redis-server", "vedette")] {
        let file = dir.path().join(format!("{writer}.conf"));
        let text = format!(
            "# whose it is\nport {}\nbind 127.0.0.1\ndir {}\n\n  timeout   77   \nslave-priority 7\nhz 20\nhz 30\nmaxmemory 100mb\nuser carl on nopass\nreplicaof 127.0.0.1 1\n# the end\n",
            free_port(),
            dir.path().display()
        );
        fs::write(&file, &text).unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        let (process, mut wire) = started(writer, &file);
        assert!(wire.line("CONFIG REWRITE").is_ok());
        if writer == "vedette" {
            assert_eq!(fs::read_to_string(&file).unwrap(), text, "an up-to-date file is left unchanged");
        }
        for change in CHANGES {
            let reply = wire.ask(change);
            assert!(reply.error().is_none(), "{change:?}: {reply:?}");
        }
        assert!(wire.line("CONFIG REWRITE").is_ok());
        let asked = |wire: &mut Wire| -> Vec<(String, String)> {
            CHECKED_DIRECTIVES.iter().map(|name| ((*name).to_owned(), value(wire, name))).collect()
        };
        // Redis adds this flag to users loaded from a file.
        let users = |wire: &mut Wire| flat(&wire.line("ACL LIST")).replace("sanitize-payload ", "");
        let (in_force, known) = (asked(&mut wire), users(&mut wire));
        drop(process);
        let written = fs::read_to_string(&file).unwrap();
        if writer == "vedette" {
            assert!(written.starts_with("# whose it is\nport "), "{written}");
            assert!(
                written.contains("\n\n  timeout   77   \nslave-priority 7\nhz 15\nmaxmemory "),
                "{written}"
            );
            assert!(written.contains("\n# the end\n"), "{written}");
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        }
        for program in [writer, reader] {
            let (_process, mut wire) = started(program, &file);
            assert_eq!(asked(&mut wire), in_force, "{program} reads what {writer} wrote:\n{written}");
            assert_eq!(users(&mut wire), known, "{program} reads what {writer} wrote:\n{written}");
        }
    }
}

#[test]
fn password_stored_elsewhere_is_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let (file, secret) = (dir.path().join("server.conf"), dir.path().join("secret"));
    fs::write(&secret, "canary-81\n").unwrap();
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).unwrap();
    let text = format!(
        "port {}\ndir {}\nrequirepass-file {}\n",
        free_port(),
        dir.path().display(),
        secret.display()
    );
    fs::write(&file, &text).unwrap();
    let (_process, mut wire) = started("vedette", &file);
    assert!(wire.line("AUTH canary-81").is_ok());
    assert!(wire.line("CONFIG SET hz 33").is_ok());
    assert!(wire.line("CONFIG REWRITE").is_ok());
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("{text}\n# Generated by CONFIG REWRITE\nhz 33\n"));

    assert!(wire.line("CONFIG SET requirepass canary-82 hz 34").is_ok());
    let reply = flat(&wire.line("CONFIG REWRITE"));
    assert!(
        reply.contains("would take requirepass from requirepass-file") && !reply.contains("canary"),
        "{reply}"
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("{text}\n# Generated by CONFIG REWRITE\nhz 34\n"));
    fs::write(&secret, "canary-82\n").unwrap();
    assert!(wire.line("CONFIG REWRITE").is_ok());
}

#[test]
fn rewrite_fails_as_in_redis_and_suggests_fix() {
    let (ours, theirs) = (crate::support::Process::vedette(&[]), crate::support::Process::redis(&[]));
    for line in ["CONFIG REWRITE", "CONFIG REWRITE now"] {
        assert_eq!(ours.connect().line(line), theirs.connect().line(line));
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.conf");
    fs::write(&file, format!("port {}\ndir {}\n", free_port(), dir.path().display())).unwrap();
    let (_process, mut wire) = started("vedette", &file);
    // As Redis Sentinel sends it: in one transaction with REPLICAOF.
    for line in ["MULTI", "REPLICAOF 127.0.0.1 1", "CONFIG REWRITE"] {
        assert!(wire.line(line).error().is_none());
    }
    let ok = || Reply::Simple("OK".into());
    assert_eq!(wire.line("EXEC"), Reply::Array(vec![ok(), ok()]));
    assert!(fs::read_to_string(&file).unwrap().ends_with("\nreplicaof 127.0.0.1 1\n"));
    fs::remove_file(&file).unwrap();
    let reply = wire.line("CONFIG REWRITE");
    assert!(
        reply.error().is_some_and(|text| text.contains("server.conf: the file no longer exists")),
        "{reply:?}"
    );
    assert!(!file.exists());
}
