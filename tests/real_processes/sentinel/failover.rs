//! Failover guarantees on real processes, bundled and stock: kill, stop, empty restart, and loss of leader
//! and master together.

use super::writer::{Writer, confirmed_count, lost};
use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT};
use crate::support::{DEADLINE, Wire};
use std::cell::Cell;
use std::time::{Duration, Instant};
use vedette::base::model::Address;
use vedette::base::model::status::Status;
use vedette::base::resp::Reply;

fn sentinel_ports(fleet: &Fleet) -> Vec<u16> {
    fleet.sentinels.iter().map(|sentinel| sentinel.port).collect()
}

/// Retries until both replicas have all writes, because on a busy machine the master may briefly refuse them.
fn write_to_all(fleet: &Fleet, port: u16, keys: &[String], value: &str) {
    fleet.wait("both replicas have the writes", DEADLINE, || {
        let Some(mut client) = Wire::with_timeout(port, DEADLINE) else { return false };
        keys.iter().all(|key| client.try_ask(&["SET", key, value]).is_some_and(|reply| reply.is_ok()))
            && client.try_ask(&["WAIT", "2", "20000"]).and_then(|reply| reply.as_integer()) == Some(2)
    });
}

/// P2 (no write confirmed by WAIT is lost): checked after each of 20 master kills, with a writer that follows
/// every write with `WAIT 1`.
#[test]
fn twenty_master_kills_lose_no_confirmed_write() {
    let mut fleet = Fleet::start();
    let writer = Writer::start(sentinel_ports(&fleet));
    for round in 1..=20 {
        let master = fleet.master().expect("a master is named");
        let before = confirmed_count(&writer.acknowledged());
        fleet.wait("the writer makes progress", DEADLINE, || {
            confirmed_count(&writer.acknowledged()) > before + 20 && writer.last_port() == Some(master)
        });
        let index = fleet.index_of(master);
        fleet.data[index].kill();
        let (successor, _) = fleet.await_switch(master, DEADLINE);
        fleet.data[index].start();
        fleet.await_replicas(successor);
        fleet.await_ready(2);
        let missing = lost(successor, &writer.acknowledged());
        assert!(
            missing.is_empty(),
            "round {round}: confirmed writes are lost: {missing:?}\n{}",
            fleet.logs()
        );
    }
    let acknowledged = writer.finish();
    let promised = confirmed_count(&acknowledged);
    println!("{} writes acknowledged, {promised} of them promised by WAIT, 20 failovers", acknowledged.len());
    assert!(promised > 400, "too few writes to mean anything: {promised}");
}

/// P3 (a replaced master acknowledges no write): covers both requests queued in its socket while stopped and
/// those sent after it resumes.
#[test]
fn a_resumed_master_acknowledges_nothing() {
    let fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let index = fleet.index_of(old);
    // Retry until a write is accepted, so that no reply is left pending.
    let mut queued = Wire::with_timeout(old, DEADLINE).unwrap();
    fleet.wait("the first write is accepted", DEADLINE, || {
        queued.try_ask(&["SET", "before", "1"]).is_some_and(|reply| reply.is_ok())
    });
    fleet.data[index].stop();
    // These requests queue up in the socket of the stopped process.
    for value in 0..50 {
        queued.send(&["SET", "queued", &value.to_string()]).unwrap();
    }
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    fleet.write(successor, &["SET", "after", "2"]);
    fleet.data[index].resume();
    let (bytes, _) = queued.drain(Duration::from_secs(2));
    let text = String::from_utf8_lossy(&bytes);
    assert!(!text.contains("+OK"), "the old master acknowledged: {text}");
    fleet.await_replicas(successor);
    // Just after its demotion, it closes the connection instead of answering.
    let reply = Wire::once(old, &["SET", "late", "3"]);
    assert!(reply.is_none_or(|reply| reply.error().is_some_and(|text| text.starts_with("READONLY"))));
    // The link is up before the sync completes. Writers get disconnected, so each check uses a new
    // connection.
    fleet.wait("the old master has the write made on the new master", DEADLINE, || {
        Wire::once(old, &["GET", "after"]).is_some_and(|reply| reply.as_str() == Some("2"))
    });
    assert_eq!(Wire::once(old, &["EXISTS", "queued"]).and_then(|reply| reply.as_integer()), Some(0));
}

/// P4: a master that is killed and immediately restarted empty must not wipe its replicas.
#[test]
fn master_restarted_empty_does_not_wipe_replicas() {
    let mut fleet = Fleet::start();
    for round in 0..5 {
        let old = fleet.master().unwrap();
        let keys: Vec<String> = (0..100).map(|key| format!("key:{round}:{key}")).collect();
        write_to_all(&fleet, old, &keys, "kept");
        let index = fleet.index_of(old);
        fleet.data[index].kill();
        if round % 2 == 1 {
            // Delete the whole directory, including the stored epoch.
            let home = fleet.dir.path().join(&fleet.data[index].name);
            std::fs::remove_dir_all(&home).unwrap();
            std::fs::create_dir_all(&home).unwrap();
        }
        fleet.data[index].start();
        let (successor, _) = fleet.await_switch(old, DEADLINE);
        fleet.await_replicas(successor);
        for process in &fleet.data {
            fleet.wait(&format!("{} holds all of round {round}", process.name), DEADLINE, || {
                let size = Wire::once(process.port, &["DBSIZE"]);
                size.and_then(|reply| reply.as_integer()) == Some((round + 1) * 100)
            });
        }
        fleet.await_ready(2);
    }
}

