//! Compares the transparent proxy with a direct connection: every command of the server's table, alone and in a
//! pipeline, a transaction and a script, in every state of a shard.
//!
//! `samples.txt` has the requests, and `differences.txt` the allowed differences. A command without a sample fails, and
//! so do a difference without a row and a row without a difference.

mod case;
mod comparison;
mod crash;
mod differences;
mod partition;
mod samples;

use super::support::{Proxy, group};
use crate::support::fleet::{Builder, CLUSTER, Cluster, Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Process, Wire, all_threads_stopped, eventually};
use comparison::{Comparison, State};
use partition::Partition;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;

/// Longer than a busy machine needs to connect to a working master.
const WAIT: &str = "--wait 4";
/// The hash tags of the first and the second of two shards.
const TAGS: [&str; 2] = ["b", "a"];

#[test]
fn every_command_has_a_sample() {
    let server = Process::vedette(&[]);
    let sections = samples::read();
    let sampled = BTreeSet::from_iter(sections.iter().flatten().flat_map(|sample| &sample.commands));
    let table = server.connect().line("COMMAND LIST");
    let names =
        Vec::from_iter(table.as_array().unwrap().iter().map(|name| name.as_str().unwrap().to_owned()));
    assert!(names.len() > 400, "{names:?}");
    let missing = Vec::from_iter(names.iter().filter(|name| !sampled.contains(name)));
    assert!(missing.is_empty(), "add these commands to samples.txt: {missing:?}");
}

#[test]
fn synchronous_group() {
    let mut fleet = bundled_group("sync").start();
    let (master, mut comparison) = (fleet.data[0].port, Comparison::new("sync"));
    fleet.wait("writes are synchronous", DEADLINE, || {
        info_field(master, "vedette_durability").unwrap() == "sync"
    });
    comparison.run(&comparison.prepare(State::Serving, master, TAGS[0]), &Proxy::before(&fleet, ""));
    compare_unreachable_group(&mut comparison, &fleet);

    let (cases, proxy) = (comparison.prepare(State::ReadOnly, master, TAGS[0]), Proxy::before(&fleet, WAIT));
    fleet.data[1].kill();
    await_refusal(master, TAGS[0]);
    comparison.run(&cases, &proxy);

    compare_down_group(&mut comparison, &fleet);
    comparison.finish();
}

/// Durability matters only while the proxy reaches the master.
#[test]
fn asynchronous_group() {
    let (fleet, mut comparison) =
        (bundled_group("async").down_after_ms(120_000).start(), Comparison::new("async"));
    compare_reachable_group(&mut comparison, &fleet);
    comparison.finish();
}

#[test]
fn stock_group() {
    let (fleet, mut comparison) =
        (group("async").nodes(2).data(Data::Stock).start(), Comparison::new("stock"));
    compare_unreachable_group(&mut comparison, &fleet);
    compare_reachable_group(&mut comparison, &fleet);
    compare_down_group(&mut comparison, &fleet);
    comparison.finish();
}

