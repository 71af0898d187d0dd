//! End-to-end tests of `vedette up`: startup, failover and cleanup.

use crate::support::fleet::Up;
use crate::support::{eventually, fleet_port_base, python_with_clients};
use rustix::process::{Pid, Signal, kill_process};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

fn start_up(dir: &Path, port_base: u16, flags: &str) -> Up {
    Up::start(Some(dir), &format!("--down-after 3000 --port-base {port_base} {flags}"))
}

fn is_running(pid: i32) -> bool {
    // A zombie that init has not reaped yet does not count as running.
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().unwrap_or("").trim_start().starts_with('Z'))
}

fn ask(port: u16, words: &[&str]) -> redis::RedisResult<String> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let mut connection = client.get_connection_with_timeout(Duration::from_secs(10))?;
    connection.set_read_timeout(Some(Duration::from_secs(10)))?;
    let (command, arguments) = words.split_first().unwrap();
    redis::cmd(command).arg(arguments).query(&mut connection)
}

#[test]
fn a_killed_master_is_replaced_and_ctrl_c_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    // The first port is occupied, so the fleet must report that and use other ports.
    let base = fleet_port_base();
    let holder = TcpListener::bind(("127.0.0.1", base));
    let mut up = start_up(dir.path(), base, "");
    let fleet = up.summary();
    assert_eq!(fleet.len(), 6, "{fleet:?}");
    let (_, old_port, old_pid) = fleet.values().find(|node| node.0 == "master").unwrap().clone();
    // It does not matter which process holds the port.
    assert!(up.output.iter().any(|line| line.contains(&format!("port {base} is taken"))), "{:?}", up.output);
    drop(holder);

    eventually("the master accepts the first write", || ask(old_port, &["SET", "greeting", "hello"]).is_ok());
    kill_process(Pid::from_raw(old_pid).unwrap(), Signal::KILL).unwrap();
    up.wait_for("was killed (SIGKILL)");
    let outcome = up.wait_for("took over");
    let line = up.wait_for("the master is now");
    let new_port: u16 = line.split([':', ' ']).filter_map(|word| word.parse().ok()).next().unwrap();
    assert_ne!(new_port, old_port);
    assert!(outcome.starts_with(&format!("{old_port} ")), "{outcome}");
    assert!(outcome.contains(&format!("; {new_port} took over after ")), "{outcome}");
    assert!(outcome.contains("but nothing that WAIT confirmed"), "{outcome}");
    assert!(!up.output.iter().any(|line| line.contains("+switch-master")), "{:?}", up.output);
    // The new master accepts writes once it has a write lease.
    eventually("the new master takes writes", || ask(new_port, &["SET", "again", "1"]).is_ok());
    let sentinel = fleet.values().find(|node| node.0 == "sentinel").unwrap().1;
    eventually("the status shows the new master", || {
        let status = Command::new(env!("CARGO_BIN_EXE_vedette"))
            .args(["status", "--sentinel", &format!("127.0.0.1:{sentinel}")])
            .output()
            .unwrap();
        String::from_utf8_lossy(&status.stdout).contains(&format!("127.0.0.1:{new_port}"))
    });

    up.stop(Signal::INT);
    for (name, (_, _, pid)) in &fleet {
        assert!(!is_running(*pid), "{name} (pid {pid}) is still running");
    }
    assert_eq!(leftovers(dir.path()), Vec::<i32>::new());
}

