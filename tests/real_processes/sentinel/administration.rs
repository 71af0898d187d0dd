//! The day-two commands on a running fleet: lists of sentinels, cli.yaml, `config`, `group` and `replica`.

use crate::support::ReadSome;
use crate::support::fleet::{Daemon, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port, vedette};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Runs `vedette` with this cli.yaml. Returns the exit status, stdout and stderr.
fn run_with(defaults: &Path, line: &str) -> (i32, String, String) {
    let args = line.split(' ');
    let output = Command::new(vedette()).args(args).env("VEDETTE_CLI_CONFIG", defaults).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn addresses(fleet: &Fleet) -> Vec<String> {
    fleet.sentinels.iter().map(|sentinel| format!("127.0.0.1:{}", sentinel.port)).collect()
}

fn run(fleet: &Fleet, line: &str) -> (i32, String, String) {
    run_with(Path::new(""), &format!("{line} --sentinel {}", addresses(fleet).join(",")))
}

/// Asserts the exit status and parts of the output. Returns the output.
#[track_caller]
fn expect(fleet: &Fleet, line: &str, status: i32, parts: &[&str]) -> String {
    let (code, stdout, stderr) = run(fleet, line);
    let output = stdout + &stderr;
    assert!(code == status && parts.iter().all(|part| output.contains(part)), "{line}: {code}\n{output}");
    output
}

#[track_caller]
fn json(fleet: &Fleet, line: &str) -> Value {
    let (_, stdout, stderr) = run(fleet, &format!("{line} --json"));
    serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{line}: {error}\n{stdout}{stderr}"))
}

fn file(fleet: &Fleet, id: usize) -> PathBuf {
    fleet.dir.path().join(format!("sentinel-{id}.yaml"))
}

fn edit(fleet: &Fleet, ids: &[usize], change: impl Fn(String) -> String) {
    for id in ids {
        fs::write(file(fleet, *id), change(fs::read_to_string(file(fleet, *id)).unwrap())).unwrap();
    }
}

/// Starts a server outside the fleet's group.
fn lone_server(fleet: &Fleet, extra: &[&str]) -> Daemon {
    let port = free_port();
    let dir = fleet.dir.path().join(format!("lone-{port}"));
    fs::create_dir(&dir).unwrap();
    let args = ["server", "--port", &port.to_string(), "--dir", dir.to_str().unwrap()].map(str::to_owned);
    let mut server = Daemon::new("lone".into(), port, vedette(), args.to_vec(), dir.join("log"));
    server.add_arguments(extra);
    server.start();
    server
}

#[test]
fn settings_are_compared_set_and_applied() {
    let fleet = Fleet::start();
    edit(&fleet, &[1, 2, 3], |text| format!("blast-radius-percent: 0\n{text}"));
    expect(&fleet, "config diff", 0, &["match"]);
    expect(&fleet, "config apply", 0, &["Nothing to change"]);
    expect(&fleet, "config set mymaster parallel-syncs 3", 0, &["parallel-syncs 1 -> 3", "sentinel-3.yaml"]);
    expect(&fleet, "config set blast-radius-percent 60", 0, &["0 -> 60"]);
    expect(&fleet, "config diff", 1, &["mymaster parallel-syncs", "blast-radius-percent"]);
    expect(&fleet, "config show mymaster", 0, &["DIFFERS: 1"]);
    fleet.wait("a healthy status warns about all files", DEADLINE, || {
        let (code, text, _) = run(&fleet, "status");
        code == 0 && text.contains("sentinels 1, 2, 3: blast-radius-percent, mymaster parallel-syncs")
    });
    assert_eq!(json(&fleet, "status")["config_files"][2]["differences"][1]["replicated"], "3");

    for (words, part) in [
        ("mymaster mode brave", "safe or available"),
        ("mymaster quorum 4", "never be reached"),
        ("mymaster auth-pass hunter2", "--auth-pass-file"),
        ("mymaster tls yes", "per sentinel"),
        ("port 7", "per sentinel"),
        ("mymaster quorum", "each of its keys with a value"),
        ("nobody quorum 1", "no group is named"),
    ] {
        assert!(!expect(&fleet, &format!("config set {words}"), 2, &[part]).contains("hunter2"));
    }

    // The sentinels see edits without a restart.
    edit(&fleet, &[2], |text| text.replace("parallel-syncs: 1", "parallel-syncs: 2"));
    expect(&fleet, "config diff", 1, &["2 (sentinel 2)", "1 (sentinel 1, 3)"]);
    expect(&fleet, "config apply", 1, &["does not agree", "Nothing was changed"]);
    edit(&fleet, &[1, 3], |text| text.replace("parallel-syncs: 1", "parallel-syncs: 2"));
    expect(&fleet, "config apply --dry-run", 0, &["3 -> 2", "dry run"]);
    assert_eq!(json(&fleet, "config apply")["changes"].as_array().unwrap().len(), 2);
    expect(&fleet, "config diff", 0, &[]);
    assert_eq!(fleet.group_field(fleet.sentinels[fleet.leader()].port, "parallel-syncs"), "2");
    edit(&fleet, &[1], |text| text + "lease-milliseconds: 600\n");
    expect(&fleet, "config diff", 0, &["Restart sentinel 1", "lease-milliseconds"]);
    expect(&fleet, "status", 0, &["config-file", "Restart sentinel 1"]);
    edit(&fleet, &[3], |text| text + "colour: red\n");
    expect(&fleet, "config diff", 1, &["A restart would fail", "sentinel-3.yaml"]);

    // A local file: its master address is ignored, and the new name of a command stays secret.
    let local = fleet.dir.path().join("local.yaml");
    let master = format!("127.0.0.1:{}", fleet.master().unwrap());
    let text = fs::read_to_string(file(&fleet, 2)).unwrap().replace(&master, "127.0.0.1:1");
    fs::write(&local, text + "    rename-commands: { OBJECT: s3cr3t }\n").unwrap();
    let applied = expect(&fleet, &format!("config apply {}", local.display()), 0, &["rename-command"]);
    expect(&fleet, &format!("config diff {}", local.display()), 0, &[]);
    let shown = json(&fleet, "config show");
    assert_eq!(shown["replicated"]["groups"][GROUP]["address"], master);
    assert!(!format!("{applied}{shown}").contains("s3cr3t"));
    expect(&fleet, &format!("config apply {}", file(&fleet, 2).display()), 0, &["Nothing to change"]);
    fs::write(&local, fs::read_to_string(&local).unwrap().replace("OBJECT: s3cr3t", "")).unwrap();
    expect(&fleet, &format!("config apply {}", local.display()), 0, &["-> (none)"]);
}

#[test]
fn a_key_that_no_file_names_keeps_its_value_until_it_is_unset() {
    let fleet = Fleet::start();
    let get = |key: &str| run(&fleet, &format!("config get {key}")).1.trim_end().to_owned();
    let changes = [("durability", "sync"), ("max-loss-bytes", "1000"), ("blast-radius-percent", "60")];
    let defaults = changes.map(|(key, _)| get(key));
    for (key, value) in changes {
        assert!(!expect(&fleet, &format!("config set {key} {value}"), 0, &[]).contains("differs"));
    }
    expect(&fleet, "config diff", 0, &["match"]);
    expect(&fleet, "config show mymaster", 0, &["not in the file"]);
    assert!(!run(&fleet, "status").1.contains("settings differ"));

    edit(&fleet, &[1, 2, 3], |text| text.replace("parallel-syncs: 1", "parallel-syncs: 2"));
    assert_eq!(json(&fleet, "config apply")["changes"].as_array().unwrap().len(), 1);
    expect(&fleet, &format!("config apply {}", file(&fleet, 1).display()), 0, &["Nothing to change"]);
    for ((key, value), default) in changes.iter().zip(defaults) {
        expect(&fleet, &format!("config unset {key}"), 0, &[&format!("{value} -> {default}")]);
    }
    expect(&fleet, "config set parallel-syncs 3", 0, &["differs"]);
    expect(&fleet, "config unset mymaster parallel-syncs", 0, &["3 -> 2"]);
    expect(&fleet, "config unset parallel-syncs maxmemory", 2, &["separate commands"]);
}

#[test]
fn settings_need_no_name_and_doubtful_values_give_a_warning() {
    let fleet = Fleet::start();
    let is_read = |words: &str, value: &str| {
        fleet.wait(words, DEADLINE, || run(&fleet, &format!("config get {words}")).1 == format!("{value}\n"));
    };
    expect(&fleet, "config set mymaster down-after-milliseconds 0", 2, &["from 1 to 86400000"]);
    expect(
        &fleet,
        "config set mymaster failover-timeout 50",
        0,
        &["do not copy this value to sentinel.yaml", "-> 50"],
    );
    let apply = format!("vedette config apply --sentinel {}", addresses(&fleet).join(","));
    expect(&fleet, "config set failover-timeout 7m", 0, &["-> 420000", &apply]);
    is_read("failover-timeout", "420000");
    is_read("blast-radius-percent", "0");

    expect(&fleet, "config set prefer-zone north", 0, &["zones: none", "(none) -> north"]);
    let zones = format!("zones=127.0.0.1:{}=east", fleet.master().unwrap());
    expect(&fleet, &format!("config set {zones} prefer-zone=east"), 0, &["prefer-zone north -> east"]);
    expect(&fleet, "config set prefer-zone west", 0, &["zones: east"]);
    let output = expect(&fleet, "config set prefer-zone east return-to-zone-after 5s", 0, &["-> 5000"]);
    assert!(!output.contains("warning"), "{output}");

    expect(&fleet, "config get maxmemory", 1, &["each server uses its own"]);
    expect(&fleet, "config set mymaster maxmemory=2gb", 0, &["In force on"]);
    is_read("mymaster maxmemory", "2147483648");
    assert_eq!(json(&fleet, "config get")["values"]["prefer-zone"], "east");
    expect(&fleet, "config unset maxmemory", 0, &["from their start"]);
    expect(&fleet, "config get mymaster colour", 2, &["no replicated setting"]);
}

#[test]
fn groups_are_added_and_stay_removed() {
    let secrets = tempfile::tempdir().unwrap();
    let path = |name: &str| secrets.path().join(name).display().to_string();
    for name in ["cluster-secret-of-the-test", "own-password"] {
        fs::write(path(name), format!("{name}\n")).unwrap();
    }
    let extra = format!("cluster-secret-file: {}\n", path("cluster-secret-of-the-test"));
    let mut fleet = Fleet::builder().nodes(2).extra(extra).start();
    let (open, locked) = (lone_server(&fleet, &[]), lone_server(&fleet, &["--requirepass", "own-password"]));

    let add = format!("group add locked 127.0.0.1:{}", locked.port);
    fleet.wait("the missing password is explained", DEADLINE, || {
        let (code, _, error) = run(&fleet, &format!("{add} --timeout 0"));
        code == 1 && error.contains("--auth-pass-file")
    });
    let line = format!("{add} --auth-pass-file {} --set parallel-syncs=2", path("own-password"));
    expect(&fleet, &line, 0, &["The master is up"]);
    assert!(
        !expect(&fleet, "config show locked", 0, &["auth-pass", "not in the file"]).contains("own-password")
    );
    expect(&fleet, "group add locked 127.0.0.1:1", 2, &["already exists"]);

    let entry =
        format!("masters:\n  - {{ name: open, address: \"127.0.0.1:{}\", mode: available }}\n", open.port);
    edit(&fleet, &[1, 2, 3], |text| text.replace("masters:\n", &entry));
    expect(&fleet, "config diff", 1, &["open is in the file, but is not monitored"]);
    expect(&fleet, "config apply", 0, &["open: added", "mode safe -> available"]);
    expect(&fleet, "group list", 0, &["locked", "mymaster", "open"]);
    expect(&fleet, "group remove open", 2, &["--yes"]);
    expect(&fleet, "group remove open --yes", 0, &["Also delete it from"]);
    expect(&fleet, "config apply", 0, &["was removed"]);

    // A leader that starts with the edited file must not import the group again.
    fleet.sentinels.iter_mut().for_each(Daemon::kill);
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.await_ready(1);
    expect(&fleet, "config set mymaster parallel-syncs 1", 0, &["already"]);
    expect(&fleet, "config diff", 1, &["open was removed"]);
    expect(&fleet, "config apply --restore-removed", 0, &["open: added"]);
}

#[test]
fn a_new_group_of_bundled_servers_gets_the_host_timeout_of_the_others() {
    let fleet = Fleet::builder().nodes(2).extra("    host-timeout-milliseconds: 1500\n".to_owned()).start();
    let get = |name: &str| run(&fleet, &format!("config get {name} host-timeout-milliseconds")).1;
    fleet.wait("the setting is stored", DEADLINE, || get("mymaster").trim() == "1500");
    for (name, options, expected) in
        [("usual", "", "1500"), ("slow", " --set down-after-milliseconds=9000", "0")]
    {
        let server = lone_server(&fleet, &[]);
        expect(&fleet, &format!("group add {name} 127.0.0.1:{}{options}", server.port), 0, &["added"]);
        fleet.wait("the new group has its value", DEADLINE, || get(name).trim() == expected);
    }
}

#[test]
fn status_counts_only_the_commands_of_clients() {
    let fleet = Fleet::start();
    fleet.wait("an idle fleet shows no commands", DEADLINE, || {
        run(&fleet, "status").1.contains("commands/s 0\n")
    });
}

#[test]
fn one_stopped_replica_is_forgotten() {
    let mut fleet = Fleet::builder().nodes(4).start();
    let ports: Vec<u16> = fleet.data.iter().map(|server| server.port).collect();
    let forget = |index: usize| format!("replica forget mymaster 127.0.0.1:{}", ports[index]);
    expect(&fleet, &forget(0), 2, &["is the master"]);
    expect(&fleet, &forget(3), 1, &["stop it first"]);
    fleet.data[2].kill();
    fleet.data[3].kill();
    assert_eq!(json(&fleet, &forget(3))["replicas"].as_array().unwrap().len(), 2);
    expect(&fleet, &forget(3), 2, &["not a known replica"]);
}

#[test]
fn commands_use_any_listed_sentinel_and_print_json() {
    let mut fleet = Fleet::start();
    let mut watch = Command::new(vedette())
        .args(["watch", "--json", "--sentinel", &addresses(&fleet).join(",")])
        .env("VEDETTE_CLI_CONFIG", "")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut events = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next_event = || serde_json::from_str::<Value>(&events.next().unwrap().unwrap()).unwrap();
    assert!(next_event()["id"].is_u64());
    fleet.sentinels[0].kill();
    expect(&fleet, "config set mymaster parallel-syncs 7", 0, &[]);
    while !next_event()["payload"].as_str().unwrap().contains("parallel-syncs 7") {}
    watch.kill().unwrap();
    watch.wait().unwrap();

    assert_eq!(json(&fleet, "pause mymaster --for 1h")["for_seconds"], 3600);
    assert_eq!(json(&fleet, "resume mymaster")["paused"], false);
    assert_eq!(json(&fleet, "acknowledge mymaster")["acknowledged"], true);
    assert_eq!(json(&fleet, "failover mymaster --at 4000000000")["scheduled_ms"], 4_000_000_000_000_u64);
    assert_eq!(json(&fleet, "failover mymaster --cancel")["group"], GROUP);
    assert_eq!(json(&fleet, "group list")[0]["name"], GROUP);

    fleet.sentinels.iter_mut().for_each(Daemon::kill);
    let all = addresses(&fleet);
    expect(&fleet, "status", 1, &["none of the 3 sentinels", &all[0], &all[1], &all[2]]);
}

#[test]
fn cli_yaml_credentials_go_only_to_its_sentinels() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let port = free_port();
    fs::write(path("pass"), "sentinel-password\n").unwrap();
    let home = dir.path().display();
    let config = format!(
        "id: 1\nport: {port}\ndir: {home}/log\nrequirepass-file: {home}/pass\nauth-pass-file: {home}/pass\n\
         peers: [{{ id: 1, address: \"127.0.0.1:{port}\" }}]\n"
    );
    fs::write(path("sentinel.yaml"), config).unwrap();
    let args = vec!["sentinel".to_owned(), format!("{home}/sentinel.yaml")];
    let mut sentinel = Daemon::new("sentinel".into(), port, vedette(), args, path("sentinel.log"));
    sentinel.start();
    let mut fleet = Fleet::builder().nodes(0).data_only();
    fleet.sentinels.push(sentinel);
    fleet.wait("the sentinel answers", DEADLINE, || Wire::once(port, &["PING"]).is_some());
    let defaults = path("cli.yaml");
    fs::write(&defaults, format!("sentinels: [\"127.0.0.1:{port}\"]\npassword-file: pass\n")).unwrap();

    // The top-level auth-pass-file applies to a group that is in no file.
    let server = lone_server(&fleet, &["--requirepass", "sentinel-password"]);
    let (code, _, error) = run_with(&defaults, &format!("group add added 127.0.0.1:{}", server.port));
    assert_eq!(code, 0, "{error}");

    let other_service = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other_service.local_addr().unwrap();
    let received = std::thread::spawn(move || {
        let (mut stream, _) = other_service.accept().unwrap();
        let mut request = [0; 256];
        let length = stream.read_some(&mut request).unwrap();
        stream.write_all(b"-DENIED Protected mode is on and so on.\r\n").unwrap();
        String::from_utf8_lossy(&request[..length]).into_owned()
    });
    let (code, _, error) = run_with(&defaults, &format!("status --sentinel {address}"));
    assert!(code == 1 && error.contains("set requirepass-file"), "{error}");
    assert!(!received.join().unwrap().contains("AUTH"));

    fs::write(&defaults, "sentinels: []\n").unwrap();
    let (code, _, error) = run_with(&defaults, "status");
    assert!(code == 2 && error.contains("cli.yaml: line 1"), "{error}");
}
