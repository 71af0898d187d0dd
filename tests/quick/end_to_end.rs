//! The main jobs on real processes, so that `cargo test` shows within minutes whether the program works on this
//! machine. They need no other program. `tests/real_processes` covers each job in depth.

use crate::support::fleet::{Cluster, DOWN_AFTER_MS, Fleet, GROUP, Up};
use crate::support::{DEADLINE, Ended, Wire, eventually, fleet_port_base, spawn_vedette};
use rustix::process::{Pid, Signal, kill_process};
use vedette::base::model::cluster::key_slot;

/// Returns once a replica has the write too.
fn write_confirmed(port: u16, key: &str, value: &str) {
    eventually("a write is confirmed", || {
        let mut client = Wire::connect(port);
        client.ask(&["SET", key, value]).is_ok() && client.ask(&["WAIT", "1", "0"]).as_integer() >= Some(1)
    });
}

fn await_value(port: u16, key: &str, value: &str) {
    eventually(&format!("{key} is {value}"), || {
        Wire::once(port, &["GET", key]).is_some_and(|reply| reply.as_str() == Some(value))
    });
}

#[test]
fn a_crashed_master_is_replaced_and_returns_as_a_replica() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    write_confirmed(old, "before", "1");
    fleet.fail_over(DEADLINE);
    let new = fleet.master().unwrap();
    assert_ne!(new, old);
    assert_eq!(Wire::connect(new).ask(&["GET", "before"]).as_str(), Some("1"));
    write_confirmed(new, "after", "2");
    await_value(old, "after", "2");
}

#[test]
fn a_counter_behind_the_proxy_has_no_gap_or_repeat_across_a_crash() {
    let base = fleet_port_base();
    let flags = format!("--proxy --durability sync --down-after {DOWN_AFTER_MS} --port-base {base}");
    let mut up = Up::start(None, &flags);
    let (_, _, master) = up.summary().into_values().find(|(role, ..)| role == "master").unwrap();
    let mut client = Wire::connect(base + 11);
    for count in 1..=20 {
        if count == 10 {
            kill_process(Pid::from_raw(master).unwrap(), Signal::KILL).unwrap();
        }
        let reply = client.ask(&["INCR", "counter"]);
        assert_eq!(reply.as_integer(), Some(count), "{reply:?}");
    }
    up.stop(Signal::INT);
}

#[test]
fn a_key_moves_with_its_slot_and_survives_a_failover_of_its_new_shard() {
    let (cluster, slot) = (Cluster::start("--shards 2 --replicas 1"), key_slot(b"b"));
    cluster.wait_until_healthy();
    let source = cluster.master("shard-1");
    write_confirmed(source, "b", "moved");
    cluster.ok(&format!("move --slots {slot} --to shard-2"));
    cluster.wait_until_healthy();
    let redirection = format!("MOVED {slot} 127.0.0.1:{}", cluster.master("shard-2"));
    assert_eq!(Wire::connect(source).ask(&["GET", "b"]).error(), Some(redirection.as_str()));
    cluster.fail_over(&["shard-2"]);
    await_value(cluster.master("shard-2"), "b", "moved");
}

#[test]
fn a_restore_brings_the_backup_back_on_every_server() {
    let fleet = Fleet::start();
    let (master, file) = (fleet.master().unwrap(), fleet.dir.path().join("backup.rdb"));
    let run = |args: String| {
        let line = format!("{args} --sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
        let ended = Ended::of(spawn_vedette(line.split(' ')));
        assert_eq!(ended.code, Some(0), "{args}: {ended:?}");
    };
    let set_everywhere = |value| {
        write_confirmed(master, "order", value);
        fleet.data.iter().for_each(|server| await_value(server.port, "order", value));
    };
    set_everywhere("saved");
    run(format!("backup {GROUP} -o {}", file.display()));
    set_everywhere("changed");
    run(format!("restore {GROUP} {} --yes", file.display()));
    fleet.data.iter().for_each(|server| await_value(server.port, "order", "saved"));
}
