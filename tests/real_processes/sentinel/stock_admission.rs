//! What the sentinels assume of a stock server: its settings, its identity and a readable INFO.

use crate::support::fleet::{Builder, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Ended, Peer, Wire, eventually, free_port, require, spawn_vedette};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use vedette::base::model::problems::Problem;
use vedette::base::resp::{Reply, encode};

const TABLE: &str = include_str!("../modern/files/stock-settings.txt");

/// Gives a setting a value that breaks a guarantee, and waits until the sentinels have reported or corrected it.
type Trial = fn(&mut Fleet);

/// They run in this order on one master and its replica. The last two are not undone.
const TRIALS: &[(&str, Trial)] = &[
    ("min-replicas-to-write", |fleet| is_corrected(fleet, "min-replicas-to-write", "0")),
    ("min-replicas-max-lag", |fleet| is_corrected(fleet, "min-replicas-max-lag", "0")),
    ("repl-ping-replica-period", |fleet| is_corrected(fleet, "repl-ping-replica-period", "10")),
    ("replica-read-only", |fleet| {
        // The INFO of a master does not have the setting.
        for server in [0, 1] {
            is_reported(fleet, server, &[("replica-read-only", "no")], Some("read-only-replicas"));
        }
    }),
    ("replica-ignore-maxmemory", |fleet| an_evicting_replica_is_reported(fleet)),
    ("replica-priority", |fleet| is_reported(fleet, 1, &[("replica-priority", "0")], Some("no-candidate"))),
    ("masterauth", |fleet| is_reported(fleet, 1, &[("masterauth", "wrong")], None)),
    ("requirepass", |fleet| is_reported(fleet, 1, &[("requirepass", "other")], None)),
    ("replica-announce-ip", a_replica_with_two_addresses_counts_once),
    ("databases", |fleet| {
        fleet.data[1].kill();
        fleet.data[1].add_arguments(&["--databases", "2"]);
        fleet.data[1].start();
        let mut master = Wire::connect(fleet.data[0].port);
        // A snapshot with this database would make the replica exit.
        eventually("the replica has synced", || {
            Wire::once(fleet.data[1].port, &["ROLE"]).is_some_and(|role| {
                role.as_array().is_some_and(|items| items[3].as_str() == Some("connected"))
            })
        });
        assert!(master.line("SELECT 2").is_ok());
        eventually("the master takes the write", || master.line("SET key 1").is_ok());
        await_problem(fleet, fleet.data[1].port, Some("enough-databases"));
    }),
    ("replica-announce-port", |fleet| {
        let (mut replica, closed) = (Wire::connect(fleet.data[1].port), free_port());
        set(&mut replica, "replica-announce-port", &closed.to_string());
        replica.line("CLIENT KILL TYPE master");
        await_problem(fleet, closed, None);
    }),
];

fn pair(data: Data) -> Builder {
    Fleet::builder().data(data).with_files().nodes(2).sentinels(1).directive("repl-diskless-sync-delay", "0")
}

fn master_of(fleet: &Fleet) -> Wire {
    Wire::connect(fleet.data[0].port)
}

fn get(server: &mut Wire, name: &str) -> String {
    server.ask(&["CONFIG", "GET", name]).as_array().unwrap()[1].as_str().unwrap().to_owned()
}

fn set(server: &mut Wire, name: &str, value: &str) {
    let reply = server.ask(&["CONFIG", "SET", name, value]);
    assert!(reply.is_ok(), "{name} {value}: {reply:?}");
}

fn vedette(fleet: &Fleet, line: &str) -> Ended {
    Ended::of(spawn_vedette(format!("{line} --sentinel 127.0.0.1:{}", fleet.sentinels[0].port).split(' ')))
}

/// Waits for a problem that names this server and fails the status.
fn await_problem(fleet: &Fleet, port: u16, kind: Option<&str>) {
    fleet.wait(&format!("the status reports {kind:?} of {port}"), DEADLINE, || {
        fleet.status().problems.iter().any(|problem| {
            problem.fails_status()
                && kind.is_none_or(|kind| problem.kind.name() == kind)
                && problem.servers.iter().any(|server| server.port == port)
        })
    });
}

fn await_healthy(fleet: &Fleet) {
    fleet.wait("the status is healthy", DEADLINE, || {
        !fleet.status().problems.iter().any(Problem::fails_status)
    });
}

