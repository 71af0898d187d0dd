//! Situations that need real processes: a full disk under the Raft log, a cloned sentinel, and a foreign
//! stock server at a group address.

use super::configuration_errors::wait_for_exit;
use crate::support::fleet::{Daemon, Data, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Wire, free_port, free_ports, vedette};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

/// Whether this sentinel's recent events contain this text.
fn has_event(port: u16, words: &str) -> bool {
    let status = Wire::once(port, &["SENTINEL", "STATUS"]);
    status.as_ref().and_then(|reply| reply.as_str()).is_some_and(|text| text.contains(words))
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

/// A sentinel with a full disk exits with a reason. The others report it and fail over without it. Once space
/// is freed, it resumes from its log.
#[test]
fn sentinel_with_full_disk_logs_error_and_exits() {
    let mut fleet = Fleet::start();
    let name = fleet.sentinels[2].name.clone();
    let home = fleet.dir.path().join(&name);
    let config = fleet.dir.path().join(format!("{name}.yaml"));
    fleet.sentinels[2].kill();
    // Restart the same sentinel with its directory on a small tmpfs in a private mount namespace.
    let script = r#"cp -a "$1" "$1.kept" && mount -t tmpfs -o size=16m tmpfs "$1" && cp -a "$1.kept/." "$1/" &&
        shift && exec "$@""#;
    let mut args: Vec<String> = Vec::new();
    if !rustix::process::geteuid().is_root() {
        args.push("--map-root-user".into());
    }
    args.extend(["--mount", "sh", "-c", script, "sh"].map(str::to_owned));
    args.extend([home.display().to_string(), vedette().display().to_string()]);
    args.extend(["sentinel".into(), "--config".into(), config.display().to_string()]);
    let log = fleet.dir.path().join("sentinel-3-full.log");
    let mut full =
        Daemon::new("sentinel-3-full".into(), fleet.sentinels[2].port, "unshare".into(), args, log);
    full.start();
    let master = fleet.master().unwrap();
    fleet.wait("the sentinel is running on the tmpfs", DEADLINE, || {
        assert!(full.ended().is_none(), "it ended (unshare is of the package util-linux):\n{}", full.log());
        fleet.named_by(&full) == Some(master)
    });
    let pid = full.pid().as_raw_nonzero();
    let inside = format!("/proc/{pid}/root{}", home.display());
    // An open handle keeps the tmpfs alive after the process exits.
    let disk = fs::File::open(&inside).unwrap();
    let mut ballast = fs::File::create(format!("{inside}/ballast")).unwrap();
    while ballast.write(&[1; 4096]).is_ok_and(|written| written > 0) {}
    // Every entry committed now must also be written by this sentinel.
    let mut value = 1000;
    fleet.wait("the sentinel exits", DEADLINE, || {
        value = 2001 - value;
        let words = ["SENTINEL", "SET", GROUP, "down-after-milliseconds", &value.to_string()];
        Wire::once(fleet.sentinels[0].port, &words);
        full.ended().is_some()
    });
    let text = full.log();
    assert_eq!(full.ended().and_then(|status| status.code()), Some(1), "{text}");
    for words in ["cannot write", "raft.redb", "space"] {
        assert!(text.contains(words), "it should say '{words}':\n{text}");
    }
    assert!(!text.contains("panicked"), "{text}");
    fleet.wait("the other sentinels report the disk failure", DEADLINE, || {
        fleet.sentinels[..2].iter().all(|sentinel| has_event(sentinel.port, "+sentinel-disk-failed"))
    });
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    let stopped = fleet.sentinels.pop().unwrap();
    let (new, _) = fleet.await_switch(master, DEADLINE);
    // After space is freed, it still has every vote it cast.
    fs::remove_dir_all(&home).unwrap();
    let kept = format!("/proc/{}/fd/{}/.", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&disk));
    copy(Path::new(&kept), &home);
    fs::remove_file(home.join("ballast")).unwrap();
    fleet.sentinels.push(stopped);
    fleet.sentinels[2].start();
    fleet.wait("the sentinel has rejoined", DEADLINE, || fleet.named_by(&fleet.sentinels[2]) == Some(new));
}