#[test]
fn commands_summarize_and_print_raw_events_only_with_verbose() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = start_up(dir.path(), fleet_port_base(), "--verbose");
    let fleet = up.summary();
    let run = |args: &[&str]| operate(fleet["sentinel-1"].1, args);
    let switch_over = |flags: &[&str]| {
        eventually("the fleet is healthy", || run(&["status"]).0 == Some(0));
        let (code, text) = run(&[&["failover", "mymaster", "--timeout", "60000"], flags].concat());
        assert_eq!(code, Some(0), "{text}");
        text
    };

    // On a slow machine, the command also says that it waits.
    let text = switch_over(&[]);
    let text =
        Vec::from_iter(text.lines().filter(|line| !line.contains("waiting for the replicas"))).join("\n");
    assert_eq!(text.lines().count(), 1, "{text}");
    assert!(text.starts_with("mymaster: switched over from ") && text.contains("data loss: none"), "{text}");
    up.wait_for("+switch-master");
    up.wait_for("switched over from ");
    let text = switch_over(&["--verbose"]);
    assert!(
        text.contains("+switch-master") && text.lines().last().unwrap().contains("switched over"),
        "{text}"
    );

    eventually("the summary says healthy", || {
        run(&["status"]).1.starts_with("Healthy: mymaster has master ")
    });
    let (brief, verbose) = (run(&["status"]).1, run(&["status", "--verbose"]).1);
    let has_events = |text: &str| text.contains("Z  +");
    assert!(brief.contains("Last failover") && !has_events(&brief), "{brief}");
    assert!(has_events(&verbose), "{verbose}");

    // A killed sentinel would be restarted before it counts as down, so this one is paused instead.
    let pid = Pid::from_raw(fleet["sentinel-3"].2).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    up.wait_for("sentinel 3 is down; 2 of 3 sentinels reachable");
    kill_process(pid, Signal::CONT).unwrap();
    up.wait_for("sentinel 3 is back");
}

/// Must also stop when its output is a pipe.
#[test]
fn sighup_stops_the_fleet_and_leaves_no_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let (tmpdir, base) = (format!("TMPDIR={}", temporary.path().display()), fleet_port_base().to_string());
    // The test runner may ignore SIGHUP, for example under nohup.
    let args = ["--default-signal=HUP", &tmpdir, env!("CARGO_BIN_EXE_vedette"), "up", "--port-base", &base];
    let mut up = Up::run("env".into(), args);
    up.wait_for("starting ");
    up.stop(Signal::HUP);
    assert_eq!(std::fs::read_dir(temporary.path()).unwrap().count(), 0);
}

#[test]
fn sigkill_of_up_leaves_no_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = start_up(dir.path(), fleet_port_base(), "");
    let fleet = up.summary();
    up.process.signal(Signal::KILL);
    assert_eq!(up.process.wait().signal(), Some(9));
    for (name, (_, _, pid)) in &fleet {
        eventually(&format!("{name} ends with its parent"), || !is_running(*pid));
    }
    assert_eq!(leftovers(dir.path()), Vec::<i32>::new());
}

/// The data must also survive if a failover has changed the master.
#[test]
fn data_directory_survives_sigint_and_sigkill() {
    let dir = tempfile::tempdir().unwrap();
    let base = fleet_port_base();
    let start = || {
        let mut up = start_up(dir.path(), base, "");
        let fleet = up.summary();
        let (_, port, pid) = fleet.values().find(|node| node.0 == "master").unwrap().clone();
        (up, fleet, port, pid)
    };
    // Use WAIT, because an unreplicated write is lost with its master.
    let written = |port: u16, key: &str| {
        let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).unwrap();
        eventually("a replica has the write", || {
            let Ok(mut connection) = client.get_connection() else { return false };
            let set: redis::RedisResult<String> =
                redis::cmd("SET").arg(key).arg("kept").query(&mut connection);
            let replicas: redis::RedisResult<i64> =
                redis::cmd("WAIT").arg(1).arg(1000).query(&mut connection);
            set.is_ok() && replicas.is_ok_and(|replicas| replicas >= 1)
        });
    };
    let (mut up, _, port, pid) = start();
    written(port, "first");
    let pid = Pid::from_raw(pid).unwrap();
    kill_process(pid, Signal::KILL).unwrap();
    let line = up.wait_for("the master is now");
    let port = line.split([':', ' ']).filter_map(|word| word.parse().ok()).next().unwrap();
    written(port, "second");
    // A second signal must not kill the servers before they have saved their data.
    up.process.signal(Signal::TERM);
    up.stop(Signal::INT);

    let (mut up, fleet, port, _) = start();
    for key in ["first", "second"] {
        assert_eq!(ask(port, &["GET", key]).as_deref(), Ok("kept"), "{key} after Ctrl-C");
    }
    written(port, "third");
    up.process.signal(Signal::KILL);
    up.process.wait();
    for (name, (_, _, pid)) in &fleet {
        eventually(&format!("{name} ends with its parent"), || !is_running(*pid));
    }

    let (_up, _, port, _) = start();
    for key in ["first", "second", "third"] {
        assert_eq!(ask(port, &["GET", key]).as_deref(), Ok("kept"), "{key} after SIGKILL");
    }
}

