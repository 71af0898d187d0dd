//! Which servers get the data password of the sentinels' file, and what the applications' user may do.

use super::flat;
use super::one::{TestSentinel, sentinel};
use crate::support::{Ended, Process, Wire, eventually, free_ports, vedette};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use vedette::base::config::sentinel::parse;

const PASSWORD: &str = "fleet-password";
/// Reaches a server on loopback, but is no address that the sentinels know as theirs.
const ELSEWHERE: &str = "::ffff:127.0.0.1";

/// It would accept the fleet's login, so a sentinel that it refuses has not sent that.
fn server() -> Process {
    Process::redis(&["--requirepass", PASSWORD])
}

fn key_with_file(dir: &Path, key: &str, secret: &str) -> String {
    fs::write(dir.join(key), secret).unwrap();
    format!("{key}: {}\n", dir.join(key).display())
}

fn secrets(dir: &Path) -> String {
    key_with_file(dir, "auth-pass-file", PASSWORD)
        + &key_with_file(dir, "cluster-secret-file", "the first cluster secret")
}

fn group_in_file(name: &str, server: &Process) -> String {
    format!("masters: [{{ name: {name}, address: \"[{ELSEWHERE}]:{}\", quorum: 1 }}]\n", server.port)
}

fn ok(one: &TestSentinel, words: &[&str]) {
    eventually(&words.join(" "), || one.ask(words).is_some_and(|reply| reply.is_ok()));
}

fn monitor(one: &TestSentinel, name: &str, host: &str, server: &Process) {
    ok(one, &["SENTINEL", "MONITOR", name, host, &server.port.to_string(), "1"]);
}

#[track_caller]
fn assert_logs_in(one: &TestSentinel, name: &str, expected: bool) {
    let mut situation = String::new();
    eventually("the server has answered", || {
        let status: serde_json::Value = serde_json::from_str(&one.status()).unwrap_or_default();
        let group = status["groups"].as_array().into_iter().flatten().find(|group| group["name"] == name);
        situation = group.and_then(|group| group["situation"].as_str()).unwrap_or_default().to_owned();
        situation == "no-replicas" || (situation == "master-refuses-us" && !expected)
    });
    assert_eq!(situation == "no-replicas", expected, "{name}");
}

fn run(one: &TestSentinel, words: &str) -> Ended {
    let mut command = Command::new(vedette());
    command.args(words.split(' ')).args(["--sentinel", &format!("127.0.0.1:{}", one.port)]);
    command.env("VEDETTE_CLI_CONFIG", "").stdout(std::process::Stdio::piped());
    Ended::of(command.stderr(std::process::Stdio::piped()).spawn().unwrap())
}

#[test]
fn a_group_outside_the_fleet_gets_only_its_own_password() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(1));
    let (near, far, own) = (server(), server(), Process::redis(&["--requirepass", "own"]));
    let mut one = sentinel(dir.path(), 1, &ports, &secrets(dir.path()));
    monitor(&one, "near", "127.0.0.1", &near);
    assert_logs_in(&one, "near", true);
    let ended = run(&one, &format!("group add far [{ELSEWHERE}]:{} --timeout 2", far.port));
    assert!(ended.code == Some(1) && ended.stderr.contains("only to the fleet's hosts"), "{ended:?}");

    let file = dir.path().join("own.pass");
    fs::write(&file, "own").unwrap();
    let add = format!("group add own [{ELSEWHERE}]:{} --auth-pass-file {}", own.port, file.display());
    assert_eq!(run(&one, &add).code, Some(0));
    ok(&one, &["SENTINEL", "SET", "far", "auth-pass", "wrong"]);
    ok(&one, &["SENTINEL", "SET", "far", "auth-pass", ""]);
    let mut admin = own.connect();
    assert!(admin.line("AUTH own").is_ok());
    let status =
        format!("rotate status --server-password-file {}", dir.path().join("auth-pass-file").display());
    run(&one, &status);
    assert_eq!(flat(&admin.line("ACL LOG")), "", "it was sent another password");

    // The sentinel falls back to its file for a password that it can no longer decrypt.
    assert!(admin.ask(&["CONFIG", "SET", "requirepass", PASSWORD]).is_ok());
    ok(&one, &["SENTINEL", "SET", "near", "auth-pass", PASSWORD]);
    one.process.kill();
    key_with_file(dir.path(), "cluster-secret-file", "the second cluster secret");
    one.process.start();
    for (name, logs_in) in [("near", true), ("far", false), ("own", false)] {
        assert_logs_in(&one, name, logs_in);
    }
    assert!(!one.process.log().contains("'far' cannot be decrypted"));
}