/// A cloned sentinel is rejected and reported while the original runs. A second process on the same directory
/// does not start.
#[test]
fn cloned_sentinel_is_rejected_and_reported() {
    let mut fleet = Fleet::start();
    let name = fleet.sentinels[2].name.clone();
    let config = fleet.dir.path().join(format!("{name}.yaml"));
    let process = |name: &str, port: u16, config: &Path| {
        let args = vec!["sentinel".into(), "--config".into(), config.display().to_string()];
        let log = fleet.dir.path().join(format!("{name}.log"));
        Daemon::new(name.to_owned(), port, vedette(), args, log)
    };
    let mut second = process("second", fleet.sentinels[2].port, &config);
    let ports = free_ports(2);
    let copied_config = fleet.dir.path().join("copy.yaml");
    let mut clone = process("copy", ports[0], &copied_config);

    second.start();
    let status = wait_for_exit(&mut second);
    assert!(!status.success() && second.log().contains("in use by another process"), "{}", second.log());

    fleet.sentinels[2].kill();
    let home = fleet.dir.path().join(&name);
    copy(&home, &fleet.dir.path().join("copy"));
    fleet.sentinels[2].start();
    fleet.await_ready(2);
    let text = fs::read_to_string(&config).unwrap();
    let http = text.lines().find_map(|line| line.strip_prefix("http: 127.0.0.1:")).unwrap().to_owned();
    let text = text
        .replace(&home.display().to_string(), &fleet.dir.path().join("copy").display().to_string())
        .replace(&http, &ports[1].to_string())
        .replace(&fleet.sentinels[2].port.to_string(), &ports[0].to_string());
    fs::write(&copied_config, text).unwrap();
    clone.start();
    fleet.wait("every sentinel reports the duplicate ID", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| has_event(sentinel.port, "+sentinel-duplicate-id"))
    });
    assert_eq!(fleet.named_by(&clone), None, "the clone must not report a master");
    let master = fleet.master().unwrap();
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    fleet.await_switch(master, DEADLINE);
    assert_eq!(fleet.named_by(&clone), None, "the clone must not report a master");
    assert!(!clone.log().contains("panicked"), "{}", clone.log());
}

fn integer(port: u16, words: &[&str]) -> Option<i64> {
    Wire::once(port, words)?.as_integer()
}

fn role(port: u16) -> Option<String> {
    Wire::once(port, &["ROLE"])?.as_array()?.first()?.as_str().map(str::to_owned)
}

/// A standalone stock server on `dir`, without `replicaof`. The caller starts it.
fn stock(name: &str, port: u16, dir: &Path, more: &[&str]) -> Daemon {
    let port_text = port.to_string();
    let home = dir.display().to_string();
    let args = ["--port", &port_text, "--bind", "127.0.0.1", "--dir", &home, "--save", ""];
    let args = args.iter().chain(more).map(|word| (*word).to_owned()).collect();
    Daemon::new(name.to_owned(), port, "redis-server".into(), args, dir.join("server.log"))
}

fn fill(fleet: &Fleet, port: u16, keys: usize, prefix: &str) {
    for key in 0..keys {
        fleet.write(port, &["SET", &format!("{prefix}{key}"), "v"]);
    }
}