/// The first shard is impaired, because it starts with the requests without keys.
#[test]
fn cluster() {
    let (fleet, mut comparison) =
        (Cluster::start("--shards 2 --replicas 1 --sentinels 1"), Comparison::new("cluster"));
    let shards = Vec::from_iter(fleet.layout().into_iter().map(|(name, _)| name));
    let [first, second] = [0, 1].map(|index| fleet.master(&shards[index]));
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    for (master, tag) in [first, second].into_iter().zip(TAGS) {
        [first, second].into_iter().for_each(samples::load_scripts);
        comparison.run(&comparison.prepare(State::Serving, master, tag), &proxy);
    }

    let mut compare = |state: State, sentinel: u16, impair: &dyn Fn()| {
        let proxy = Proxy::start(CLUSTER, &[sentinel], WAIT);
        let impaired = comparison.prepare(state, first, TAGS[0]).on_shard_only();
        let healthy = comparison.prepare(State::Serving, second, TAGS[1]).beside(state);
        impair();
        eventually("requests without keys go to the second shard", || {
            let info = Wire::once(proxy.port, &["INFO", "server"]);
            info.as_ref()
                .and_then(|it| it.as_str())
                .is_some_and(|it| it.contains(&format!("tcp_port:{second}\r")))
        });
        comparison.run(&impaired, &proxy);
        comparison.run(&healthy, &proxy);
    };
    let partition = Partition::start(fleet.sentinels[0], first);
    compare(State::Unreachable, partition.sentinel, &|| {});
    compare(State::ReadOnly, fleet.sentinels[0], &|| refuse_writes(first));
    let servers =
        fleet.servers.iter().filter(|&&port| info_field(port, "vedette_group").unwrap() == shards[0]);
    let pids = Vec::from_iter(servers.map(|&port| info_field(port, "process_id").unwrap().parse().unwrap()));
    let signal =
        |signal| pids.iter().for_each(|&pid| kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap());
    compare(State::Down, fleet.sentinels[0], &|| {
        signal(Signal::STOP);
        eventually("the shard is stopped", || {
            pids.iter().map(|pid| pid.unsigned_abs()).all(all_threads_stopped)
        });
    });
    signal(Signal::CONT);
    comparison.finish();
}

/// On a busy machine, a lease of the default length lapses now and then, and the master then answers differently.
fn bundled_group(durability: &str) -> Builder {
    let extra = format!("    durability: {durability}\n{PATIENT_RAFT}lease-milliseconds: 60000\n");
    group(durability).nodes(2).extra(extra)
}

fn compare_reachable_group(comparison: &mut Comparison, fleet: &Fleet) {
    let master = fleet.data[0].port;
    comparison.run(&comparison.prepare(State::Serving, master, TAGS[0]), &Proxy::before(fleet, ""));

    let (cases, proxy) = (comparison.prepare(State::ReadOnly, master, TAGS[0]), Proxy::before(fleet, WAIT));
    eventually("the proxy knows the master", || info_field(proxy.port, "role").is_some());
    // A sentinel would restore the setting of a stock server.
    let sentinel = info_field(master, "vedette_durability").is_none().then_some(&fleet.sentinels[0]);
    sentinel.inspect(|it| it.stop());
    refuse_writes(master);
    comparison.run(&cases, &proxy);
    sentinel.inspect(|it| it.resume());
}

fn compare_unreachable_group(comparison: &mut Comparison, fleet: &Fleet) {
    let partition = Partition::start(fleet.sentinels[0].port, fleet.data[0].port);
    let proxy = Proxy::start(GROUP, &[partition.sentinel], WAIT);
    proxy.daemon.await_log("the master is");
    comparison.run(&comparison.prepare(State::Unreachable, fleet.data[0].port, TAGS[0]), &proxy);
}

fn compare_down_group(comparison: &mut Comparison, fleet: &Fleet) {
    let proxy = Proxy::before(fleet, WAIT);
    proxy.daemon.await_log("the master is");
    fleet.data.iter().filter(|server| server.is_running()).for_each(|server| server.stop());
    fleet.wait("the master is down", DEADLINE, || {
        fleet.group_field(fleet.sentinels[0].port, "flags").contains("o_down")
    });
    comparison.run(&comparison.prepare(State::Down, fleet.data[0].port, TAGS[0]), &proxy);
}

fn refuse_writes(master: u16) {
    assert!(Wire::connect(master).line("CONFIG SET min-replicas-to-write 5").is_ok());
    await_refusal(master, TAGS[0]);
}

fn await_refusal(master: u16, key: &str) {
    eventually("the master refuses writes", || {
        Wire::once(master, &["DEL", key])
            .is_some_and(|it| it.error().is_some_and(|it| it.starts_with("NOREPLICAS")))
    });
}