/// Runs an operator command, and returns its exit status and output.
fn operate(sentinel: u16, args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    let output = command.args(args).args(["-s", &format!("127.0.0.1:{sentinel}")]).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn durability_is_in_force_when_ready_and_can_change_on_restart() {
    let dir = tempfile::tempdir().unwrap();
    let base = fleet_port_base();
    let run = |flags: &str, mode: &str, policy: &str| {
        let mut up = start_up(dir.path(), base, flags);
        let fleet = up.summary();
        assert!(
            up.output.contains(&format!("  durability   {mode}, when-degraded {policy}")),
            "{:?}",
            up.output
        );
        let master = fleet.values().find(|node| node.0 == "master").unwrap().1;
        let info = ask(master, &["INFO", "vedette"]).unwrap();
        assert!(info.contains(&format!("vedette_durability:{mode}\r\n")), "{info}");
        ask(master, &["SET", "key", mode]).unwrap();
        let sentinel = fleet["sentinel-1"].1;
        eventually("the sentinel reports the commit latency", || {
            ask(sentinel, &["INFO", "raft"]).unwrap().contains(",commit_p99_usec=")
        });
        let text = operate(sentinel, &["status"]).1;
        assert!(text.contains(&format!("Durability: {mode}, when-degraded {policy}")), "{text}");
        assert!(!text.contains("settings differ"), "{text}");
        up.stop(Signal::INT);
    };
    run("--durability sync --when-degraded continue", "sync", "continue");
    run("--durability sync-disk", "sync-disk", "continue");
}

#[test]
fn config_set_changes_the_durability_of_a_cluster_or_says_why_not() {
    let flags = "--json --shards 2 --replicas 1 --sentinels 1 --durability sync --down-after 3000";
    let mut up = Up::start(None, &format!("{flags} --port-base {}", fleet_port_base()));
    let ready: serde_json::Value = serde_json::from_str(&up.wait_for("mycluster")).unwrap();
    let sentinel = ready["sentinels"][0].as_str().unwrap().rsplit(':').next().unwrap().parse().unwrap();
    let modes = || -> Vec<serde_json::Value> {
        let status: serde_json::Value =
            serde_json::from_str(&operate(sentinel, &["status", "--json"]).1).unwrap();
        status["groups"].as_array().unwrap().iter().map(|group| group["durability"]["mode"].clone()).collect()
    };
    assert_eq!(modes(), ["sync", "sync"]);

    // A temporary fleet has no append-only file unless it starts in sync-disk.
    let (code, text) = operate(sentinel, &["config", "set", "mycluster", "durability", "sync-disk"]);
    assert!(code == Some(1) && text.contains("has no append-only file"), "{text}");
    let (code, text) = operate(sentinel, &["cluster", "status"]);
    assert!(code == Some(0) && text.contains("shard-2  sync        refuse"), "{text}");

    let (code, text) = operate(sentinel, &["cluster", "set", "mycluster", "durability", "async"]);
    assert!(code == Some(0) && text.contains("mycluster: durability sync -> async"), "{text}");
    assert_eq!(modes(), [serde_json::Value::Null, serde_json::Value::Null]);
    let (code, text) = operate(sentinel, &["config", "set", "shard-1", "durability", "strong"]);
    assert!(code == Some(2) && text.contains("sync-disk"), "{text}");
    up.stop(Signal::INT);
}

#[test]
fn client_library_follows_a_switchover() {
    let python = python_with_clients();
    let dir = tempfile::tempdir().unwrap();
    let mut up = start_up(dir.path(), fleet_port_base(), "");
    let fleet = up.summary();
    let sentinels = fleet.values().filter(|node| node.0 == "sentinel").map(|node| node.1.to_string());
    let output = Command::new(python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/apps/redis_py.py"))
        .args(sentinels)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.ends_with("ok\n"), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
}

/// Processes that name the fleet's directory on their command line.
fn leftovers(dir: &Path) -> Vec<i32> {
    let needle = dir.to_str().unwrap();
    std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok())
        .filter(|pid| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(needle))
        })
        .filter(|pid| is_running(*pid))
        .collect()
}