fn is_corrected(fleet: &Fleet, name: &str, wrong: &str) {
    let mut master = master_of(fleet);
    fleet.wait("the sentinels manage the master", DEADLINE, || {
        get(&mut master, "min-replicas-to-write") == "1"
    });
    set(&mut master, name, wrong);
    fleet.wait(&format!("{name} is corrected"), DEADLINE, || get(&mut master, name) != wrong);
}

/// Without a `kind`, the settings concern logins, so the server's other connections are closed.
fn is_reported(fleet: &Fleet, server: usize, settings: &[(&str, &str)], kind: Option<&str>) {
    let port = fleet.data[server].port;
    let mut server = Wire::connect(port);
    let before = Vec::from_iter(settings.iter().map(|(name, _)| (*name, get(&mut server, name))));
    settings.iter().for_each(|(name, value)| set(&mut server, name, value));
    if kind.is_none() {
        server.line("CLIENT KILL TYPE master");
        server.line("CLIENT KILL TYPE normal");
    }
    await_problem(fleet, port, kind);
    before.iter().for_each(|(name, value)| set(&mut server, name, value));
    await_healthy(fleet);
}

fn an_evicting_replica_is_reported(fleet: &Fleet) {
    let settings = [("maxmemory", "1gb"), ("replica-ignore-maxmemory", "no")];
    is_reported(fleet, 1, &settings, Some("replicas-keep-keys"));
}

fn a_replica_with_two_addresses_counts_once(fleet: &mut Fleet) {
    let mut replica = Wire::connect(fleet.data[1].port);
    for host in ["127.0.0.2", "127.0.0.1"] {
        set(&mut replica, "replica-announce-ip", host);
        replica.line("CLIENT KILL TYPE master");
        fleet.wait(&format!("the only replica is at {host}"), DEADLINE, || {
            let group = fleet.group_status();
            assert!(group.sync_set.len() <= 1, "{:?}", group.sync_set);
            group.replicas.len() == 1 && group.sync_set.first().is_some_and(|member| member.host == host)
        });
        await_healthy(fleet);
    }
}

/// A server in cluster mode has no replica outside its cluster, so it needs a fleet of its own.
fn cluster_mode_is_reported(data: Data) {
    let builder = pair(data).nodes(1).directive("cluster-enabled", "yes");
    let fleet = builder.directive("cluster-port", &free_port().to_string()).start();
    fleet.wait("cluster mode is reported", DEADLINE, || {
        fleet.status().problems.iter().any(|problem| problem.kind.name() == "stock-standalone")
    });
}

