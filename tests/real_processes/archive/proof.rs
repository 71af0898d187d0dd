//! Through failovers, slot moves, kills of the archiver and store outages, random moments restore to a state that the
//! shard had within a second.
//!
//! `VEDETTE_ARCHIVE_FAILOVERS=20` is the full size, with 100 moments. `VEDETTE_ARCHIVE_SEED` varies faults and moments.

use super::Destination;
use super::workload::{TAGS, Workload, now_ms, tag_name};
use crate::support::fleet::{CLUSTER, Cluster, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Peer, Process};
use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;
use vedette::base::model::cluster::key_slot;
use vedette::base::stdx::Rng;
use vedette::base::stdx::calendar::rfc3339;
use vedette::base::stdx::time::Wall;

const SHARDS: [&str; 2] = ["shard-1", "shard-2"];

enum Subject {
    Group(Fleet),
    Cluster(Cluster),
}

impl Subject {
    fn group(data: Data) -> Self {
        let builder = Fleet::builder().data(data).sentinels(1);
        Subject::Group(builder.directive("repl-diskless-sync-delay", "0").start())
    }

    fn masters(&self) -> Vec<u16> {
        match self {
            Subject::Group(fleet) => vec![fleet.master().unwrap()],
            Subject::Cluster(fleet) => SHARDS.map(|shard| fleet.master(shard)).to_vec(),
        }
    }

    fn fail_over(&mut self, rng: &mut Rng) {
        match self {
            Subject::Group(fleet) => {
                fleet.fail_over(DEADLINE);
                fleet.await_ready(2);
            }
            Subject::Cluster(fleet) => {
                fleet.fail_over(&[rng.choice(SHARDS).unwrap()]);
                fleet.wait_until_healthy();
            }
        }
    }

    /// Moves the tag's slot to the other shard. Returns the time at which the move was requested.
    fn begin_move(&self, tag: usize) -> Option<u64> {
        let Subject::Cluster(fleet) = self else { return None };
        let slot = key_slot(tag_name(tag).as_bytes());
        let (target, _) = fleet.layout().into_iter().find(|(_, slots)| !slots.contains(slot)).unwrap();
        fleet.ok(&format!("move {CLUSTER} --slots {slot} --to {target} --no-wait"));
        Some(now_ms())
    }

