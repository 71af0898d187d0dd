//! On bundled servers, a restore leaves the old data or the restored data, whatever fails.

use super::Operator;
use super::data::{contents, dump_of, run};
use super::group::start;
use crate::support::fleet::{Cluster, Data, Fleet};
use crate::support::{DEADLINE, Ended, Wire};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::process::Child;
use vedette::base::model::restore::{RestorePhase, Served};
use vedette::base::resp::Reply;

const KEYS: i64 = 10_000;

fn size(port: u16) -> Option<i64> {
    Wire::once(port, &["DBSIZE"])?.as_integer()
}

#[track_caller]
fn await_outcome(fleet: &Fleet, phase: RestorePhase, serves: Served, keys: i64) {
    fleet.wait(&format!("the restore is {phase:?}"), DEADLINE, || {
        fleet.group_status().restore.is_some_and(|restore| (restore.phase, restore.serves) == (phase, serves))
    });
    for server in fleet.data.iter().filter(|server| server.is_running()) {
        fleet.wait(&format!("{} has {keys} keys", server.name), DEADLINE, || size(server.port) == Some(keys));
    }
}

/// Starts a restore that has read most of `head` and waits for more.
fn begin(operator: &Operator, head: &[u8]) -> Child {
    let mut child = operator.spawn("restore mymaster - --yes");
    child.stdin.as_mut().unwrap().write_all(head).unwrap();
    child
}

/// `words` are the name and further options.
pub(super) fn kill_after_commit(operator: &Operator, words: &str, file: &[u8]) {
    let mut child = operator.spawn(&format!("restore {words} - --yes"));
    child.stdin.take().unwrap().write_all(file).unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let is_committed =
        lines.by_ref().inspect(|line| println!("{line}")).any(|it| it.contains("is committed"));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_committed);
}

/// Reads the servers in turn during `restore`. Each must have its old or its final number of keys, and none the old
/// one after any had the final one.
fn assert_one_switch(ports: &[u16], restore: impl FnOnce() + Send) {
    let sizes = || Vec::from_iter(ports.iter().map(|&port| size(port).unwrap()));
    let (old, mut seen) = (sizes(), Vec::new());
    let mut wires = Vec::from_iter(ports.iter().map(|&port| Wire::connect(port)));
    std::thread::scope(|scope| {
        let restore = scope.spawn(restore);
        while !restore.is_finished() {
            for (index, wire) in wires.iter_mut().enumerate() {
                match wire.line("DBSIZE") {
                    Reply::Integer(keys) => seen.push((index, keys)),
                    other => assert!(other.error().is_some_and(|it| it.starts_with("LOADING")), "{other:?}"),
                }
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    });
    // A master holds its clients until it learns that the restore is done.
    crate::support::eventually("no server is loading", || ports.iter().all(|&port| size(port).is_some()));
    let new = sizes();

    assert!(!seen.is_empty() && old.iter().zip(&new).all(|(old, new)| old != new), "{old:?} {new:?}");
    let mut after_switch = seen.iter().skip_while(|(index, keys)| *keys == old[*index]);
    assert_eq!(after_switch.find(|(index, keys)| *keys != new[*index]), None, "from {old:?} to {new:?}");
}

#[test]
fn failures_before_the_decision_leave_the_old_data() {
    let (fleet, file) = (start(Data::Bundled, 2), dump_of(KEYS));
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["MSET old 1 key:1 old", "WAIT 1 0"]);
    let old = contents(&[master], &[0]);
    let assert_unchanged = |ended: Ended, cause: &str| {
        assert!(ended.code == Some(1) && ended.stderr.contains(cause), "{ended:?}");
        assert!(ended.stderr.contains("nothing was changed"), "{ended:?}");
        await_outcome(&fleet, RestorePhase::Aborted, Served::Old, 2);
        assert_eq!(contents(&[master], &[0]), old);
    };

    // The values alone would fit.
    run(&mut wire, &[&format!("CONFIG SET maxmemory {}", file.len() + file.len() / 20)]);
    assert_unchanged(operator.run("restore mymaster - --yes", &file), "maxmemory");
    assert_unchanged(operator.run("restore mymaster - --yes --match key:*", &file), "maxmemory");
    run(&mut wire, &["CONFIG SET maxmemory 0"]);

    let (mut damaged, half) = (file.clone(), &file[..file.len() / 2]);
    damaged[file.len() - 20] ^= 1;
    assert_unchanged(operator.run("restore mymaster - --yes", &damaged), "checksum");
    assert_unchanged(operator.run("restore mymaster - --yes", half), "not a usable backup");

    // The terminal closes while the input stalls.
    let mut child = begin(&operator, half);
    let _input = child.stdin.take();
    kill_process(Pid::from_child(&child), Signal::HUP).unwrap();
    assert_unchanged(Ended::of(child), "interrupted");

    let mut child = begin(&operator, half);
    child.kill().unwrap();
    child.wait().unwrap();
    await_outcome(&fleet, RestorePhase::Staging, Served::Old, 2);
    assert_eq!(contents(&[master], &[0]), old);

    // The next restore need not wait for the abandoned one, and needs no temporary file.
    assert_one_switch(&[master, fleet.data[1].port], || {
        let ended = operator.run("restore mymaster - --yes --json --temp-dir missing", &file);
        assert_eq!(ended.json()["atomic"], true, "{ended:?}");
    });
    await_outcome(&fleet, RestorePhase::Done, Served::Restored, KEYS);
}

#[test]
fn restore_finishes_through_failovers_and_without_its_command() {
    let (mut fleet, file) = (start(Data::Bundled, 3), dump_of(KEYS));
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), sentinel: fleet.sentinels[0].port };

    let (head, tail) = file.split_at(file.len() / 2);
    let mut child = begin(&operator, head);
    fleet.data[0].kill();
    child.stdin.take().unwrap().write_all(tail).unwrap();
    let ended = Ended::of(child);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    await_outcome(&fleet, RestorePhase::Done, Served::Restored, KEYS);

    fleet.data[0].start();
    fleet.wait("the old master is in sync", DEADLINE, || {
        let group = fleet.group_status();
        group.failover.is_none()
            && group.replicas.iter().all(|it| it.in_sync_set && it.reachable && !it.sdown)
    });
    let master = fleet.index_of(fleet.master().unwrap());
    kill_after_commit(&operator, "mymaster", &dump_of(KEYS / 2));
    fleet.data[master].kill();
    let (successor, _) = fleet.await_switch(fleet.data[master].port, DEADLINE);
    await_outcome(&fleet, RestorePhase::Done, Served::Restored, KEYS / 2);
    fleet.write(successor, &["SET", "later", "1"]);
    fleet.data[master].start();
    await_outcome(&fleet, RestorePhase::Done, Served::Restored, KEYS / 2 + 1);
}