/// A foreign server at a replica's address keeps its data. A group member that restarts from its RDB or AOF
/// is readopted.
#[test]
fn a_foreign_stock_server_is_left_alone_and_a_restarted_one_is_not() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let master = fleet.master().unwrap();
    let index = fleet.data.iter().position(|process| process.port != master).unwrap();
    let port = fleet.data[index].port;
    fill(&fleet, master, 20, "ours:");
    fleet.wait("the replica has all keys", DEADLINE, || integer(port, &["DBSIZE"]) == Some(20));

    let elsewhere = fleet.dir.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let first_port = free_port();
    let mut foreign = stock("foreign", first_port, &elsewhere, &[]);
    foreign.start();
    fill(&fleet, first_port, 50, "theirs:");
    assert!(Wire::once(first_port, &["SAVE"]).unwrap().is_ok());
    foreign.kill();
    fleet.data[index].kill();
    let mut foreign = stock("foreign", port, &elsewhere, &[]);
    foreign.start();
    fleet.wait("every sentinel reports foreign data", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| has_event(sentinel.port, "+foreign-data"))
    });
    assert_eq!(role(port).as_deref(), Some("master"));
    assert_eq!(integer(port, &["DBSIZE"]), Some(50), "the foreign server must keep its data");
    foreign.kill();

    fleet.data[index].start();
    fleet.await_replicas(master);
    fleet.wait("the foreign data warning is cleared", DEADLINE, || {
        has_event(fleet.sentinels[0].port, "-foreign-data")
    });
    let home = fleet.dir.path().join(&fleet.data[index].name);
    let taken_back = |fleet: &Fleet| {
        fleet.await_replicas(master);
        fleet.wait("it has the group's data", DEADLINE, || integer(port, &["DBSIZE"]) == Some(20));
    };
    assert!(Wire::once(port, &["SAVE"]).unwrap().is_ok());
    // The sentinels read key counts from INFO. The decisions below depend on the counts from before each
    // restart.
    assert!(Wire::once(port, &["CONFIG", "SET", "appendonly", "yes"]).unwrap().is_ok());
    fleet.wait("the AOF rewrite is complete", DEADLINE, || {
        let reply = Wire::once(port, &["INFO", "persistence"]);
        reply.as_ref().and_then(|reply| reply.as_str()).is_some_and(|text| {
            text.contains("aof_enabled:1")
                && text.contains("aof_rewrite_in_progress:0")
                && text.contains("aof_rewrite_scheduled:0")
        })
    });
    for more in [&["--appendonly", "no"], &["--appendonly", "yes"]] {
        fleet.data[index].kill();
        let mut alone = stock("alone", port, &home, more);
        alone.start();
        taken_back(&fleet);
        alone.kill();
        fleet.data[index].start();
        taken_back(&fleet);
    }
    let final_status = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
    let text = final_status.as_ref().and_then(|reply| reply.as_str()).unwrap_or("").to_owned();
    assert_eq!(
        text.matches("\"+foreign-data\"").count(),
        1,
        "expected exactly one +foreign-data event: {text}"
    );
}

/// A master returns empty and receives a few writes before any sentinel polls it, under an unknown
/// replication ID. It is demoted like any returned master.
#[test]
fn an_emptied_stock_master_that_was_written_to_is_taken_back() {
    let mut fleet = Fleet::builder().data(Data::Stock).down_after_ms(5000).start();
    let old = fleet.master().unwrap();
    fill(&fleet, old, 200, "ours:");
    fleet.wait("the replicas have it all", DEADLINE, || {
        fleet.data.iter().all(|process| integer(process.port, &["DBSIZE"]) == Some(200))
    });
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (new, _) = fleet.await_switch(old, DEADLINE);
    let (stop, accepted) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let writer = std::thread::spawn({
        let (stop, accepted) = (stop.clone(), accepted.clone());
        move || {
            while !stop.load(Ordering::Relaxed) {
                let key = format!("stays:{}", accepted.load(Ordering::Relaxed) % 20);
                let reply = Wire::once(old, &["SET", &key, "v"]);
                accepted.fetch_add(usize::from(reply.is_some_and(|reply| reply.is_ok())), Ordering::Relaxed);
            }
        }
    });
    // It has no data file. Pause the sentinels so that a client writes to it first.
    fleet.sentinels.iter().for_each(Daemon::stop);
    fleet.data[index].start();
    fleet.wait("a client writes to the emptied master", DEADLINE, || accepted.load(Ordering::Relaxed) > 0);
    fleet.sentinels.iter().for_each(Daemon::resume);
    let started = Instant::now();
    fleet.wait("it follows the new master", DEADLINE, || role(old).as_deref() == Some("slave"));
    println!("an emptied stock master was demoted {:?} after the sentinels resumed", started.elapsed());
    fleet.await_replicas(new);
    stop.store(true, Ordering::Relaxed);
    writer.join().unwrap();
    let keys = integer(new, &["DBSIZE"]);
    assert!(keys >= Some(200), "{keys:?} keys are left of the group's 200");
    fleet.wait("it has the group's data", DEADLINE, || integer(old, &["DBSIZE"]) == keys);
    assert!(!has_event(fleet.sentinels[0].port, "+foreign-data"), "{}", fleet.logs());
}

