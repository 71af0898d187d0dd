//! CLI error output for invalid input and unreachable sentinels.

use std::process::{Command, Output};

fn vedette(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_vedette")).args(args).output().unwrap()
}

fn stderr_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_wrong_command_line_ends_with_status_2() {
    for args in [
        &["frobnicate"][..],
        &["status", "--sentinel", "127.0.0.1:nonsense"],
        &["up", "--sentinels", "0"],
        &["failover", "m", "--at", "tomorrow"],
        &["failover", "m", "--timeout", "0"],
        &["failover", "--timeout", "2m"],
        &["replica", "forget", "m"],
        &["cluster", "drain-shard"],
        &["pause", "m", "--for", "100000d"],
        &[],
    ] {
        let output = vedette(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", stderr_text(&output));
    }
}

#[test]
fn an_unknown_directive_is_named() {
    let output = vedette(&["server", "--prot", "1"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr_text(&output).contains("prot"), "{}", stderr_text(&output));
}

#[test]
fn refused_connection_error_suggests_a_fix() {
    // Bound but not listening: connections are refused, and no other process can take the port.
    let holder = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    holder.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let free = holder.local_addr().unwrap().as_socket().unwrap().to_string();
    let output = vedette(&["status", "--sentinel", &free]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr_text(&output).contains(&free) && stderr_text(&output).contains("--sentinel"),
        "{}",
        stderr_text(&output)
    );
    assert!(output.stdout.is_empty());
}

#[test]
fn check_reports_all_errors_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sentinel.yaml");
    let text = "id: 7\ndir: x\npeers:\n  - { id: 1, address: \"127.0.0.1:26379\" }\nmasters:\n  \
                - { name: \"a b\", address: \"127.0.0.1:6379\", quorum: 5 }\n";
    std::fs::write(&file, text).unwrap();
    let output = vedette(&["check", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    for part in ["id 7", "a b", "quorum"] {
        assert!(stderr_text(&output).contains(part), "{part} is missing: {}", stderr_text(&output));
    }
    // A referenced file that is missing would make startup fail.
    let text = "id: 1\ndir: x\npeers:\n  - { id: 1, address: \"127.0.0.1:26379\" }\nrequirepass-file: /no/such/file\n";
    std::fs::write(&file, text).unwrap();
    let output = vedette(&["check", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr_text(&output).contains("requirepass-file: /no/such/file"), "{}", stderr_text(&output));
    assert!(stderr_text(&output).contains("line 5 column 1: "), "{}", stderr_text(&output));
    let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/sentinel.yaml");
    let output = vedette(&["check", shipped]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr_text(&output));
}

/// If `check` accepted a file that fails at startup, systemd would restart the sentinel in a loop.
#[test]
fn check_and_startup_report_the_same_fatal_errors() {
    let dir = tempfile::tempdir().unwrap();
    let (file, users) = (dir.path().join("sentinel.yaml"), dir.path().join("users.acl"));
    std::fs::write(&users, "user app on +foo\n").unwrap();
    for (extra, args) in [
        ("users: [\"app on +foo\"]".to_owned(), "line 5 column 9: users[0]: user 'app': "),
        (format!("aclfile: {}", users.display()), "users.acl:1: user 'app': "),
        ("bind: 300.1.1.1".to_owned(), "line 5 column 1: bind: '300.1.1.1' is not a valid address"),
        // The name is syntactically invalid, so resolving it needs no DNS query.
        ("bind: \"no!host\"".to_owned(), "line 5 column 1: bind: cannot resolve the name 'no!host'"),
    ] {
        let home = dir.path().join("home");
        let text = format!(
            "id: 1\ndir: {}\npeers:\n  - {{ id: 1, address: \"127.0.0.1:26379\" }}\n{extra}\n",
            home.display()
        );
        std::fs::write(&file, text).unwrap();
        for command in ["check", "sentinel"] {
            let output = vedette(&[command, file.to_str().unwrap()]);
            assert_eq!(output.status.code(), Some(2), "{command} {extra}: {}", stderr_text(&output));
            assert!(stderr_text(&output).contains(args), "{command} {extra}: {}", stderr_text(&output));
        }
        assert!(!home.exists(), "the data directory must not be created");
    }
}

#[test]
fn up_without_free_ports_leaves_no_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["up", "--port-base", "60000"])
        .env("TMPDIR", temporary.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", stderr_text(&output));
    assert!(stderr_text(&output).contains("--port-base"), "{}", stderr_text(&output));
    assert_eq!(std::fs::read_dir(temporary.path()).unwrap().count(), 0);
}

#[test]
fn completions_and_manual_are_printed() {
    let completions = vedette(&["completions", "bash"]);
    assert!(String::from_utf8_lossy(&completions.stdout).contains("_vedette"));
    let manual = vedette(&["man"]);
    assert!(String::from_utf8_lossy(&manual.stdout).contains(".TH vedette"));
    let dir = tempfile::tempdir().unwrap();
    assert!(vedette(&["man", "--dir", dir.path().to_str().unwrap()]).status.success());
    let page = |name: &str| std::fs::read_to_string(dir.path().join(name));
    assert!(page("vedette.1").unwrap().contains("vedette\\-check(1)"));
    assert!(page("vedette-peer-replace.1").unwrap().contains("no\\-wait"));
    assert!(page("vedette-lock-child.1").is_err(), "internal commands have no page");
}

#[test]
fn child_exits_if_its_parent_is_gone() {
    let output = vedette(&["--parent", "1", "status"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_text(&output).contains("parent process 1 is gone"), "{}", stderr_text(&output));
}

/// Environment variables apply only when the command line gives no alternative.
#[test]
fn group_option_overrides_lock_servers_from_environment() {
    let output = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .env("VEDETTE_LOCK_SERVERS", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3")
        .args(["lock", "x", "-n", "--group", "a", "--sentinel", "127.0.0.1:1", "--", "true"])
        .output()
        .unwrap();
    assert_eq!(
        output.status.code(),
        Some(69),
        "expected the exit code for unreachable sentinels: {}",
        stderr_text(&output)
    );
}

/// Parsing it as YAML would echo the whole file, including passwords, in the error.
#[test]
fn sentinel_conf_is_detected_under_any_file_name() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sentinel.conf.bak");
    let text = "port 26379\nsentinel monitor m 127.0.0.1 6379 2\nsentinel auth-pass m hunter2\n";
    std::fs::write(&file, text).unwrap();
    let output = vedette(&["check", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr_text(&output));
}

#[test]
fn help_groups_the_commands_by_task() {
    for flag in ["--help", "-h", "help"] {
        let help = String::from_utf8(vedette(&[flag]).stdout).unwrap();
        for section in
            ["Set up:\n  up ", "Inspect:\n  status ", "Back up and recover:\n  backup ", "Options:\n"]
        {
            assert!(help.contains(section), "{flag} lacks {section:?}:\n{help}");
        }
        assert!(help.contains("\n  completions ") && help.contains("\n  man "), "{help}");
        assert!(!help.contains('\x1b'), "escape codes in a pipe:\n{help}");
    }
}

#[test]
fn health_and_lock_report_a_failure_as_json() {
    let holder = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    holder.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let refusing = holder.local_addr().unwrap().as_socket().unwrap().to_string();

    let health = vedette(&["health", "--timeout", "5s", "proxy", &refusing, "--json"]);
    let report: serde_json::Value = serde_json::from_slice(&health.stdout).unwrap();
    assert_eq!((health.status.code(), report["healthy"].as_bool()), (Some(1), Some(false)));

    let lock = vedette(&["lock", "x", "-n", "--json", "--group", "a", "--sentinel", &refusing, "--", "true"]);
    let report: serde_json::Value = serde_json::from_str(stderr_text(&lock).lines().last().unwrap()).unwrap();
    assert_eq!((lock.status.code(), report["acquired"].as_bool()), (Some(69), Some(false)));
    assert!(lock.stdout.is_empty() && report["exit_status"] == 69, "{report}");
}

#[test]
fn an_archive_may_be_named_by_a_path() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let by_url = vedette(&["archive", "list", &format!("file://{path}"), "--name", "m"]);
    assert_eq!(vedette(&["archive", "list", path, "--archive-name", "m"]), by_url);
    assert!(stderr_text(&vedette(&["archive", "list", "s3:/bucket"])).contains("s3://BUCKET/PREFIX"));
}
