//! Configuration files past a limit, given to every command that reads them.

use super::{head, host, masters};
use crate::support::free_port;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use vedette::base::config::sentinel::parse;
use vedette::sentinel::ledger::GROUPS_MAX;

/// `timeout` ends a daemon that wrongly accepts the file.
fn assert_refused(args: &[&str], expected: &str) {
    let output = Command::new("timeout")
        .args(["60", env!("CARGO_BIN_EXE_vedette")])
        .args(args)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{args:?}: {errors}");
    assert!(errors.contains(expected), "{args:?} should say '{expected}': {errors}");
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", (1..=count).map(item).collect::<Vec<_>>().join(", "))
}

#[test]
fn check_and_startup_name_the_exceeded_yaml_limit() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let replicas = list(129, |n| format!("'{}:{port}'", host(n)));
    let webhooks = list(257, |n| format!("{{ name: w{n}, url: 'http://127.0.0.1:{port}/' }}"));
    let doubling: String = (0..30).map(|n| format!("  - &a{} [*a{n}, *a{n}]\n", n + 1)).collect();
    let secret = write(dir.path(), "secret", &"x".repeat(4097));
    for (rest, expected) in [
        (masters(0..GROUPS_MAX + 1, port), "masters: more than the limit of 2048 groups; give"),
        (
            format!("masters: [{{ name: g, address: '127.0.0.1:{port}', replicas: {replicas} }}]"),
            "limit of 128 replicas",
        ),
        (format!("webhooks: {webhooks}"), "limit of 256 webhooks"),
        (format!("users: {}", list(10_001, |n| format!("u{n}"))), "limit of 10000 users"),
        (format!("masters: {}", "[".repeat(100_000)), "line 5 column 41: lists and maps are nested deeper"),
        (format!("masters:\n{}x", "- ".repeat(100_000)), "limit of 32 levels"),
        (format!("users: [&a '{}'{}]", "x".repeat(100_000), ",*a".repeat(20_000)), "limit of 16 MiB"),
        (format!("users:\n  - &a0 x\n{doubling}"), "limit of 300000 keys and values"),
        ("users: &a [*a]".to_owned(), "contains it"),
        ("users: [&a one, &a two, &b three, *a]".to_owned(), "defined twice"),
    ] {
        let file = write(dir.path(), "sentinel.yaml", &format!("{}{rest}\n", head(dir.path(), port)));
        assert_refused(&["check", &file], expected);
        assert_refused(&["sentinel", &file], expected);
    }
    let file = write(
        dir.path(),
        "sentinel.yaml",
        &format!("{}requirepass-file: {secret}\n", head(dir.path(), port)),
    );
    assert_refused(&["check", &file], "limit of 4096 bytes");
    let peers = list(33, |n| format!("{{ id: {n}, address: '{}:{port}' }}", host(n)));
    let file = write(dir.path(), "sentinel.yaml", &format!("id: 1\ndir: /x\npeers: {peers}\n"));
    assert_refused(&["check", &file], "limit of 32 sentinels");
}

#[test]
fn a_file_at_the_group_limit_may_share_settings_through_an_alias() {
    let groups = masters(1..GROUPS_MAX, 1).replace(" }", ", rename-commands: *names }");
    let first =
        "  - { name: g0, address: '127.0.0.1:1', quorum: 1, rename-commands: &names { CONFIG: c } }\n";
    let config =
        parse(&format!("{}{}", head(Path::new("/x"), 2), groups.replacen('\n', &format!("\n{first}"), 1)));
    let masters = config.unwrap().masters;
    assert_eq!(masters.len(), GROUPS_MAX);
    assert!(masters.iter().all(|master| master.rename_commands["CONFIG"] == "c"));
}

#[test]
fn truncated_error_list_is_marked() {
    let unknown: String = (0..60).map(|n| format!("key{n}: 1\n")).collect();
    let errors = parse(&format!("{}{unknown}", head(Path::new("/x"), 2))).unwrap_err();
    assert_eq!(errors.len(), 51);
    assert!(errors[50].message.contains("was not checked"), "{errors:?}");
}

#[test]
fn a_sentinel_conf_has_the_same_limits() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let monitor = |name: &str, n| format!("sentinel monitor {name} {} {port} 1\n", host(n));
    let replicas: String =
        (1..=129).map(|n| format!("sentinel known-replica g {} {port}\n", host(n))).collect();
    let peers = format!("1=127.0.0.1:{port}");
    for (groups, expected) in [
        ((0..=GROUPS_MAX).map(|n| monitor(&format!("g{n}"), n)).collect(), "limit of 2048 groups"),
        (format!("{}{replicas}", monitor("g", 0)), "limit of 128 replicas"),
        (monitor(&"g".repeat(129), 0), "limit of 128 bytes"),
        (format!("{}{}", monitor("a", 0), monitor("b", 0)), "'a' already watches"),
    ] {
        let text = format!("port {port}\nbind 127.0.0.1\ndir {}\n{groups}", dir.path().display());
        let file = write(dir.path(), "sentinel.conf", &text);
        assert_refused(&["check", &file], expected);
        assert_refused(&["import", &file, "--id", "1", "--peers", &peers], expected);
        assert_refused(&["sentinel", &file, "--id", "1", "--peers", &peers], expected);
    }
}

#[test]
fn an_oversized_file_is_not_read_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let file = write(dir.path(), "huge", "");
    // Sparse, and more than any test machine could hold in memory.
    fs::File::options().write(true).open(&file).unwrap().set_len(1 << 40).unwrap();
    for args in
        [&["check", &file][..], &["import", &file], &["sentinel", &file], &["agent", "--config", &file]]
    {
        assert_refused(args, "limit of 4 MiB");
    }
    assert_refused(&["server", &file], "limit of 16 MiB");
}

#[test]
fn exponential_includes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut file = write(dir.path(), "0.conf", "hz 10\n");
    for level in 1..12 {
        file = write(dir.path(), &format!("{level}.conf"), &format!("include {file}\n").repeat(10));
    }
    assert_refused(&["server", &file], "limit of 4096 configuration files");
}

#[test]
fn a_start_without_a_descriptor_for_each_server_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let file =
        write(dir.path(), "sentinel.yaml", &format!("{}{}", head(dir.path(), port), masters(0..200, port)));
    let script = "ulimit -n 128 && exec timeout 60 \"$0\" sentinel \"$1\"";
    let output =
        Command::new("sh").args(["-c", script, env!("CARGO_BIN_EXE_vedette"), &file]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{errors}");
    assert!(errors.contains("200 configured servers") && errors.contains("ulimit -n"), "{errors}");
}