/// A drill prints its scorecard, exits with its verdict and leaves no process behind.
#[test]
fn drill_exits_with_its_verdict() {
    let drill = |more: &[&str]| {
        let base = fleet_port_base().to_string();
        let output = Command::new(env!("CARGO_BIN_EXE_vedette"))
            .args(["up", "--down-after", "3000", "--port-base", &base, "--drill", "planned"])
            .args(more)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let output_text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&output_text).into_owned())
    };
    let (code, output_text) = drill(&[]);
    assert!(code == Some(0) && output_text.contains("PASSED  planned"), "{code:?} {output_text}");
    // A write gap of 0 ms cannot be met.
    let (code, output_text) = drill(&["--slo-gap-ms", "0"]);
    assert!(code == Some(1) && output_text.contains("SLO MISSED"), "{code:?} {output_text}");
}

#[test]
fn the_archive_has_the_last_write_and_continues_after_a_restart() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (base, path) = (fleet_port_base(), archive.path().display());
    for (flags, key) in
        [(format!("--sentinels 1 --replicas 1 --archive {path}"), "first-key"), (String::new(), "second-key")]
    {
        let mut up = start_up(dir.path(), base, &flags);
        let master = up.summary().into_values().find(|node| node.0 == "master").unwrap().1;
        eventually("the master accepts a write", || ask(master, &["SET", key, "1"]).is_ok());
        up.stop(Signal::INT);
        let file = dir.path().join(key);
        let mut export = Command::new(env!("CARGO_BIN_EXE_vedette"));
        let output =
            export.args(["archive", "export", &format!("file://{path}"), "-o"]).arg(&file).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(key), "{key}");
    }
}

#[test]
fn a_counter_through_the_proxy_survives_a_kill_and_a_restart_keeps_the_proxy() {
    let (dir, base) = (tempfile::tempdir().unwrap(), fleet_port_base());
    let mut up = start_up(dir.path(), base, "--sentinels 1 --durability sync --proxy");
    let fleet = up.summary();
    let (role, port, _) = fleet["proxy"].clone();
    assert_eq!((role.as_str(), port), ("proxy", base + 11));
    let mut client = redis::Client::open(("127.0.0.1", port)).unwrap().get_connection().unwrap();
    client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut count = || redis::cmd("INCR").arg("n").query::<u64>(&mut client).unwrap();
    assert_eq!(count(), 1);
    // The README finds the master in this way.
    let master = fleet.values().find(|node| node.0 == "master").unwrap().2;
    assert!(ask(port, &["INFO", "server"]).unwrap().contains(&format!("process_id:{master}\r")));
    kill_process(Pid::from_raw(master).unwrap(), Signal::KILL).unwrap();
    assert_eq!([count(), count()], [2, 3]);
    up.stop(Signal::INT);
    assert!(!is_running(fleet["proxy"].2));

    let mut up = start_up(dir.path(), base, "");
    assert_eq!(up.summary()["proxy"].1, port);
    assert_eq!(ask(port, &["GET", "n"]).unwrap(), "3");
}

#[test]
fn a_restart_keeps_edited_files_and_waits_for_a_repair() {
    let root = tempfile::tempdir().unwrap();
    let (first, moved, base) = (root.path().join("first"), root.path().join("moved"), fleet_port_base());
    let mut up = start_up(&first, base, "");
    let sentinel = up.summary()["sentinel-1"].1;
    let set_maxmemory = |size: &str| {
        let args = ["config", "set", "mymaster", "maxmemory", size];
        eventually("maxmemory is set", || operate(sentinel, &args).0 == Some(0));
    };
    set_maxmemory("1kb");
    up.stop(Signal::INT);

    std::fs::rename(&first, &moved).unwrap();
    let read = |name: &str| std::fs::read_to_string(moved.join(name)).unwrap();
    let edited = read("sentinel-1.yaml") + "# An edit.\n";
    std::fs::write(moved.join("sentinel-1.yaml"), &edited).unwrap();
    let mut up = start_up(&moved, base, "--durability sync");
    up.wait_for("It keeps running");
    assert_eq!(read("sentinel-1.yaml"), edited.replace("/first/", "/moved/"));
    assert!(read("sentinel-2.yaml").contains("durability: sync") && !first.exists());
    set_maxmemory("0");
    up.summary();
}
