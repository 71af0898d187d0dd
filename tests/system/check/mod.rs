//! `vedette check`: recognition of files, and findings that depend on this host. `units` compares its verdict
//! with that of a real systemd.

use crate::support::{Authority, external, require};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

const SENTINEL: &str = "id: 1\ndir: DIR/state\npeers: [{ id: 1, address: \"127.0.0.1:26379\" }]\n";
const AGENT: &str = "group: m\nserver: 127.0.0.1:6379\nsentinels: [\"127.0.0.1:26379\"]\n";

/// Writes a file, with `DIR` replaced by its directory, and returns its path.
fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text.replace("DIR", dir.to_str().unwrap())).unwrap();
    dir.join(name).display().to_string()
}

/// Runs in a network namespace in which the only addresses are loopback and 10.0.0.1.
fn check(args: &[&str]) -> (i32, String) {
    require(&["ip"]);
    let script = "ip link set lo up && ip address add 10.0.0.1/32 dev lo && exec \"$0\" check \"$@\"";
    let output = external("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", script, env!("CARGO_BIN_EXE_vedette")])
        .args(args)
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

#[track_caller]
fn assert_finds(dir: &Path, text: &str, status: i32, expected: &[&str]) {
    let (found_status, output) = check(&[&write(dir, "file", text)]);
    assert_eq!(found_status, status, "{text}\n{output}");
    for part in expected {
        assert!(output.contains(part), "'{part}' is missing:\n{text}\n{output}");
    }
    assert!(!expected.is_empty() || !output.contains(": warning: "), "{text}\n{output}");
}

#[test]
fn files_are_recognized_by_content() {
    let dir = tempfile::tempdir().unwrap();
    let files = [
        ("a", SENTINEL, "sentinel", true),
        ("b", "sentinel monitor m 127.0.0.1 6379 2\n", "sentinel", true),
        ("c", "port 6379\nappendonly yes\n", "server", true),
        ("for-sentinel.conf", "appendonly yes\n", "server", true),
        ("d", AGENT, "agent", true),
        ("e", "group: m\nserver: [\n", "agent", false),
        ("f", "port 6379\nappendonly perhaps\n", "server", false),
        ("g", "sentinels: [\"127.0.0.1:26379\"]\n", "cli", true),
        ("h", "sentinels: [\"127.0.0.1:26379\"]\npassword-file: none\n", "cli", false),
    ];
    let paths = files.map(|(name, text, ..)| write(dir.path(), name, text));
    let args: Vec<&str> = paths.iter().map(String::as_str).chain(["/no/such/file", "--json"]).collect();
    let (status, output) = check(&args);
    assert_eq!(status, 2, "{output}");
    let reports: Vec<Value> = serde_json::from_str(&output).unwrap();
    for (report, (_, _, kind, valid)) in reports.iter().zip(files) {
        assert!(report["kind"] == kind && report["valid"] == valid, "{report}");
    }
    assert_eq!(reports[6]["errors"][0]["line"], 2, "{output}");
    assert!(reports[9]["kind"].is_null() && reports[9]["valid"] == false, "{output}");
    let shipped =
        ["sentinel.yaml", "agent.yaml"].map(|name| format!("{}/{name}", env!("CARGO_MANIFEST_DIR")));
    let (status, output) = check(&[&shipped[0], &shipped[1]]);
    assert_eq!((status, output.matches(": valid: ").count()), (0, 2), "{output}");
}

#[test]
fn listen_addresses_are_compared_with_the_host_and_the_password() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "pass", "secret\n");
    for (start, colon) in [(SENTINEL, ":"), ("port 6379\n", "")] {
        let password = format!("requirepass-file{colon} DIR/pass\n");
        let open = format!("protected-mode{colon} no\n");
        let cases: [(&str, &str, i32, &[&str]); 7] = [
            ("127.0.0.1 10.0.0.1", &password, 0, &[]),
            ("127.0.0.1 -10.0.0.2", &password, 0, &[]),
            ("127.0.0.1 10.0.0.2", &password, 2, &["line ", "this host has no address 10.0.0.2"]),
            ("10.0.0.1", &password, 0, &["no loopback address", "(1 warning)"]),
            ("0.0.0.0", "", 0, &["refuses every remote client", "requirepass-file"]),
            ("0.0.0.0", &open, 0, &["full access"]),
            ("10.0.0.1", "", 2, &["refuses every client", "requirepass-file"]),
        ];
        for (bind, extra, status, expected) in cases {
            assert_finds(dir.path(), &format!("{start}bind{colon} {bind}\n{extra}"), status, expected);
        }
    }
    assert_finds(dir.path(), "bind 0.0.0.0\nuser default on >secret +@all\n", 0, &[]);
    assert_finds(dir.path(), &format!("{SENTINEL}bind: 0.0.0.0\nusers: [\"default off\"]\n"), 0, &[]);
    assert_finds(dir.path(), &format!("{SENTINEL}http: 10.0.0.2:80\n"), 2, &["http: this host has no"]);
}