    fn await_moves(&self) {
        if let Subject::Cluster(fleet) = self {
            fleet.eventually("the move ends", || fleet.cluster().moves.iter().all(|it| !it.state.is_open()));
        }
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// Each moment is loaded by `judge`, a standalone server of the same kind as the archived ones.
fn prove(mut subject: Subject, data: Data, mut judge: Process, default_failovers: u64) {
    let failovers = setting("VEDETTE_ARCHIVE_FAILOVERS", default_failovers);
    let mut rng = Rng::with_seed(setting("VEDETTE_ARCHIVE_SEED", 1));
    let (name, sentinel, servers) = match &subject {
        Subject::Group(fleet) => {
            (GROUP, fleet.sentinels[0].port, fleet.data.iter().map(|it| it.port).collect())
        }
        Subject::Cluster(fleet) => (CLUSTER, fleet.sentinels[0], fleet.servers.clone()),
    };
    let workload = Workload::start(servers, data != Data::Stock);
    let destination = Destination::directory();
    let start_archiver = || destination.archiver(name, sentinel, &["--snapshot-every", "20s"]);
    let mut archivers = vec![start_archiver()];
    destination.await_archived(&archivers[0]);

    let (from_ms, mut moments, mut moved, mut downtimes) =
        (now_ms(), Vec::new(), BTreeSet::new(), Vec::new());
    let pause = |rng: &mut Rng| std::thread::sleep(Duration::from_millis(rng.u64(..1500)));
    for round in 0..failovers {
        if round == failovers.div_ceil(2) {
            archivers.push(start_archiver());
        }
        let (began_ms, tag) = (now_ms(), rng.usize(..TAGS / 2));
        let (has_outage, has_kill) = (round % 2 == 0, round % 4 < 2);
        destination.set_outage(has_outage);
        if let Some(requested_ms) = subject.begin_move(tag) {
            moved.insert(tag);
            // Random moments would rarely hit the change of owner.
            moments.push(requested_ms + rng.u64(..400));
        }
        pause(&mut rng);
        let victim = rng.usize(..archivers.len());
        if has_kill {
            archivers[victim].kill();
            if rng.bool() {
                archivers[victim].restart();
            }
        }
        subject.fail_over(&mut rng);
        if has_kill && !archivers[victim].is_running() {
            archivers[victim].restart();
        }
        destination.set_outage(false);
        subject.await_moves();
        destination.await_archived(&archivers[0]);
        // The kill also loses what the archiver had not yet stored.
        downtimes.extend(has_kill.then(|| began_ms - 2000..now_ms()));
        pause(&mut rng);
    }
    destination.await_archived(&archivers[0]);
    let to_ms = now_ms();
    destination.await_archived(&archivers[0]);
    let record = workload.finish(&subject.masters());
    for archiver in &mut archivers {
        assert_eq!(archiver.terminate(), Some(0), "{}", archiver.log());
        println!("{}", archiver.log());
    }
    drop(subject);
    println!("{}", destination.ok("archive verify URL").stdout);

    moments.extend((0..5 * failovers.max(1)).map(|_| rng.u64(from_ms..to_ms)).chain([to_ms]));
    let (mut refused, mut distance_ms, file) = (Vec::new(), 0, judge.path("dump.rdb"));
    for &at_ms in &moments {
        let line = format!("archive export URL -o {} --force --at {}", file.display(), rfc3339(Wall(at_ms)));
        let ended = destination.run(&line);
        if ended.code != Some(0) {
            refused.push((at_ms, ended.stderr));
            continue;
        }
        judge.kill();
        judge.restart();
        let keyspace = vedette::data::rdb::load(File::open(&file).unwrap(), 1, None).unwrap().keyspace;
        distance_ms = distance_ms.max(record.check(at_ms, &mut judge.connect(), &keyspace, &moved));
    }
    println!(
        "{failovers} failovers, {} transactions: {} of {} moments refused, the others within {distance_ms} ms",
        record.surviving_steps(),
        refused.len(),
        moments.len()
    );
    // The stream of a stock server has no times, so only a running archiver can record them.
    refused.retain(|(at_ms, error)| {
        data == Data::Bundled
            || !error.contains("in a gap")
            || !downtimes.iter().any(|down| down.contains(at_ms))
    });
    assert!(refused.is_empty(), "{refused:#?}");
    if data == Data::Bundled {
        assert!(
            !archivers.iter().any(|archiver| archiver.log().contains("has a gap")),
            "a false gap was reported"
        );
        assert_eq!(destination.json("archive list URL --json")["archives"][0]["gaps"], serde_json::json!([]));
    }
}

#[test]
fn moments_of_a_cluster() {
    let fleet = Cluster::start("--shards 2 --replicas 1");
    fleet.wait_until_healthy();
    prove(Subject::Cluster(fleet), Data::Bundled, Process::vedette(&[]), 1);
}

#[test]
fn moments_of_a_bundled_group() {
    prove(Subject::group(Data::Bundled), Data::Bundled, Process::vedette(&[]), 1);
}

#[test]
fn moments_of_a_stock_group() {
    prove(Subject::group(Data::Stock), Data::Stock, Process::redis(&[]), 1);
}

#[test]
fn moments_of_current_redis_and_valkey() {
    for peer in Peer::ALL {
        let Some(judge) = Process::peer(peer, &[]) else { continue };
        prove(Subject::group(Data::Peer(peer)), Data::Peer(peer), judge, 0);
    }
}
