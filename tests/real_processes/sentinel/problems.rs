//! Each reason for which clients cannot write is reported as one problem, which ends with its cause.

use crate::aof::disk_full::Disk;
use crate::support::fleet::{Builder, Data, Fleet};
use crate::support::{Authority, DEADLINE, Ended, Wire, require, spawn_vedette};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use vedette::base::model::problems::{Problem, Severity};

fn pair(data: Data) -> Builder {
    let builder = Fleet::builder().data(data).with_files().nodes(2).sentinels(1).down_after_ms(30_000);
    builder.directive("repl-diskless-sync-delay", "0")
}

/// The scenarios mostly wait, so they run side by side.
fn with_bundled_and_stock(scenario: fn(Data)) {
    std::thread::scope(|scope| {
        scope.spawn(|| scenario(Data::Stock));
        scenario(Data::Bundled);
    });
}

fn send(port: u16, line: &str) {
    let reply = Wire::connect(port).line(line);
    assert!(reply.error().is_none(), "{line}: {reply:?}");
}

fn exit_code(fleet: &Fleet, line: &str) -> Option<i32> {
    let line = format!("{line} --sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
    Ended::of(spawn_vedette(line.split(' ').skip(1))).code
}

/// Waits until `kind` is the only problem that alerts. With `error`, a write must get that reply too.
fn await_only(fleet: &Fleet, kind: &str, error: Option<&str>) -> Problem {
    let mut open = Vec::new();
    fleet.wait(kind, DEADLINE, || {
        let is_refused = error.is_none_or(|code| {
            let reply = Wire::once(fleet.data[0].port, &["SET", "key", &"x".repeat(8192)]);
            reply.is_some_and(|reply| reply.error().is_some_and(|text| text.starts_with(code)))
        });
        let now = Vec::from_iter(fleet.status().problems.into_iter().filter(Problem::is_unhealthy));
        if !now.iter().map(|it| &it.key).eq(open.iter().map(|it: &Problem| &it.key)) {
            println!("{now:?}");
        }
        open = now;
        is_refused && open.len() == 1 && open[0].kind.name() == kind
    });
    open.remove(0)
}

fn await_healthy(fleet: &Fleet) {
    fleet.write(fleet.data[0].port, &["SET", "key", "value"]);
    fleet.wait("the status is healthy", DEADLINE, || exit_code(fleet, "vedette status") == Some(0));
}

#[test]
fn maxmemory_with_nothing_to_evict() {
    with_bundled_and_stock(|data| {
        let fleet = pair(data).start();
        let master = fleet.data[0].port;
        for (policy, error, raised) in [("volatile-lru", None, "1gb"), ("noeviction", Some("OOM"), "0")] {
            send(master, &format!("CONFIG SET maxmemory-policy {policy} maxmemory 1"));
            let problem = await_only(&fleet, "out-of-memory", error);
            assert_eq!((problem.severity, problem.servers[0].port), (Severity::Critical, master));
            assert_eq!(exit_code(&fleet, "vedette status"), Some(1));
            send(master, &format!("CONFIG SET maxmemory {raised}"));
            await_healthy(&fleet);
        }
    });
}

#[test]
fn master_at_maxclients_and_replicas_with_priority_0() {
    with_bundled_and_stock(|data| {
        let fleet = pair(data).start();
        let mut admin = Wire::connect(fleet.data[0].port);
        assert!(admin.line("CONFIG SET maxclients 10").error().is_none());
        let clients = Vec::from_iter((0..10).map(|_| Wire::connect(fleet.data[0].port)));
        assert_eq!(await_only(&fleet, "max-clients", None).severity, Severity::Critical);
        drop(clients);
        send(fleet.data[1].port, "CONFIG SET replica-priority 0");
        await_only(&fleet, "no-candidate", None);
        send(fleet.data[1].port, "CONFIG SET replica-priority 1");
        await_healthy(&fleet);
    });
}

#[test]
fn full_disk_of_a_master() {
    with_bundled_and_stock(|data| {
        let (disk, builder) = (Disk::new("1m"), pair(data).nodes(0));
        let mut fleet = builder.data_only();
        let file = fleet.dir.path().join("master.conf");
        fs::write(&file, "").unwrap();
        let command: &[&str] = if data == Data::Bundled {
            &[env!("CARGO_BIN_EXE_vedette"), "server"]
        } else {
            require(&["redis-server"]);
            &["redis-server", file.to_str().unwrap()]
        };
        fleet.data.push(disk.daemon(command, fleet.dir.path().join("master.log")));
        fleet.add_server(&builder, crate::support::free_port(), Some(fleet.data[0].port));
        builder.add_sentinels(&mut fleet);
        fleet.await_ready(1);
        fs::write(disk.path("filler"), vec![1; 2 << 20]).unwrap_err();
        assert_eq!(await_only(&fleet, "master-cannot-persist", Some("MISCONF")).severity, Severity::Critical);
        fs::remove_file(disk.path("filler")).unwrap();
        await_healthy(&fleet);
    });
}

#[test]
fn failing_save_of_a_replica() {
    with_bundled_and_stock(|data| {
        let fleet = pair(data).nodes(3).start();
        let (replica, file) = (fleet.data[1].port, fleet.dir.path().join("data-2/dump.rdb"));
        let _ = fs::remove_file(&file);
        fs::create_dir(&file).unwrap();
        fleet.write(replica, &["BGSAVE"]);
        let problem = await_only(&fleet, "persistence-failing", None);
        assert_eq!((problem.severity, problem.servers[0].port), (Severity::Warning, replica));
        fs::remove_dir(&file).unwrap();
        fleet.write(replica, &["BGSAVE"]);
        await_healthy(&fleet);
    });
}

#[test]
fn fewer_replicas_than_min_replicas_to_write() {
    with_bundled_and_stock(|data| {
        let builder = pair(data).directive("min-replicas-to-write", "2");
        let mut fleet = builder.start();
        let problem = await_only(&fleet, "writes-refused", Some("NOREPLICAS"));
        assert!(problem.evidence.contains("min-replicas-to-write"), "{problem:?}");
        fleet.add_server(&builder, crate::support::free_port(), Some(fleet.data[0].port));
        await_healthy(&fleet);
    });
}

#[test]
fn synchronous_master_without_its_replica_writes_after_the_printed_commands() {
    let builder = pair(Data::Bundled).down_after_ms(2000).directive("require-supervision", "yes");
    let mut fleet = builder.extra("    durability: sync\n").start();
    await_healthy(&fleet);
    fleet.data[1].kill();
    let problem = await_only(&fleet, "writes-refused", Some("NOREPLICAS"));
    assert_eq!(problem.servers[0].port, fleet.data[1].port);
    for command in &problem.commands {
        assert_eq!(exit_code(&fleet, command), Some(0), "{command}");
    }
    fleet.write(fleet.data[0].port, &["SET", "key", "value"]);
    await_only(&fleet, "degraded", None);
}

#[test]
fn paused_writes() {
    with_bundled_and_stock(|data| {
        let fleet = pair(data).down_after_ms(4000).start();
        let master = fleet.data[0].port;
        // A stock server shows its pause only to a hello. The new link gets the last scheduled one.
        send(fleet.sentinels[0].port, "SENTINEL DEBUG PUBLISH-PERIOD 600000");
        send(master, "CONFIG RESETSTAT");
        send(master, "CLIENT KILL TYPE normal");
        fleet.wait("a hello is published", DEADLINE, || {
            Wire::connect(master).line("INFO commandstats").as_str().unwrap().contains("cmdstat_publish")
        });
        send(master, "CLIENT PAUSE 600000 WRITE");
        let mut writer = TcpStream::connect(("127.0.0.1", master)).unwrap();
        writer.write_all(b"SET key value\r\n").unwrap();
        let problem = await_only(&fleet, "writes-paused", None);
        assert!(problem.remedy.contains("CLIENT UNPAUSE"));
        assert_eq!(problem.remedy.contains("agent"), data == Data::Stock);
        send(master, "CLIENT UNPAUSE");
        await_healthy(&fleet);
    });
}

fn empty_directory(fleet: &Fleet, name: &str) {
    let path = fleet.dir.path().join(name);
    fs::remove_dir_all(&path).unwrap();
    fs::create_dir(&path).unwrap();
}

#[test]
fn old_replica_of_a_reinstalled_master_is_not_supervised() {
    let mut fleet = pair(Data::Bundled).start();
    let has_id = |port| {
        let info = Wire::once(port, &["INFO"]);
        info.is_some_and(|info| {
            info.as_str()
                .unwrap()
                .lines()
                .any(|line| line.starts_with("vedette_group_id:") && line.len() > 40)
        })
    };
    fleet.wait("the replica has the group id", DEADLINE, || has_id(fleet.data[1].port));
    fleet.data[1].stop();
    fleet.sentinels[0].kill();
    fleet.data[0].kill();
    empty_directory(&fleet, "sentinel-1");
    empty_directory(&fleet, "data-1");
    fleet.data[0].start();
    fleet.sentinels[0].start();
    fleet.wait("the master has a new id", DEADLINE, || has_id(fleet.data[0].port));
    fleet.data[1].resume();
    assert_eq!(await_only(&fleet, "supervised-servers", None).servers[0].port, fleet.data[1].port);
    fleet.data[1].kill();
    empty_directory(&fleet, "data-2");
    fleet.data[1].start();
    await_healthy(&fleet);
}

#[test]
fn master_that_was_never_seen_is_unknown() {
    let fleet = Fleet::builder().nodes(0).sentinels(1).down_after_ms(200).launch();
    fleet.sentinels[0].await_log("-failover-abort-no-good-slave");
    await_only(&fleet, "unknown", None);
}

#[test]
fn tls_port_that_gets_plaintext_is_not_reported_as_dead() {
    with_bundled_and_stock(|data| {
        let dir = tempfile::tempdir().unwrap();
        let mut fleet = pair(data).nodes(1).tls(&Authority::new(dir.path(), "ca")).data_only();
        pair(data).add_sentinels(&mut fleet);
        await_only(&fleet, "master-tls", None);
    });
}

#[test]
fn stock_server_with_other_data_is_not_supervised() {
    let builder = pair(Data::Stock).nodes(3);
    let mut fleet = builder.start();
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
    let other = fleet.add_server(&builder, crate::support::free_port(), None);
    fleet.write(fleet.data[other].port, &["SET", "other", "data"]);
    send(fleet.data[other].port, "SAVE");
    fleet.data[other].kill();
    fleet.data[1].kill();
    fleet.data[other].move_to(replica);
    fleet.data[other].start();
    let problem = await_only(&fleet, "foreign-data", None);
    assert!(problem.servers[0].port == replica && problem.remedy.contains("REPLICAOF"), "{problem:?}");
    send(replica, &format!("REPLICAOF 127.0.0.1 {master}"));
    await_healthy(&fleet);
}
