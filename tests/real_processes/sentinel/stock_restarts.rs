//! Stock servers that are configured by arguments, and so restart in their first role.

use crate::support::fleet::{Daemon, Data, Fleet, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Process, Wire, eventually_with_logs, free_port, vedette};
use std::process::Command;
use vedette::base::model::status::{GroupStatus, Status};
use vedette::base::resp::Reply;

const DROP_IN: &str = include_str!("../../../systemd/redis-start-frozen.conf");

/// One sentinel, and a Redis master and replica that hold the key `k`.
struct Pair {
    first: Process,
    second: Process,
    sentinel: Daemon,
    _dir: tempfile::TempDir,
}

fn has_key(server: &Process) -> bool {
    let reply = Wire::try_connect(server.port).and_then(|mut wire| wire.try_ask(&["GET", "k"]));
    reply.is_some_and(|reply| reply.as_str() == Some("v"))
}

fn is_frozen(server: &Process) -> bool {
    info_field(server.port, "master_port").as_deref() == Some("1")
}

fn restart_with_drop_in(server: &mut Process) {
    let (_, added) = DROP_IN.split_once("--daemonize no").unwrap();
    server.restart_with(&added.split_whitespace().collect::<Vec<_>>());
}

impl Pair {
    fn start(directives: &[&str]) -> Pair {
        let directives = [directives, &["--repl-diskless-sync-delay", "0"]].concat();
        let (first, second) = (Process::redis(&directives), Process::redis(&directives));
        assert!(second.connect().line(&format!("REPLICAOF 127.0.0.1 {}", first.port)).is_ok());
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let config = serde_json::json!({
            "id": 1, "bind": "127.0.0.1", "port": port, "dir": dir.path().join("state"),
            "peers": [{ "id": 1, "address": format!("127.0.0.1:{port}") }],
            "masters": [{ "name": "m", "address": first.address(), "quorum": 1, "down-after-milliseconds": 3000 }],
        });
        let file = dir.path().join("sentinel.yaml");
        std::fs::write(&file, config.to_string()).unwrap();
        let args = vec!["sentinel".to_owned(), "--config".to_owned(), file.display().to_string()];
        let program = env!("CARGO_BIN_EXE_vedette").into();
        let sentinel = Daemon::new("sentinel".to_owned(), port, program, args, dir.path().join("log"));
        let mut pair = Pair { first, second, sentinel, _dir: dir };
        assert!(pair.first.connect().line("SET k v").is_ok());
        pair.wait("the replica has the key", || has_key(&pair.second));
        pair.sentinel.start();
        pair.await_healthy(&pair.first);
        pair
    }

    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        eventually_with_logs(what, || self.sentinel.log(), condition);
    }

    fn await_status(&self, what: &str, condition: impl Fn(&GroupStatus) -> bool) {
        let status = || {
            let reply = Wire::try_connect(self.sentinel.port)?.try_ask(&["SENTINEL", "STATUS"])?;
            serde_json::from_slice::<Status>(reply.as_bytes()?).ok()?.groups.pop()
        };
        self.wait(what, || status().is_some_and(|group| condition(&group)));
    }

    fn await_healthy(&self, master: &Process) {
        // A promotion disconnects clients.
        let mut run_id = None;
        self.wait("the master's run ID", || {
            run_id = info_field(master.port, "run_id");
            run_id.is_some()
        });
        self.await_status("a healthy group", |group| {
            group.situation.name() == "ok" && group.master.run_id == run_id && group.failover.is_none()
        });
    }

    fn run(&self, line: &str) {
        let sentinel = format!("127.0.0.1:{}", self.sentinel.port);
        let output =
            Command::new(vedette()).args(line.split(' ')).args(["--sentinel", &sentinel]).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}\n{}", self.sentinel.log());
    }
}

#[test]
fn an_old_master_that_returns_after_a_migration_is_made_read_only() {
    let mut pair = Pair::start(&["--save", "3600 1"]);
    let new = Process::vedette(&["--require-supervision", "yes"]);
    pair.run(&format!("migrate m --servers {} --yes", new.address()));
    pair.run("migrate m --confirm");
    pair.first.wait();
    assert_eq!(new.connect().line("DEL k"), Reply::Integer(1));
    pair.first.restart();
    pair.await_status("the report", |group| group.summary.contains("was made read-only"));
    assert!(is_frozen(&pair.first) && has_key(&pair.first));

    // This snapshot has none of the group's replication IDs.
    pair.first.terminate();
    pair.first.restart();
    pair.wait("it is frozen again", || is_frozen(&pair.first));
}

#[test]
fn an_old_master_with_an_implausible_key_count_is_frozen_and_keeps_its_data() {
    let mut pair = Pair::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let fill = "for i = 1, 200 do redis.call('SET', 'job' .. i, 'v') end return 1";
    assert_eq!(Wire::once(pair.first.port, &["EVAL", fill, "0"]), Some(Reply::Integer(1)));
    pair.first.kill();
    pair.await_status("the failover", |group| {
        group.master.address.port == pair.second.port && group.failover.is_none()
    });
    pair.wait("the successor is emptied", || {
        Wire::once(pair.second.port, &["FLUSHALL"]).is_some_and(|reply| reply.is_ok())
    });
    pair.sentinel.kill();
    pair.sentinel.start();
    pair.first.restart();
    pair.wait("the old master is frozen", || is_frozen(&pair.first));

    pair.sentinel.kill();
    pair.sentinel.start();
    pair.await_status("the report", |group| group.situation.name() == "foreign-data");
    // Long enough for an election and a demotion.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(is_frozen(&pair.first) && has_key(&pair.first));

    pair.run(&format!("replica forget m {}", pair.first.address()));
    assert!(pair.first.connect().line("REPLICAOF NO ONE").is_ok());
    assert!(pair.first.connect().line("SET k2 v").is_ok() && has_key(&pair.first));
}