#[test]
fn the_hosts_in_the_file_belong_to_the_fleet() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(1));
    let (early, beside) = (server(), server());
    let mut one = sentinel(dir.path(), 1, &ports, &key_with_file(dir.path(), "auth-pass-file", PASSWORD));
    // The chart adds a shard before the sentinels have restarted with the file that names it.
    monitor(&one, "early", ELSEWHERE, &early);
    assert_logs_in(&one, "early", false);
    one.process.kill();
    let text = key_with_file(dir.path(), "auth-pass-file", PASSWORD) + &group_in_file("early", &early);
    let one = sentinel(dir.path(), 1, &ports, &text);
    assert_logs_in(&one, "early", true);
    monitor(&one, "beside", ELSEWHERE, &beside);
    assert_logs_in(&one, "beside", true);

    for name in ["early", "beside"] {
        ok(&one, &["SENTINEL", "REMOVE", name]);
    }
    let config = dir.path().join("sentinel-1.yaml");
    let edited = fs::read_to_string(&config).unwrap().replace("name: early", "name: applied");
    fs::write(config, edited).unwrap();
    assert_eq!(run(&one, "config apply").code, Some(0));
    assert_logs_in(&one, "applied", true);
}

#[test]
fn a_group_outside_the_fleet_does_not_get_its_user() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(1));
    let far = Process::redis(&["--requirepass", "own"]);
    let one = sentinel(dir.path(), 1, &ports, &(secrets(dir.path()) + "auth-user: watch\n"));
    monitor(&one, "far", ELSEWHERE, &far);
    ok(&one, &["SENTINEL", "SET", "far", "auth-pass", "own"]);
    assert_logs_in(&one, "far", true);
}

#[test]
fn the_applications_user_of_init_may_only_look_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut init = Command::new(vedette());
    let output = init.args(["init", "--hosts", "a,b,c"]).current_dir(dir.path()).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.contains("secrets/sentinel-app.pass") && !output.contains("sentinel.pass"), "{output}");
    let read = |name: &str| fs::read_to_string(dir.path().join("vedette-fleet/b").join(name)).unwrap();
    let (password, users) =
        (read("secrets/sentinel-app.pass"), parse(&read("sentinel-2.yaml")).unwrap().users);
    let master = Process::redis(&[]);
    let text = format!("users: [{:?}]\n{}", users[0].0, group_in_file("m", &master));
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    assert_logs_in(&one, "m", true);

    let mut app = Wire::connect(one.port);
    let hello = format!("HELLO 2 AUTH app {} SETNAME shop", password.trim());
    for line in [
        &hello,
        "CLIENT SETINFO lib-name any",
        "CLIENT SETNAME shop",
        "CLIENT ID",
        "PING",
        "ROLE",
        "INFO",
        "COMMAND COUNT",
        "SENTINEL GET-MASTER-ADDR-BY-NAME m",
        "SENTINEL GET-PRIMARY-ADDR-BY-NAME m",
        "SENTINEL MASTER m",
        "SENTINEL MASTERS",
        "SENTINEL PRIMARIES",
        "SENTINEL REPLICAS m",
        "SENTINEL SLAVES m",
        "SENTINEL SENTINELS m",
        "SUBSCRIBE +switch-master",
        "PSUBSCRIBE *",
        "UNSUBSCRIBE",
        "PUNSUBSCRIBE",
    ] {
        let reply = app.line(line);
        assert!(reply.error().is_none(), "{line}: {reply:?}");
    }

    // A new command or subcommand of the sentinel must be refused until it is listed here.
    let mut admin = Wire::connect(one.port);
    let commands = flat(&admin.line("COMMAND LIST"));
    assert!(commands.contains("sentinel|monitor"), "{commands}");
    let is_allowed = |name: &&str| {
        let request = |count| format!("ACL DRYRUN app {}{}", name.replace('|', " "), " x".repeat(count));
        (0..6).any(|count| admin.line(&request(count)).is_ok())
    };
    let allowed = BTreeSet::from_iter(commands.split_whitespace().filter(is_allowed));
    let expected = "auth client|getname client|getredir client|help client|id client|info client|no-touch \
        client|reply client|setinfo client|setname command command|count command|docs command|getkeys \
        command|help command|info command|list echo hello info ping psubscribe punsubscribe quit reset role \
        select sentinel|ckquorum sentinel|get-master-addr-by-name sentinel|get-primary-addr-by-name \
        sentinel|master sentinel|masters sentinel|primaries sentinel|primary sentinel|replicas \
        sentinel|sentinels sentinel|slaves subscribe unsubscribe";
    assert_eq!(allowed, BTreeSet::from_iter(expected.split_whitespace()));
}
