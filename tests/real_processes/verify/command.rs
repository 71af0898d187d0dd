//! `vedette verify` against serving groups and clusters.

use crate::backup::data::{fill, run};
use crate::support::ReadSome;
use crate::support::fleet::{Cluster, Data, Fleet, info_field};
use crate::support::{DEADLINE, Ended, Wire, eventually, spawn_vedette};
use serde_json::Value;
use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;
use vedette::base::model::cluster::status::MoveState;

#[track_caller]
fn vedette(sentinel: u16, line: &str, code: i32) -> Ended {
    let ended = Ended::of(spawn_vedette(format!("{line} --sentinel 127.0.0.1:{sentinel}").split(' ')));
    assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
    ended
}

/// Repeats a switchover that was aborted, as it is when a server stalls for 2 s. Any other failure is final.
#[track_caller]
fn switch_over(sentinel: u16, options: &str) {
    let line = format!("failover mymaster{options} --sentinel 127.0.0.1:{sentinel}");
    eventually("the switchover is not aborted", || {
        let ended = Ended::of(spawn_vedette(line.split(' ')));
        let is_aborted = ended.stderr.contains("was aborted") && ended.stderr.contains("did not change");
        assert!(ended.code == Some(0) || is_aborted, "{line}: {ended:?}");
        !is_aborted
    });
}

fn result_of(report: &Value, port: u16) -> &Value {
    let replicas = report["groups"][0]["replicas"].as_array().unwrap();
    replicas.iter().find(|replica| replica["address"] == format!("127.0.0.1:{port}")).unwrap()
}

fn differences(result: &Value) -> Vec<String> {
    let text = |it: &Value| {
        format!("{} {} {}", it["state"].as_str().unwrap(), it["db"], it["key"].as_str().unwrap())
    };
    result["differences"].as_array().unwrap().iter().map(text).collect()
}

fn await_link(replica: u16) {
    eventually("the link is up", || info_field(replica, "master_link_status").as_deref() == Some("up"));
}

/// Runs commands while the replica's link changes every `~` to `^`. The offsets stay equal.
fn write_over_faulty_link(master: u16, replica: u16, commands: &[&str]) {
    await_link(replica);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let follow = |port: u16| {
        run(&mut Wire::connect(replica), &[&format!("REPLICAOF 127.0.0.1 {port}")]);
        await_link(replica);
    };
    let relay = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let (down, up) = (listener.accept().unwrap().0, TcpStream::connect(("127.0.0.1", master)).unwrap());
        let copy = |mut from: &TcpStream, mut to: &TcpStream| {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = from.read_some(&mut buffer) {
                let _ = to.write_all(&buffer.map(|byte| if byte == b'~' { b'^' } else { byte })[..count]);
            }
            let _ = to.shutdown(Shutdown::Both);
        };
        std::thread::scope(|scope| {
            scope.spawn(|| copy(&down, &up));
            copy(&up, &down);
        });
    });
    follow(relay);
    run(&mut Wire::connect(master), commands);
    run(&mut Wire::connect(master), &["SET relayed 1"]);
    eventually("the writes arrive", || Wire::connect(replica).line("GET relayed").as_str() == Some("1"));
    follow(master);
}

/// A fleet whose second server has received `commands` over a faulty link.
fn diverged(data: Data, commands: &[&str], config: &str) -> Fleet {
    let servers = Fleet::builder().data(data).with_files().directive("repl-diskless-sync-delay", "0");
    let builder = servers.sentinels(1).down_after_ms(5000).extra(config);
    let mut fleet = builder.data_only();
    for server in &fleet.data {
        eventually("the server starts", || Wire::once(server.port, &["PING"]).is_some());
    }
    await_link(fleet.data[2].port);
    write_over_faulty_link(fleet.data[0].port, fleet.data[1].port, commands);
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(2);
    fleet
}

/// Keeps changing one key until the returned value is dropped.
fn write_hot_key(master: u16) -> mpsc::Sender<()> {
    let (guard, stop) = mpsc::channel();
    std::thread::spawn(move || {
        let mut wire = Wire::connect(master);
        while stop.recv_timeout(Duration::from_micros(200)) == Err(mpsc::RecvTimeoutError::Timeout) {
            wire.try_ask(&["INCR", "hot"]);
        }
    });
    guard
}

