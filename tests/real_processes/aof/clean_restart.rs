//! Files from a clean shutdown prove that they have every write, so the group needs no other server (P11).

use super::modified_fleet::{cli, dir};
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire};
use vedette::server::persistence::integrity::ShutdownPosition;

fn fleet_without_sentinel(durability: &str) -> Fleet {
    let mut fleet =
        Fleet::builder().extra(format!("    durability: {durability}\n")).sentinels(1).append_only().start();
    fleet.await_sync_set(&[fleet.data[1].port, fleet.data[2].port]);
    fleet.write(fleet.data[0].port, &["SET", "a", "1"]);
    fleet.sentinels[0].kill();
    fleet
}

fn await_confirmed_write(fleet: &Fleet, servers: &[usize]) {
    fleet.wait("a master has the key and a replica", DEADLINE, || {
        servers.iter().any(|index| {
            let Some(mut client) = Wire::try_connect(fleet.data[*index].port) else { return false };
            client.try_ask(&["SET", "a", "1", "XX"]).is_some_and(|reply| reply.is_ok())
                && client.try_ask(&["WAIT", "1", "1000"]).and_then(|reply| reply.as_integer()) >= Some(1)
        })
    });
}

#[test]
fn any_two_of_three_servers_serve_after_a_clean_shutdown() {
    for (durability, returning) in [("async", [0, 1]), ("async", [1, 2]), ("sync", [0, 2]), ("sync", [1, 2])]
    {
        let mut fleet = fleet_without_sentinel(durability);
        for server in &mut fleet.data {
            server.terminate();
        }
        // The proof also outlasts a restart before the sentinels return.
        for index in returning {
            fleet.data[index].start();
            let port = fleet.data[index].port;
            fleet.wait("it has loaded", DEADLINE, || {
                Wire::once(port, &["PING"]).is_some_and(|reply| reply.error().is_none())
            });
            fleet.data[index].terminate();
            fleet.data[index].start();
        }
        fleet.sentinels[0].start();
        await_confirmed_write(&fleet, &returning);
        let incidents = cli(&fleet, "incidents").1;
        assert!(!incidents.contains("even of confirmed writes"), "{incidents}");
    }
}

/// The replicas stop first, and the master takes a write alone before it stops too.
fn fleet_stopped_from_the_replicas() -> Fleet {
    let mut fleet = Fleet::builder().sentinels(1).append_only().start();
    fleet.await_sync_set(&[fleet.data[1].port, fleet.data[2].port]);
    fleet.write(fleet.data[0].port, &["SET", "a", "1"]);
    await_confirmed_write(&fleet, &[0]);
    for replica in &mut fleet.data[1..] {
        replica.terminate();
    }
    fleet.await_sync_set(&[]);
    fleet.write(fleet.data[0].port, &["SET", "alone", "1"]);
    fleet.data[0].terminate();
    fleet
}

#[test]
fn former_members_replace_a_master_that_never_returns() {
    let mut fleet = fleet_stopped_from_the_replicas();
    fleet.data[1..].iter_mut().for_each(|replica| replica.start());
    await_confirmed_write(&fleet, &[1, 2]);
}

#[test]
fn a_master_that_returns_just_after_its_former_members_keeps_its_writes() {
    let mut fleet = fleet_stopped_from_the_replicas();
    let sentinel = fleet.sentinels[0].port;
    let millis = |fleet: &Fleet, field| fleet.group_field(sentinel, field).parse::<u64>().unwrap();
    fleet.wait("the master is silent for down-after", DEADLINE, || {
        millis(&fleet, "last-ok-ping-reply") > millis(&fleet, "down-after-milliseconds")
    });
    fleet.data[1..].iter_mut().for_each(|replica| replica.start());
    for replica in &fleet.data[1..] {
        let event = format!("+reboot slave 127.0.0.1:{}", replica.port);
        fleet.wait("the replica has returned", DEADLINE, || fleet.has_logged(&event));
    }
    fleet.data[0].start();
    await_confirmed_write(&fleet, &[0]);
    assert_eq!(Wire::once(fleet.data[0].port, &["GET", "alone"]).unwrap().as_str(), Some("1"));
}

#[test]
fn a_clean_shutdown_proves_nothing_without_the_files() {
    let mut fleet = fleet_without_sentinel("async");
    let log = dir(&fleet, 0).join("appendonlydir");
    for server in &mut fleet.data {
        server.terminate();
    }
    std::fs::remove_dir_all(log).unwrap();
    fleet.data[..2].iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
    fleet.wait("the group waits", DEADLINE, || cli(&fleet, "status").1.contains("failover-refused"));
    fleet.data[2].start();
    await_confirmed_write(&fleet, &[1, 2]);
}

#[test]
fn a_master_that_restarts_cleanly_in_a_paused_group_serves_again() {
    let mut fleet = Fleet::builder().sentinels(1).append_only().start();
    fleet.write(fleet.data[0].port, &["SET", "a", "1"]);
    assert_eq!(cli(&fleet, &format!("pause {GROUP}")).0, Some(0));
    fleet.data[0].terminate();
    fleet.data[0].start();
    await_confirmed_write(&fleet, &[0]);
}

#[test]
fn only_the_whole_proof_of_version_1_counts() {
    let position = include_str!("../../released/level-8/vedette.position");
    let proof = include_str!("../../released/level-9/vedette.saved");
    let read =
        |position: &str, proof| ShutdownPosition::decode(position)?.with_saved_by(proof).encode_saved_by();
    assert_eq!(read(position, proof).as_deref(), Some(proof));
    assert_eq!(read(&position.replace("200", "201"), proof), None);
    assert!((0..proof.len()).all(|end| read(position, &proof[..end]).is_none()));
}