#[test]
fn unusable_files_and_directories_are_reported_with_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write(dir, "empty", "\n");
    write(dir, "pass", "a long secret\n");
    fs::set_permissions(write(dir, "run", "#!/bin/sh\n"), fs::Permissions::from_mode(0o700)).unwrap();
    let text = format!(
        "{SENTINEL}cluster-secret-file: DIR/none\nrequirepass-file: DIR/empty\n\
         sentinel-pass-file: /run/credentials/of-a-unit/pass\n\
         hooks: {{ pre-failover: {{ program: DIR/pass }}, post-failover: {{ program: DIR/run }} }}\n\
         masters: [{{ name: m, address: \"127.0.0.1:2\", quorum: 1, auth-pass-file: DIR/pass, \
         notification-script: DIR/none, client-reconfig-script: DIR/run }}]\n\
         webhooks: [{{ name: w, url: \"http://127.0.0.1/\", secret-file: DIR/pass, ca-file: DIR/none, \
         header-files: {{ X-Key: DIR/none }} }}]\n"
    );
    let (_, output) = check(&["--json", &write(dir, "file", &text)]);
    let reports: Value = serde_json::from_str(&output).unwrap();
    let errors = reports[0]["errors"].as_array().unwrap();
    let expected = [
        ("cluster-secret-file", "does not exist"),
        ("requirepass-file", "empty"),
        ("hooks.pre-failover.program", "chmod"),
        ("masters[0].notification-script", "does not exist"),
        ("webhooks[0].ca-file", "does not exist"),
        ("webhooks[0].header-files.X-Key", "does not exist"),
    ];
    assert_eq!(errors.len(), expected.len(), "{output}");
    for (error, (key, part)) in errors.iter().zip(expected) {
        assert!(error["key"] == key && error["message"].as_str().unwrap().contains(part), "{error}");
    }
    assert_finds(dir, &SENTINEL.replace("state", "pass/state"), 2, &["dir: ", "is not a directory"]);
    assert_finds(dir, "dir DIR/none\n", 2, &["line 1: dir: ", "does not exist"]);
    assert_finds(dir, "logfile DIR/none/log\n", 2, &["logfile: ", "does not exist"]);
    assert_finds(dir, "requirepass-file DIR/empty\n", 2, &["requirepass-file: ", "is empty"]);
    assert_finds(dir, "tls-key-file DIR/none\n", 0, &[]);
    assert_finds(dir, &format!("{AGENT}auth-pass-file: DIR/none\n"), 2, &["line 4 ", "does not exist"]);
}

#[test]
fn missing_passwords_for_data_servers_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let server = write(dir.path(), "server", "requirepass hunter2\nreplicaof 127.0.0.1 6380\n");
    let masters = "masters: [{ name: m, address: \"127.0.0.1:6379\", quorum: 1 }]\n";
    let sentinel = write(dir.path(), "sentinel", &format!("{SENTINEL}{masters}"));
    let (status, output) = check(&[&sentinel, &server]);
    assert_eq!(status, 0, "{output}");
    assert!(output.contains("masters[0].auth-pass-file: not set"), "{output}");
    assert!(output.contains("masterauth-file: not set") && !output.contains("hunter2"), "{output}");
}

#[test]
fn certificates_are_compared_with_their_key_the_date_and_the_host() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "fleet");
    authority.issue("good");
    authority.issue_for("old", &["127.0.0.1"], 2002);
    authority.issue_for("other", &["10.0.0.2"], 2090);
    let files = |colon: &str, certificate: &str, key: &str| {
        format!(
            "tls-cert-file{colon} DIR/{certificate}.crt\ntls-key-file{colon} DIR/{key}.key\n\
             tls-ca-cert-file{colon} DIR/fleet-ca.crt\n"
        )
    };
    for (start, colon) in [(SENTINEL, ":"), ("", "")] {
        let cases: [(u16, &str, &str, i32, &[&str]); 5] = [
            (0, "good", "good", 0, &[]),
            (0, "good", "other", 2, &["the key does not belong to the certificate"]),
            (0, "old", "old", 2, &["has expired"]),
            (7000, "old", "old", 0, &["has expired"]),
            (0, "other", "other", 0, &["is for 10.0.0.2, not for "]),
        ];
        for (port, certificate, key, status, expected) in cases {
            let files = files(colon, certificate, key);
            let text = format!("{start}port{colon} {port}\ntls-port{colon} 7001\n{files}");
            assert_finds(dir.path(), &text, status, expected);
        }
    }
    let agent = format!("{AGENT}tls-server: yes\n{}", files(":", "good", "other"));
    assert_finds(dir.path(), &agent, 2, &["the key does not belong to the certificate"]);
}

#[test]
fn verdicts_on_installed_files_agree_with_systemd() {
    require(&["root", "systemd", "ip", "redis-cli", "openssl"]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(root.join("tests/lab/sandbox"))
        .arg(root.join("systemd"))
        .args(["300", "tests/system/check/units", env!("CARGO_BIN_EXE_vedette")])
        .current_dir(root)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("all verdicts agree"), "{text}");
}

#[test]
fn check_and_import_report_the_dir_of_the_redis_sample() {
    let dir = tempfile::tempdir().unwrap();
    let text = "bind 127.0.0.1\ndir /tmp\nsentinel monitor m 127.0.0.1 6379 1\n";
    assert_finds(dir.path(), text, 0, &["warning: ", "the system empties /tmp"]);
    let file = write(dir.path(), "sentinel.conf", text);
    let output = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["import", &file, "--id", "1", "--peers", "1=127.0.0.1:26379"])
        .output()
        .unwrap();
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && notes.contains("note: dir: the system empties /tmp"), "{notes}");
}