fn find_and_repair(data: Data, method: &str) -> Fleet {
    let fleet = diverged(data, &["SET value only~copy", "SELECT 3", "SET \u{1b}~ 1"], "");
    let (sentinel, [master, bad, good]) = (fleet.sentinels[0].port, [0, 1, 2].map(|at| fleet.data[at].port));
    fill(master, data == Data::Bundled);
    run(&mut Wire::connect(good), &["PFCOUNT visitors"]);
    let _writer = write_hot_key(master);

    let report = vedette(sentinel, "verify mymaster --json --pause-writes", 1).json();
    assert_eq!(
        differences(result_of(&report, bad)),
        ["different 0 value", r"extra 3 \x1b^", r"missing 3 \x1b~"]
    );
    assert_eq!(result_of(&report, bad)["method"], method);
    assert_eq!(result_of(&report, good)["result"], "identical");
    // A clean result for another replica does not clear the difference.
    vedette(sentinel, &format!("verify --pause-writes --replica 127.0.0.1:{good}"), 0);
    assert!(vedette(sentinel, "status", 1).stdout.contains("vedette verify mymaster"));

    let repair = format!("verify --json --pause-writes --repair --save-dir {}", fleet.dir.path().display());
    let report = vedette(sentinel, &repair, 0).json();
    let saved = std::fs::read(report["repairs"][0]["saved_to"].as_str().unwrap()).unwrap();
    assert!(String::from_utf8_lossy(&saved).contains("only^copy"));
    assert_eq!(Wire::connect(bad).line("GET value").as_str(), Some("only~copy"));
    fleet.sentinels[0].await_log("-data-differs");
    assert!(fleet.group_status().missing_conditions.iter().all(|condition| !condition.critical));
    fleet
}

#[test]
fn differences_are_named_under_writes_and_repaired() {
    let mut fleet = find_and_repair(Data::Bundled, "checksums");
    let sentinel = fleet.sentinels[0].port;
    vedette(sentinel, "verify other", 2);
    fleet.data[2].kill();
    assert!(vedette(sentinel, "verify --retry 0", 3).stdout.contains("does not answer"));
    fleet.sentinels[0].kill();
    vedette(sentinel, "verify", 3);
}

#[test]
fn stock_servers_are_compared_by_reads_and_repaired() {
    find_and_repair(Data::Stock, "reads");
}

#[test]
fn a_scheduled_alert_outlasts_a_switchover_and_ends_after_a_clean_run() {
    let write = format!("MSET {}", Vec::from_iter((0..300).map(|n| format!("{n} ~"))).join(" "));
    let fleet = diverged(Data::Bundled, &[&write], "verify: [{name: mymaster, schedule: '* * * * * *'}]\n");
    let (sentinel, promoted) = (fleet.sentinels[0].port, fleet.data[1].port);
    fleet.sentinels[0].await_log("+data-differs");
    switch_over(sentinel, &format!(" --to 127.0.0.1:{promoted}"));

    let repair = format!("verify --json --repair --save-dir {}", fleet.dir.path().display());
    let ended = vedette(sentinel, &repair, 1);
    assert!(
        ended.stderr.contains("--repair --replica") && !ended.stderr.contains("vedette failover"),
        "{ended:?}"
    );
    let result = result_of(&ended.json(), fleet.data[0].port).clone();
    assert_eq!((differences(&result).len(), &result["more_differences"]), (100, &Value::Bool(true)));
    assert!(!fleet.has_logged("-data-differs"));

    fleet.write(promoted, &["FLUSHALL"]);
    fleet.wait("the alert ends", DEADLINE, || fleet.has_logged("-data-differs"));
}

#[test]
fn nothing_is_repaired_from_a_master_that_no_replica_agrees_with() {
    let fleet = diverged(Data::Stock, &["SET value ~"], "");
    run(&mut Wire::connect(fleet.data[2].port), &["CONFIG SET replica-read-only no", "SET value ^"]);
    let repair = format!("verify --repair --save-dir {}", fleet.dir.path().display());
    assert!(vedette(fleet.sentinels[0].port, &repair, 1).stderr.contains("the master may be wrong"));
}

#[test]
fn a_backup_does_not_copy_a_differing_replica() {
    let mut fleet = diverged(Data::Stock, &["SET value ~"], "");
    let (sentinel, [master, bad, good]) = (fleet.sentinels[0].port, [0, 1, 2].map(|at| fleet.data[at].port));
    vedette(sentinel, "verify", 1);
    let line = format!("backup --json --force -o {}", fleet.dir.path().join("backup.rdb").display());
    let assert_backup = |options: &str, source: u16, warning: Option<&str>| {
        let report = vedette(sentinel, &format!("{line}{options}"), 0).json();
        assert_eq!(report["sources"][0], format!("127.0.0.1:{source}"));
        let warnings = report["warnings"].to_string();
        assert!(warning.map_or(warnings == "[]", |text| warnings.contains(text)), "{warnings}");
    };
    assert_backup("", good, None);
    assert_backup(&format!(" --from 127.0.0.1:{bad}"), bad, Some("had different data"));
    fleet.data[2].kill();
    fleet.await_sync_set(&[bad]);
    assert_backup("", master, Some("so its master sent the snapshot"));
}

#[test]
fn a_switchover_does_not_choose_a_differing_replica() {
    let fleet = diverged(Data::Bundled, &["SET value ~"], "");
    let (sentinel, [master, bad, good]) = (fleet.sentinels[0].port, [0, 1, 2].map(|at| fleet.data[at].port));
    run(&mut Wire::connect(bad), &["CONFIG SET replica-priority 1"]);
    vedette(sentinel, "verify", 1);
    switch_over(sentinel, "");
    assert_eq!(fleet.await_switch(master, DEADLINE).0, good);
    assert!(vedette(sentinel, "explain mymaster", 0).stdout.contains("had different data"));
}