#[test]
fn a_paused_group_survives_an_empty_restart_of_its_master() {
    let mut pair = Pair::start(&["--save", "3600 1"]);
    pair.run("pause m");
    pair.first.terminate();
    pair.wait("the replica is frozen", || is_frozen(&pair.second));
    pair.first.restart();
    let is_linked = |server: &Process| info_field(server.port, "master_link_status").as_deref() == Some("up");
    pair.wait("a master with all the data gets its replica back", || is_linked(&pair.second));

    pair.first.kill();
    std::fs::remove_file(pair.first.path("dump.rdb")).unwrap();
    pair.wait("the replica is frozen again", || is_frozen(&pair.second));
    pair.first.restart();
    pair.wait("the empty master is frozen", || is_frozen(&pair.first));
    pair.run("resume m");
    pair.await_healthy(&pair.second);
    assert!(has_key(&pair.first) && has_key(&pair.second));
}

#[test]
fn a_forced_failover_unfreezes_an_empty_master() {
    let mut pair = Pair::start(&[]);
    pair.second.kill();
    pair.first.kill();
    pair.first.restart();
    pair.wait("the empty master is frozen", || is_frozen(&pair.first));
    pair.run("failover m --force");
    // The promotion disconnects clients.
    pair.wait("a write", || {
        Wire::once(pair.first.port, &["SET", "k", "w"]).is_some_and(|reply| reply.is_ok())
    });
}

#[test]
fn servers_that_start_frozen_get_roles_after_a_restart_of_everything() {
    let mut pair = Pair::start(&["--appendonly", "yes"]);
    for loses_disk in [false, true] {
        let is_zero = |field| info_field(pair.second.port, field).as_deref() == Some("0");
        pair.wait("the replica's file", || {
            is_zero("aof_rewrite_scheduled") && is_zero("aof_rewrite_in_progress")
        });
        pair.sentinel.kill();
        pair.second.terminate();
        pair.first.terminate();
        if loses_disk {
            std::fs::remove_dir_all(pair.first.path("appendonlydir")).unwrap();
        }
        restart_with_drop_in(&mut pair.first);
        restart_with_drop_in(&mut pair.second);
        assert!(pair.first.connect().line("SET k w").error().unwrap().starts_with("READONLY"));
        pair.sentinel.start();
        pair.await_healthy(if loses_disk { &pair.second } else { &pair.first });
        assert!(has_key(&pair.first) && has_key(&pair.second));
    }
}

#[test]
fn a_master_that_restarts_from_its_append_only_file_keeps_its_new_writes() {
    let builder = Fleet::builder().data(Data::Stock).sentinels(1).append_only().down_after_ms(60_000);
    let mut fleet = builder.extra(format!("    crash-grace-milliseconds: 60000\n{PATIENT_RAFT}")).start();
    let master = fleet.master().unwrap();
    let at = fleet.index_of(master);
    let write = |key| Wire::once(master, &["SET", key, "v"]).is_some_and(|reply| reply.is_ok());
    fleet.wait("the first write", DEADLINE, || write("before"));
    // The second write must arrive before the sentinel sees the new process.
    fleet.sentinels[0].stop();
    fleet.data[at].terminate();
    fleet.data[at].start();
    fleet.wait("the second write", DEADLINE, || write("after"));
    let run_id = info_field(master, "run_id");
    fleet.sentinels[0].resume();

    fleet.wait("it keeps its role", DEADLINE, || fleet.group_status().master.run_id == run_id);
    fleet.await_replicas(master);
    fleet.await_ready(2);
    for server in &fleet.data {
        assert_eq!(Wire::once(server.port, &["EXISTS", "before", "after"]), Some(Reply::Integer(2)));
    }
    assert!(
        fleet.has_logged("no client uses WAIT") && !fleet.has_logged("+data-loss-risk"),
        "{}",
        fleet.logs()
    );
}

/// Its offset does not count these writes, because it has had no backlog since its restart.
#[test]
fn a_restarted_replica_that_was_promoted_by_hand_keeps_its_writes() {
    let mut pair = Pair::start(&["--save", "3600 1"]);
    pair.second.terminate();
    pair.first.terminate();
    pair.second.restart_with(&["--replicaof", "127.0.0.1", &pair.first.port.to_string()]);
    pair.await_status("the refusal", |group| group.situation.name() == "failover-refused");
    pair.wait("the replica is frozen", || is_frozen(&pair.second));
    pair.sentinel.stop();
    let mut wire = pair.second.connect();
    assert!(wire.line("REPLICAOF NO ONE").is_ok() && wire.line("SET own v").is_ok());
    pair.sentinel.resume();
    pair.first.restart();
    pair.await_status("the hold", |group| group.summary.contains("was promoted externally"));
    assert_eq!(pair.second.connect().line("GET own").as_str(), Some("v"));
}