/// A foreign server without persistence moves to a replica's address. Its data also came from clients, but
/// long ago.
#[test]
fn a_stock_server_that_moved_here_with_its_data_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let first_port = free_port();
    let mut foreign = stock("foreign", first_port, dir.path(), &[]);
    foreign.start();
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let master = fleet.master().unwrap();
    let index = fleet.data.iter().position(|process| process.port != master).unwrap();
    let port = fleet.data[index].port;
    fill(&fleet, first_port, 50, "theirs:");
    fleet.wait("the foreign server has been up for more than 11 s", DEADLINE, || {
        let reply = Wire::once(first_port, &["INFO", "server"]);
        let text = reply.as_ref().and_then(|reply| reply.as_str()).unwrap_or("");
        let uptime = text.lines().find_map(|line| line.strip_prefix("uptime_in_seconds:"));
        uptime.and_then(|seconds| seconds.trim().parse::<u64>().ok()) > Some(11)
    });
    fleet.data[index].kill();
    assert!(Wire::once(first_port, &["CONFIG", "SET", "port", &port.to_string()]).unwrap().is_ok());
    fleet.wait("every sentinel reports foreign data", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| has_event(sentinel.port, "+foreign-data"))
    });
    assert_eq!(role(port).as_deref(), Some("master"));
    assert_eq!(integer(port, &["DBSIZE"]), Some(50), "the foreign server must keep its data");
}

#[test]
fn a_lone_master_that_crashes_after_its_first_lease_is_not_foreign() {
    let builder = Fleet::builder().nodes(1).sentinels(1).append_only().directive("appendfsync", "always");
    let mut fleet = builder.data_only();
    let master = fleet.data[0].port;
    fleet.write(master, &["SET", "n", "1"]);
    builder.add_sentinels(&mut fleet);
    fleet
        .wait("it is supervised", DEADLINE, || info_field(master, "vedette_group").as_deref() == Some(GROUP));
    fleet.data[0].kill();
    fleet.data[0].start();
    fleet.wait("it accepts writes", DEADLINE, || integer(master, &["INCR", "n"]) >= Some(2));
}

#[test]
fn a_lone_master_is_identified_by_its_address_only_until_its_first_lease() {
    let builder = Fleet::builder().nodes(1).sentinels(1).append_only().directive("appendfsync", "always");
    let mut fleet = builder.data_only();
    let master = fleet.data[0].port;
    let state_file = fleet.dir.path().join(format!("data-1/vedette-{master}.state"));
    fleet.write(master, &["SET", "n", "1"]);
    // Delays the first lease until the restart.
    fleet.write(master, &["ACL", "SETUSER", "default", "-vedette|lease"]);
    builder.add_sentinels(&mut fleet);
    fleet.wait("a lease is refused", DEADLINE, || info_field(master, "errorstat_NOPERM").is_some());
    fleet.data[0].kill();
    assert!(!state_file.exists());
    fleet.data[0].start();
    fleet
        .wait("it is supervised", DEADLINE, || info_field(master, "vedette_group").as_deref() == Some(GROUP));
    fleet.wait("it accepts writes", DEADLINE, || integer(master, &["INCR", "n"]) >= Some(2));

    let node = info_field(master, "vedette_node").unwrap();
    let log = fleet.dir.path().join("sentinel-1/raft.redb");
    fleet.wait("its node uuid is in the Raft log", DEADLINE, || {
        String::from_utf8_lossy(&fs::read(&log).unwrap()).contains(&node)
    });
    let mut other = builder.data_only();
    let other_port = other.data[0].port;
    other.write(other_port, &["SET", "other", "1"]);
    other.data[0].kill();
    fleet.data[0].kill();
    let directory = fleet.dir.path().join("data-1");
    fs::remove_file(&state_file).unwrap();
    fs::remove_dir_all(directory.join("appendonlydir")).unwrap();
    copy(&other.dir.path().join("data-1/appendonlydir"), &directory);
    fleet.data[0].start();
    fleet.wait("other data at its address is foreign", DEADLINE, || {
        has_event(fleet.sentinels[0].port, "+foreign-data")
    });
    assert!(!state_file.exists());
}