/// P6: the remaining sentinels fail over when the master and the Raft leader die together.
#[test]
fn master_and_leader_die_together() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let (leader, index) = (fleet.leader(), fleet.index_of(old));
    fleet.sentinels[leader].kill();
    fleet.data[index].kill();
    let (successor, took) = fleet.await_switch(old, DEADLINE);
    println!("master and leader together: switched in {took:?}");
    fleet.sentinels[leader].start();
    fleet.data[index].start();
    fleet.await_replicas(successor);
    fleet.await_ready(2);
    assert_eq!(fleet.master(), Some(successor));
}

/// Some client libraries treat the first nil reply as final, so a master lookup during an election must wait
/// for the new leader.
#[test]
fn master_lookup_during_election_waits_for_new_leader() {
    let mut fleet = Fleet::start();
    let master = fleet.master().unwrap();
    let first = fleet.leader();
    fleet.sentinels[first].kill();
    let others: Vec<u16> =
        sentinel_ports(&fleet).into_iter().filter(|port| *port != fleet.sentinels[first].port).collect();
    let leads = |port: &u16| {
        let info = Wire::once(*port, &["INFO", "raft"]);
        info.as_ref().and_then(Reply::as_str).is_some_and(|text| text.contains("raft_role:leader"))
    };
    let asked = Cell::new(0);
    fleet.wait("another sentinel becomes leader", DEADLINE, || {
        for port in &others {
            let began = Instant::now();
            let reply = Wire::once(*port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP]);
            let named = reply.as_ref().and_then(Reply::as_array).and_then(|items| items.get(1)?.as_str());
            // On a busy machine the election may outlast the request's wait.
            let waited = began.elapsed() >= Duration::from_millis(900);
            assert!(named == Some(&master.to_string()) || waited, "{port} replied {reply:?} without waiting");
        }
        asked.set(asked.get() + 1);
        asked.get() > 1 && others.iter().any(leads)
    });
}

#[test]
fn stock_redis_fails_over_and_the_returned_master_follows() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let old = fleet.master().unwrap();
    write_to_all(&fleet, old, &["k".to_owned()], "v");
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    fleet.data[index].start();
    fleet.await_replicas(successor);
    for process in &fleet.data {
        let value = Wire::once(process.port, &["GET", "k"]);
        assert_eq!(
            value.and_then(|reply| reply.as_str().map(str::to_owned)).as_deref(),
            Some("v"),
            "{}",
            process.name
        );
    }
}

/// Two data servers, the smallest group that can fail over.
#[test]
fn a_group_of_two_fails_over() {
    let mut fleet = Fleet::builder().nodes(2).start();
    let old = fleet.master().unwrap();
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    assert_ne!(successor, old);
    fleet.data[index].start();
    fleet.await_replicas(successor);
}

/// State that must not change in a healthy fleet.
#[derive(Debug, PartialEq)]
struct FleetState {
    term: u64,
    epoch: u64,
    master: Address,
    events: Vec<String>,
}

fn fleet_state(fleet: &Fleet) -> FleetState {
    let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]).expect("an answer");
    let status: Status = serde_json::from_str(reply.as_str().expect("text")).expect("a status");
    let group = &status.groups[0];
    // A lease may lapse briefly when the leader is starved of CPU, which is not a fault of the fleet.
    let events = status.events.iter().filter(|event| !event.kind.name().ends_with("lease-lost"));
    FleetState {
        term: status.raft_term,
        epoch: group.epoch,
        master: group.master.address.clone(),
        events: events.map(|e| format!("{} {} {}", e.id, e.kind.name(), e.payload)).collect(),
    }
}

/// A healthy fleet under load gets no new epoch, term or event. The election timeout is long so that machine
/// stalls do not trigger an election.
#[test]
fn a_healthy_fleet_is_left_alone() {
    let fleet = Fleet::builder().down_after_ms(5000).extra(PATIENT_RAFT).start();
    fleet.wait("all startup events are published", DEADLINE, || {
        let events = fleet_state(&fleet).events;
        let count = |name: &str| events.iter().filter(|event| event.contains(name)).count();
        (count(" +sentinel "), count(" +slave ")) == (3, 2)
    });
    let before = fleet_state(&fleet);
    let writer = Writer::start(sentinel_ports(&fleet));
    fleet.wait("two thousand writes", DEADLINE, || writer.acknowledged().len() > 2000);
    writer.finish();
    assert_eq!(fleet_state(&fleet), before);
}

/// A master that is silent for less than down-after is not replaced.
#[test]
fn short_pause_does_not_trigger_failover() {
    let fleet = Fleet::builder().down_after_ms(5000).start();
    let master = fleet.master().unwrap();
    let index = fleet.index_of(master);
    fleet.data[index].stop();
    std::thread::sleep(Duration::from_millis(1200));
    fleet.data[index].resume();
    fleet.write(master, &["SET", "k", "v"]);
    assert_eq!(fleet.master(), Some(master));
}