#[test]
fn shards_switch_together_or_not_at_all() {
    let (fleet, file) = (Cluster::start("--shards 2 --replicas 1"), dump_of(KEYS));
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), sentinel: fleet.sentinels[0] };
    fleet.wait_until_healthy();
    let masters = super::cluster::masters(&fleet);
    let total = || masters.iter().map(|&port| size(port).unwrap()).sum::<i64>();
    let ended = operator.run("restore mycluster - --yes", &dump_of(100));
    assert_eq!(ended.code, Some(0), "{ended:?}");

    run(&mut Wire::connect(masters[1]), &["CONFIG SET maxmemory 500kb"]);
    let ended = operator.run("restore mycluster - --yes", &file);
    assert!(ended.code == Some(1) && ended.stderr.contains("maxmemory"), "{ended:?}");
    assert_eq!(total(), 100);
    run(&mut Wire::connect(masters[1]), &["CONFIG SET maxmemory 0"]);

    assert_eq!(operator.run("restore mycluster - --yes --match key:????", &file).code, Some(0));
    assert_eq!(total(), 100 + 9000);
    assert_one_switch(&masters, || kill_after_commit_and_wait(&operator, &file));
    assert_eq!(total(), KEYS);
}

fn kill_after_commit_and_wait(operator: &Operator, file: &[u8]) {
    kill_after_commit(operator, "mycluster", file);
    crate::support::eventually("the sentinels finish the restore", || {
        operator.run("status --json", b"").json()["groups"][0]["restore"]["serves"] == "restored"
    });
}

#[test]
fn only_a_cache_accepts_slightly_more_than_maxmemory() {
    let (fleet, file) = (start(Data::Bundled, 2), dump_of(KEYS));
    let (operator, mut wire) = (Operator::of(&fleet), Wire::connect(fleet.data[0].port));
    run(&mut wire, &[&format!("CONFIG SET maxmemory {}", file.len())]);
    let refusal = operator.run("restore mymaster - --yes", &file).stderr;
    let needed = refusal.split_once("data needs ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let needed: u64 = needed.expect(&refusal);
    run(&mut wire, &[&format!("CONFIG SET maxmemory {}", needed * 975 / 1000)]);
    for (policy, code) in [("noeviction", 1), ("allkeys-lru", 0)] {
        run(&mut wire, &[&format!("CONFIG SET maxmemory-policy {policy}")]);
        let ended = operator.run("restore mymaster - --yes", &file);
        assert_eq!(ended.code, Some(code), "{policy}: {ended:?}");
    }
}
