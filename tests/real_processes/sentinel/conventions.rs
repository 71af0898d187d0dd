//! The conventions of the command line on running fleets: names, units, pasted commands, and waiting for a leader.

use crate::support::fleet::{CLUSTER, Cluster, Daemon, Fleet, GROUP};
use crate::support::{DEADLINE, Ended, Process, Wire, eventually, free_port, spawn_vedette};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::Child;

fn spawn(sentinel: u16, line: &str) -> Child {
    spawn_vedette(format!("{line} --sentinel 127.0.0.1:{sentinel}").split(' '))
}

#[track_caller]
fn expect(sentinel: u16, line: &str, code: i32) -> Ended {
    let ended = Ended::of(spawn(sentinel, line));
    assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
    ended
}

#[track_caller]
fn json(sentinel: u16, line: &str) -> Value {
    expect(sentinel, &format!("{line} --json"), 0).json()
}

/// The groups of a JSON array of results.
fn groups(results: &Value) -> Vec<&str> {
    results.as_array().unwrap().iter().map(|result| result["group"].as_str().unwrap()).collect()
}

#[test]
fn the_only_group_needs_no_name() {
    let fleet = Fleet::start();
    let sentinel = fleet.sentinels[0].port;
    for line in ["explain", "pause --for 1h", "resume", "acknowledge", "failover --scheduled"] {
        assert_eq!(json(sentinel, line)["group"], GROUP, "{line}");
    }
    let master = format!("127.0.0.1:{}", fleet.master().unwrap());
    assert!(expect(sentinel, &format!("replica forget {master}"), 2).stderr.contains("is the master of"));
    let unchanged = expect(sentinel, &format!("failover --to {master}"), 0);
    assert!(unchanged.stdout.contains("is already the master"), "{unchanged:?}");
    assert_ne!(json(sentinel, "failover --timeout 1m --follow 2m")["master"], master.as_str());
    assert!(expect(sentinel, "failover --timeout 2m", 2).stderr.contains("60000ms"));
}

#[test]
fn a_printed_command_can_be_pasted() {
    let fleet = Fleet::start();
    let replica = format!("127.0.0.1:{}", fleet.data[1].port);
    let paused = expect(fleet.sentinels[0].port, &format!("pause --server {replica}"), 0);
    let whole = expect(fleet.sentinels[0].port, "resume", 0).stdout;
    assert!(whole.contains("nothing changed, it was not in maintenance"), "{whole}");
    let (_, command) = paused.stdout.split_once("run: vedette ").unwrap();
    let resumed = Ended::of(spawn_vedette(command.split_whitespace()));
    assert!(resumed.stdout.contains(&format!("{replica} of {GROUP}: maintenance is over")), "{resumed:?}");
    let resume =
        |server: &str| expect(fleet.sentinels[0].port, &format!("resume --server {server}"), 0).stdout;
    assert!(resume(&format!("127.0.0.1:{}", fleet.data[2].port)).contains("was not in maintenance"));
    assert!(resume("127.0.0.1:1").contains("has no such server"));
}

#[test]
fn the_name_of_a_cluster_means_all_its_shards() {
    let cluster = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    let (sentinel, shards) = (cluster.leader(), ["shard-1", "shard-2"]);
    let paused = || cluster.status().groups.iter().filter(|group| group.policy.paused.is_some()).count();
    assert_eq!(groups(&json(sentinel, &format!("pause {CLUSTER}"))), shards);
    cluster.eventually("both shards are in maintenance", || paused() == 2);
    assert_eq!(groups(&json(sentinel, &format!("resume {CLUSTER}"))), shards);
    cluster.eventually("the maintenance is over", || paused() == 0);
    for line in [format!("explain {CLUSTER}"), format!("acknowledge {CLUSTER}"), "explain".to_owned()] {
        assert_eq!(groups(&json(sentinel, &line)), shards, "{line}");
    }
    assert_eq!(json(sentinel, "explain shard-2")["group"], "shard-2");
    assert!(expect(sentinel, &format!("failover {CLUSTER}"), 2).stderr.contains("shard-1, shard-2"));

    for line in ["drain-shard shard-2", "rebalance shard-2=200", "move --slots 0-9 --to shard-2"] {
        assert_eq!(json(sentinel, &format!("cluster {line} --dry-run"))["cluster"], CLUSTER, "{line}");
    }

    expect(sentinel, "failover shard-2 --timeout 1m", 0);
    assert_eq!(groups(&json(sentinel, &format!("incidents {CLUSTER}"))), ["shard-2"]);
    assert!(groups(&json(sentinel, "incidents shard-1")).is_empty());
}

#[test]
fn a_change_waits_for_a_leader() {
    let mut fleet = Fleet::start();
    let survivor = fleet.sentinels[0].port;
    fleet.sentinels[1..].iter_mut().for_each(Daemon::kill);
    fleet.wait("the survivor has lost the majority", DEADLINE, || {
        let info = Wire::once(survivor, &["INFO"]);
        info.is_some_and(|info| info.as_str().is_some_and(|text| text.contains("vedette_fresh:no")))
    });
    let mut pause = spawn(survivor, "pause --json");
    let mut notices = BufReader::new(pause.stderr.take().unwrap()).lines();
    let notice = notices.next().unwrap().unwrap();
    assert!(notice.starts_with("waiting: "), "{notice}");
    fleet.sentinels[1..].iter_mut().for_each(Daemon::start);
    let ended = Ended::of(pause);
    assert_eq!(ended.code, Some(0), "{:?}\n{}", Vec::from_iter(notices), fleet.logs());
    assert_eq!(ended.json()["paused"], true);
}

#[test]
fn a_data_server_is_not_taken_for_a_sentinel() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        for line in ["status", "pause"] {
            let ended = expect(server.port, line, 1);
            assert!(ended.stderr.contains("is not a Vedette sentinel, but a data server"), "{ended:?}");
        }
    }
}

#[test]
fn a_redis_sentinel_is_not_taken_for_a_vedette_sentinel() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let file = dir.path().join("sentinel.conf");
    std::fs::write(&file, format!("port {port}\nbind 127.0.0.1\ndir {}\n", dir.path().display())).unwrap();
    let args = vec![file.display().to_string(), "--sentinel".to_owned()];
    let _sentinel =
        Daemon::new("redis".into(), port, "redis-server".into(), args, dir.path().join("log")).started();
    eventually("Redis Sentinel answers", || Wire::once(port, &["PING"]).is_some());
    let ended = expect(port, "status", 1);
    for part in ["is not a Vedette sentinel", "vedette import", "vedette sentinel --observe"] {
        assert!(ended.stderr.contains(part), "{ended:?}");
    }
}