/// Kills the master after a write of `bytes` that only the differing replica confirms. Returns the new master too.
fn fail_with_differing_replica_ahead(data: Data, bytes: usize) -> (Fleet, u16) {
    let mut fleet = diverged(data, &["SET value ~"], "");
    let [master, bad, good] = [0, 1, 2].map(|at| fleet.data[at].port);
    vedette(fleet.sentinels[0].port, "verify", 1);
    run(&mut Wire::connect(bad), &["CONFIG SET repl-backlog-size 64kb"]);
    // An unknown user keeps the other replica from reconnecting.
    run(
        &mut Wire::connect(good),
        &["CONFIG SET masteruser nobody masterauth wrong", "CLIENT KILL TYPE master", "SAVE"],
    );
    eventually("the link is closed", || {
        Wire::connect(good).line("CLIENT KILL TYPE master");
        info_field(master, "connected_slaves").as_deref() == Some("1")
    });
    let mut wire = Wire::connect(master);
    run(&mut wire, &[&format!("SET confirmed {}", "x".repeat(bytes))]);
    assert_eq!(wire.line("WAIT 1 0").as_integer(), Some(1));
    fleet.data[0].kill();
    assert_eq!(
        Wire::once(good, &["CONFIG", "SET", "masteruser", "", "masterauth", ""]).unwrap().error(),
        None
    );
    let promoted = fleet.await_switch(master, DEADLINE).0;
    assert_eq!(Wire::connect(promoted).line("EXISTS confirmed").as_integer(), Some(1));
    (fleet, promoted)
}

#[test]
fn a_failover_copies_the_last_writes_from_a_differing_replica() {
    for data in [Data::Bundled, Data::Stock] {
        let (fleet, promoted) = fail_with_differing_replica_ahead(data, 1);
        assert_eq!(Wire::connect(promoted).line("GET value").as_str(), Some("~"), "{}", fleet.logs());
        assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
    }
}

#[test]
fn a_differing_replica_is_promoted_and_reported_if_its_backlog_is_too_short() {
    let (fleet, promoted) = fail_with_differing_replica_ahead(Data::Bundled, 1 << 20);
    assert_eq!(promoted, fleet.data[1].port, "{}", fleet.logs());
    fleet.sentinels[0].await_log("had different data");
    fleet.data[2].await_log("are kept in divergent-");
}

#[test]
fn a_promoted_differing_replica_is_not_the_source_of_a_repair() {
    let fleet = diverged(Data::Bundled, &["SET value ~"], "");
    let (sentinel, [master, bad]) = (fleet.sentinels[0].port, [0, 1].map(|at| fleet.data[at].port));
    vedette(sentinel, "verify", 1);
    switch_over(sentinel, &format!(" --to 127.0.0.1:{bad}"));
    let repair = format!("verify --repair --save-dir {}", fleet.dir.path().display());
    for (line, text) in [("verify", "an operator promoted the master"), (&repair, "not repaired")] {
        let ended = vedette(sentinel, line, 1);
        assert!(ended.stderr.contains(text) && !ended.stdout.contains("--repair"), "{ended:?}");
    }
    let status = vedette(sentinel, "status", 1).stdout;
    assert!(
        status.contains("operator promoted the master") && status.contains("--repair --replica"),
        "{status}"
    );
    switch_over(sentinel, &format!(" --to 127.0.0.1:{master}"));
    vedette(sentinel, &repair, 0);
    assert_eq!(Wire::connect(bad).line("GET value").as_str(), Some("~"));
}

#[test]
fn a_cluster_is_identical_while_slots_move() {
    let fleet = Cluster::start("--shards 2 --replicas 1");
    fleet.wait_until_healthy();
    // The tag is in slot 3300.
    let pairs = Vec::from_iter((0..1000).map(|n| format!("{{b}}{n} {}", "x".repeat(400)))).join(" ");
    let write = Vec::from_iter(["MSET"].into_iter().chain(pairs.split(' ')));
    // A master whose lease lapsed refuses writes briefly.
    fleet.eventually("the keys are written", || {
        Wire::once(fleet.master("shard-1"), &write).is_some_and(|reply| reply.is_ok())
    });
    fleet.ok("set mycluster move-rate 4kb");
    fleet.ok("move mycluster --slots 3300 --to shard-2 --no-wait");
    fleet.eventually("keys are copied", || fleet.cluster().moves.iter().any(|it| it.keys_sent > 1));
    let report = vedette(fleet.sentinels[0], "verify mycluster --json", 0).json();
    assert_eq!(report["groups"][0]["replicas"][0]["keys"], 1000);
    assert_eq!(report["groups"][1]["replicas"][0]["result"], "identical");
    assert_eq!(fleet.cluster().moves[0].state, MoveState::Copying);
}
