//! The sentinels make a stock master start as a replica, and undo that when they stop managing it.

use crate::support::fleet::{Daemon, Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Peer, Wire};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use vedette::base::model::problems::Severity;
use vedette::base::resp::Reply;

const LINE: &str = "replicaof 127.0.0.1 1\n";

fn on_each_version(scenario: fn(Data)) {
    let peers = Peer::ALL.into_iter().filter(|peer| peer.server_program().is_some()).map(Data::Peer);
    std::thread::scope(|scope| {
        for data in [Data::Redis6, Data::Stock].into_iter().chain(peers) {
            scope.spawn(move || scenario(data));
        }
    });
}

fn start(data: Data, more: &str) -> Fleet {
    let builder =
        Fleet::builder().data(data).with_files().sentinels(1).directive("repl-diskless-sync-delay", "0");
    builder.extra(format!("{more}{PATIENT_RAFT}")).start()
}

fn file(fleet: &Fleet, port: u16) -> String {
    let name = &fleet.data[fleet.index_of(port)].name;
    std::fs::read_to_string(fleet.dir.path().join(format!("{name}.conf"))).unwrap()
}

fn await_line(fleet: &Fleet, port: u16) {
    fleet.wait("the master's file has the replica role", DEADLINE, || {
        file(fleet, port).contains(LINE) && min_replicas(port).as_deref() == Some("1")
    });
}

fn min_replicas(port: u16) -> Option<String> {
    let reply = Wire::once(port, &["CONFIG", "GET", "min-replicas-to-write"])?;
    Some(reply.as_array()?.get(1)?.as_str()?.to_owned())
}

fn manage(fleet: &Fleet, value: &str) {
    fleet
        .sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "manage-min-replicas", value]);
}

fn severity(fleet: &Fleet) -> Option<Severity> {
    fleet.status().problems.into_iter().find(|it| it.kind.name() == "starts-as-replica").map(|it| it.severity)
}