fn names(block: &str) -> impl Iterator<Item = &str> {
    block.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

fn assert_settings_are_listed(server: &mut Wire) {
    let listed = BTreeSet::from_iter(names(TABLE));
    let reply = server.line("CONFIG GET *");
    let all = Vec::from_iter(reply.as_array().unwrap().iter().step_by(2).map(|name| name.as_str().unwrap()));
    let unlisted = Vec::from_iter(all.iter().filter(|name| !listed.contains(*name)));
    assert!(all.len() > 100 && unlisted.is_empty(), "add these to stock-settings.txt: {unlisted:?}");
}

#[test]
fn every_setting_is_listed_and_each_assumed_one_is_reported_or_corrected() {
    let blocks = Vec::from_iter(TABLE.split("\n\n").skip(1));
    assert!(
        blocks.iter().all(|block| block.starts_with("# assumed: ") || block.starts_with("# irrelevant: "))
    );
    let assumed = blocks.iter().filter(|block| block.starts_with("# assumed: "));
    assert_eq!(
        BTreeSet::from_iter(assumed.filter_map(|block| names(block).next())),
        BTreeSet::from_iter(TRIALS.iter().map(|(name, _)| *name).chain(["cluster-enabled"]))
    );
    require(&["redis6", "redis8", "valkey9"]);
    std::thread::scope(|scope| {
        for data in [Data::Redis6, Data::Peer(Peer::Redis8), Data::Peer(Peer::Valkey9)] {
            scope.spawn(move || {
                let builder = pair(data);
                let mut fleet = builder.data_only();
                fleet.data[1].kill();
                fleet.data[1].add_arguments(&["--bind", "127.0.0.1", "127.0.0.2"]);
                fleet.data[1].start();
                builder.add_sentinels(&mut fleet);
                fleet.await_ready(1);
                assert_settings_are_listed(&mut master_of(&fleet));
                for (name, trial) in TRIALS {
                    println!("trying {name} on {}", fleet.data[0].port);
                    trial(&mut fleet);
                }
                // Redis 6.2 has no `cluster-port`, and the port that it derives is not reserved for this test.
                if data != Data::Redis6 {
                    cluster_mode_is_reported(data);
                }
            });
        }
    });
}

#[test]
fn a_bundled_replica_must_keep_its_keys_too() {
    an_evicting_replica_is_reported(&pair(Data::Bundled).start());
}

/// Redis 7.0 has a line in INFO for each first word of an error.
#[test]
fn errors_of_scripts_do_not_hide_the_master() {
    const COUNT: usize = 25_000;
    let fleet = pair(Data::Stock).start();
    let (old, mut master, mut commands) = (fleet.data[0].port, master_of(&fleet), Vec::new());
    let long_keys = (1..COUNT).map(|user| format!("rate-limit:login:user:{user:08}").into_bytes());
    for key in long_keys.chain([b"job:\x9f\x1c\xe2".to_vec()]) {
        let script = b"return redis.error_reply(KEYS[1] .. ' is locked')";
        encode::command(&mut commands, &[&b"EVAL"[..], script, b"1", &key]);
    }
    master.send_raw(&commands);
    (0..COUNT).for_each(|_| assert!(master.next().unwrap().error().is_some()));
    let file = fleet.dir.path().join("backup.rdb");
    let backup = vedette(&fleet, &format!("backup --from 127.0.0.1:{old} -o {}", file.display()));
    assert_eq!(backup.code, Some(0), "{backup:?}");
    // A busy machine can make one attempt exceed its limit on the pause.
    fleet.wait("a switchover succeeds", DEADLINE, || vedette(&fleet, "failover mymaster").code == Some(0));
    fleet.await_sync_set(&[old]);
    await_healthy(&fleet);
}

#[test]
fn a_reply_that_is_no_info_is_a_problem() {
    let fleet = pair(Data::Stock).start();
    let rename = |to| {
        fleet.sentinel_command(
            fleet.sentinels[0].port,
            &["SENTINEL", "SET", GROUP, "rename-command", "INFO", to],
        )
    };
    rename("TIME");
    await_problem(&fleet, fleet.data[0].port, Some("current-info"));
    rename("INFO");
    await_healthy(&fleet);
}

/// Runs a switchover of writable servers while clients write, and checks that the master has their acknowledged writes.
fn switch_over_under_load(denied: &str) -> Ended {
    let fleet = pair(Data::Stock).directive("replica-read-only", "no").start();
    assert!(master_of(&fleet).line(&format!("ACL SETUSER default {denied}")).is_ok());
    // A new connection discards the settings that the sentinel has read.
    master_of(&fleet).line("CLIENT KILL TYPE normal");
    fleet.wait("the sentinel has reconnected", DEADLINE, || fleet.group_status().situation.name() == "ok");
    let (acknowledged, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let ended = std::thread::scope(|scope| {
        for _ in 0..4 {
            // A client that connected after the demotion could write to the replica.
            let mut client = master_of(&fleet);
            let (acknowledged, is_done) = (&acknowledged, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed)
                    && matches!(client.try_ask(&["INCR", "count"]), Some(Reply::Integer(_)))
                {
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        }
        eventually("clients write", || acknowledged.load(Ordering::Relaxed) > 20);
        // A busy machine can exceed the default limit on the pause.
        let ended = vedette(&fleet, "failover mymaster --timeout 30s");
        is_done.store(true, Ordering::Relaxed);
        ended
    });
    let count = Wire::connect(fleet.master().unwrap()).line("GET count").as_integer().unwrap();
    assert!(count as usize >= acknowledged.into_inner(), "{ended:?}");
    ended
}

#[test]
fn a_switchover_of_writable_servers_loses_no_acknowledged_write() {
    for denied in ["on", "-config"] {
        let ended = switch_over_under_load(denied);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let ended = switch_over_under_load("-config -client|pause");
    assert!(ended.code == Some(1) && ended.stderr.contains("replica-read-only yes"), "{ended:?}");
}

#[test]
fn a_backup_of_redis_6_warns_that_it_cannot_be_restored() {
    require(&["redis6"]);
    let fleet = pair(Data::Redis6).start();
    let ended = vedette(&fleet, &format!("backup -o {}", fleet.dir.path().join("backup.rdb").display()));
    assert!(ended.code == Some(0) && ended.stderr.contains("older than Redis 7.0"), "{ended:?}");
}
