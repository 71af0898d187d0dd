//! `raft.redb` at feature level 7, after `vedette recover`, and in observe mode. The sentinel runs without
//! I/O here, so it dials no stored address.

use super::{fixture, fixture_path};
use crate::released::raft_log::{CLUSTER_SECRET, start_sentinel};
use crate::released::{assert_same_bytes, copy_path};
use std::collections::BTreeMap;
use vedette::base::config::Secret;
use vedette::sentinel::Sentinel;
use vedette::sentinel::io::raft_log;

const CLUSTER_ID: &str = "2d342365b94009dfab7b04e79526c3372aab386a";

/// What the file holds besides the ledger.
struct Expected<'a> {
    cluster: &'a str,
    term: u64,
    commit: u64,
    voters: &'a [u64],
}

fn start_from(name: &str, settings: &str, expected: &Expected<'_>) -> Sentinel {
    let dir = tempfile::tempdir().unwrap();
    copy_path(&fixture_path(&format!("{name}.redb")), &dir.path().join("raft.redb"));
    let (_log, stored, identity) = raft_log::open(dir.path(), 1).unwrap();
    assert_eq!(identity.cluster.as_deref(), Some(expected.cluster));
    assert_eq!((stored.hard_state.term, stored.hard_state.commit), (expected.term, expected.commit));
    assert_eq!(stored.snapshot.as_ref().unwrap().voters, expected.voters);
    let sentinel = start_sentinel(stored, &identity, settings).unwrap();
    assert_same_bytes("the ledger", &sentinel.ledger().encode(), &fixture(&format!("{name}-redb.ledger")));
    sentinel
}

fn assert_has_synchronous_group(mut sentinel: Sentinel, quorum: usize) {
    assert_eq!(sentinel.ledger().feature_level(), 7);
    let group = &sentinel.ledger().groups["orders"];
    assert_eq!((group.master.port, group.epoch, group.durability_in_force().name()), (3583, 16, "sync"));
    assert_eq!((group.settings.quorum, group.settings.parallel_syncs), (quorum, 4));
    assert!(group.settings.sealed_pass.as_ref().unwrap().starts_with("sealed-v2:"));
    sentinel.take_credentials(
        BTreeMap::new(),
        Some(&Secret::new(CLUSTER_SECRET.to_owned())),
        &mut Vec::new(),
    );
    assert_eq!(sentinel.auth_of("orders").unwrap().password, "fixture-password");
}

#[test]
fn a_log_at_level_7_restores_the_group_and_its_password() {
    let expected = Expected { cluster: CLUSTER_ID, term: 1, commit: 33, voters: &[1, 2, 3] };
    assert_has_synchronous_group(start_from("raft", "", &expected), 2);
}

#[test]
fn a_recovered_log_has_one_voter_and_a_lower_quorum() {
    let expected =
        Expected { cluster: &format!("{CLUSTER_ID}+1-636bebdb"), term: 2, commit: 35, voters: &[1] };
    assert_has_synchronous_group(start_from("recovered", "", &expected), 1);
}

#[test]
fn the_log_of_an_observer_restores_the_observed_failover() {
    let expected =
        Expected { cluster: "889d17eb3b716f10c6b4e23f38641401a325b489", term: 1, commit: 13, voters: &[1] };
    let sentinel = start_from("observer", "observe: yes", &expected);
    let group = &sentinel.ledger().groups["orders"];
    assert_eq!((group.master.port, group.epoch), (3592, 12));
    let events: Vec<_> = sentinel.ledger().events_after(7).take(2).map(|event| event.kind.name()).collect();
    assert_eq!(events, ["+would-failover", "+observed-outcome"]);
}