/// Repeats the commands on one connection until `is_done`. No reply may be an error, and the connection must stay open.
fn keep_sending(port: u16, lines: &[&str], is_done: &AtomicBool) {
    let mut wire = Wire::with_timeout(port, DEADLINE).unwrap();
    for round in (1_u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        for line in lines {
            assert_eq!(wire.line(line).error(), None, "{line}, round {round}");
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn a_serving_master_is_rewritten_without_an_error_or_a_full_sync() {
    on_each_version(|data| {
        let fleet = start(data, "    manage-min-replicas: no\n");
        let master = fleet.data[0].port;
        assert!(Wire::connect(master).line("CONFIG SET min-replicas-to-write 1").is_ok());
        fleet.write(master, &["SET", "first", "write"]);
        let blocking = std::iter::repeat_n("BRPOP jobs 0", 70).chain(["XREAD BLOCK 0 STREAMS stream $"]);
        let blocked = Vec::from_iter(blocking.map(|command| {
            let mut client = Wire::with_timeout(master, DEADLINE).unwrap();
            client.send_raw(format!("{command}\r\n").as_bytes());
            client
        }));
        fleet.wait("the clients block", DEADLINE, || {
            info_field(master, "blocked_clients").as_deref() == Some("71")
        });
        let (full_syncs, is_done) = (info_field(master, "sync_full"), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| keep_sending(master, &["INCR count", "GET count"], &is_done));
            scope.spawn(|| keep_sending(master, &["INCR confirmed", "WAIT 1 0"], &is_done));
            scope.spawn(|| {
                let mut reader = Wire::with_timeout(master, DEADLINE).unwrap();
                while let Some(reply) = reader.try_ask(&["XREAD", "BLOCK", "1", "STREAMS", "stream", "$"]) {
                    assert_eq!(reply.error(), None);
                    if is_done.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
            let rewrite = scope.spawn(|| {
                manage(&fleet, "yes");
                await_line(&fleet, master);
                fleet.await_replicas(master);
            });
            let outcome = rewrite.join();
            is_done.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
        for mut client in blocked {
            assert_eq!(String::from_utf8_lossy(&client.rest()), "");
        }
        assert_eq!(info_field(master, "sync_full"), full_syncs);
        assert!(file(&fleet, master).contains("min-replicas-to-write 1\n"), "the operator's value stays");
        assert_eq!((fleet.master(), severity(&fleet)), (Some(master), None));
    });
}

#[test]
fn writes_that_exceed_the_backlog_wait_until_the_replicas_have_reconnected() {
    on_each_version(|data| {
        let fleet = start(data, "    manage-min-replicas: no\n");
        let master = fleet.data[0].port;
        // A backlog of 1 MB, which is the default before Valkey 8.
        assert!(Wire::connect(master).line("CONFIG SET repl-backlog-size 1mb").is_ok());
        let (full_syncs, is_done) = (info_field(master, "sync_full"), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut wire, value) = (Wire::with_timeout(master, DEADLINE).unwrap(), "v".repeat(10_000));
                let burst = "for i = 1, 200 do redis.call('SET', KEYS[1], ARGV[1]) end return 1";
                while !is_done.load(Ordering::Relaxed) {
                    assert_eq!(wire.try_ask(&["EVAL", burst, "1", "big", &value]), Some(Reply::Integer(1)));
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
            let rewrite = scope.spawn(|| {
                manage(&fleet, "yes");
                await_line(&fleet, master);
                fleet.await_replicas(master);
            });
            let outcome = rewrite.join();
            is_done.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
        assert_eq!(info_field(master, "sync_full"), full_syncs);
    });
}

#[test]
fn a_master_that_restarts_from_an_old_snapshot_takes_no_write() {
    on_each_version(|data| {
        let mut fleet = start(data, "");
        // First the master that was found, and then one that was promoted.
        for round in 1..=2 {
            let old = fleet.master().unwrap();
            await_line(&fleet, old);
            assert!(Wire::connect(old).line("SAVE").is_ok());
            let mut wire = Wire::connect(old);
            assert_eq!(wire.line("INCR order"), Reply::Integer(round));
            assert_eq!(wire.line("WAIT 2 0"), Reply::Integer(2));
            let at = fleet.index_of(old);
            fleet.sentinels[0].stop();
            fleet.data[at].kill();
            fleet.data[at].start();
            fleet.wait("it refuses a write", DEADLINE, || {
                let Some(reply) = Wire::once(old, &["INCR", "order"]) else { return false };
                reply.error().expect("no write is taken").starts_with("READONLY")
            });
            fleet.sentinels[0].resume();
            let (new, _) = fleet.await_switch(old, DEADLINE);
            assert!(file(&fleet, new).contains(LINE), "the file is written before the promotion");
            fleet.await_replicas(new);
            fleet.await_ready(2);
            assert_eq!(Wire::connect(old).line("GET order").as_integer(), Some(round));
        }
    });
}

#[test]
fn a_switchover_writes_the_file_once_and_a_later_rewrite_is_undone() {
    let fleet = start(Data::Stock, "");
    let old = fleet.data[0].port;
    await_line(&fleet, old);
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    let (new, _) = fleet.await_switch(old, DEADLINE);
    assert!(file(&fleet, new).contains(LINE));
    let history = info_field(new, "master_replid");
    fleet.await_replicas(new);
    fleet.wait("the old master's file", DEADLINE, || {
        file(&fleet, old).contains(&format!("replicaof 127.0.0.1 {new}\n"))
    });
    await_line(&fleet, new);
    assert_eq!(info_field(new, "master_replid"), history);

    assert!(Wire::connect(new).line("CONFIG REWRITE").is_ok());
    fleet.wait("the master is frozen once", DEADLINE, || info_field(new, "master_replid") != history);
    await_line(&fleet, new);
}

#[test]
fn a_master_starts_as_a_master_again_once_it_is_not_managed() {
    for is_removed in [false, true] {
        let fleet = start(Data::Stock, "");
        let master = fleet.data[0].port;
        await_line(&fleet, master);
        match is_removed {
            true => fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "REMOVE", GROUP]),
            false => manage(&fleet, "no"),
        }
        fleet.wait("the file has no role", DEADLINE, || !file(&fleet, master).contains("replicaof"));
        assert!(!file(&fleet, master).contains("min-replicas-to-write 1"));
        assert_eq!(min_replicas(master).as_deref(), Some("0"));
    }
}

#[test]
fn a_master_that_is_restarted_in_maintenance_gets_its_role_back() {
    for data in [Data::Stock, Data::StockWithFile] {
        let mut fleet = start(data, "");
        let master = fleet.data[0].port;
        await_line(&fleet, master);
        fleet.write(master, &["SET", "k", "v"]);
        fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "PAUSE", GROUP]);
        Wire::connect(master).assert_closed_by("SHUTDOWN SAVE");
        fleet.data[0].wait();
        fleet.data[0].start();
        fleet.write(master, &["APPEND", "k", "w"]);
        assert_eq!(Wire::connect(master).line("GET k").as_str(), Some("vw"));
    }
}

#[test]
fn a_master_serves_after_a_reboot_from_which_its_replicas_do_not_return() {
    let mut fleet = start(Data::StockWithFile, "");
    let master = fleet.data[0].port;
    await_line(&fleet, master);
    fleet.write(master, &["SET", "k", "v"]);
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(Daemon::terminate);
    fleet.data[0].start();
    fleet.sentinels[0].start();
    fleet.write(master, &["APPEND", "k", "w"]);
    assert_eq!(Wire::connect(master).line("GET k").as_str(), Some("vw"));
}

#[test]
fn a_master_with_an_append_only_file_keeps_the_writes_that_its_replicas_lack() {
    let mut fleet = Fleet::builder().data(Data::StockWithFile).nodes(2).sentinels(1).start();
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
    await_line(&fleet, master);
    fleet.data[1].kill();
    fleet.await_sync_set(&[]);
    fleet.write(master, &["SET", "alone", "v"]);
    fleet.data[0].kill();
    fleet.data[0].start();
    fleet.write(master, &["SET", "after", "v"]);
    fleet.data[1].start();
    fleet.wait("the replica has both writes", DEADLINE, || {
        Wire::once(replica, &["EXISTS", "alone", "after"]) == Some(Reply::Integer(2))
    });
}

#[test]
fn a_master_without_a_file_is_a_warning_until_it_starts_as_a_replica() {
    let mut fleet =
        Fleet::builder().data(Data::Stock).nodes(2).sentinels(1).directive("save", "3600 1").start();
    let master = fleet.data[0].port;
    fleet.wait("the warning", DEADLINE, || severity(&fleet) == Some(Severity::Warning));
    fleet.write(master, &["SET", "k", "v"]);
    fleet.data[0].terminate();
    fleet.data[0].add_arguments(&["--replicaof", "127.0.0.1", "1"]);
    fleet.data[0].start();
    fleet.await_ready(1);
    fleet.wait("the group is healthy", DEADLINE, || {
        fleet.status().problems.iter().all(|it| it.kind.name() != "starts-as-replica")
    });
}

#[test]
fn a_master_that_denies_the_pause_is_left_alone_and_reported() {
    let fleet = start(Data::Stock, "    manage-min-replicas: no\n");
    let master = fleet.data[0].port;
    assert!(Wire::connect(master).line("ACL SETUSER default -client|pause").is_ok());
    let mut worker = Wire::connect(master);
    worker.send_raw(b"BRPOP jobs 0\r\n");
    manage(&fleet, "yes");
    fleet.wait("the warning", DEADLINE, || severity(&fleet) == Some(Severity::Warning));
    fleet.write(master, &["LPUSH", "jobs", "job"]);
    assert!(worker.next().unwrap().as_array().is_some());
}
