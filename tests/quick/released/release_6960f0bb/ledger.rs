//! The decisions of log version 6, and the ledgers that they produce.

use super::{GROUP_ID, fixture, fixture_text};
use crate::released::assert_same_bytes;
use serde_json::json;
use vedette::base::model::Address;
use vedette::base::model::cluster::status::{MoveState, RebalanceMode};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

/// Returns the ledger after each entry, indexed by line number. Checks the bytes of every entry, the digest
/// after it, and the snapshot.
fn replay(name: &str) -> Vec<Ledger> {
    let (entries, digests) =
        (fixture_text(&format!("{name}.entries")), fixture_text(&format!("{name}.digests")));
    assert_eq!(entries.lines().count(), digests.lines().count());
    let mut ledger = Ledger::default();
    let mut after = vec![ledger.clone()];
    for (index, (line, digest)) in (1..).zip(entries.lines().zip(digests.lines())) {
        let place = format!("line {index} of {name}.entries");
        let entry = Entry::decode(line.as_bytes()).unwrap_or_else(|error| panic!("{place}: {error}"));
        assert_same_bytes(&place, &entry.encode().unwrap(), line.as_bytes());
        ledger.apply(index, &entry);
        assert_eq!(format!("{:016x}", ledger.digest()), digest, "the ledger differs after {place}");
        after.push(ledger.clone());
    }
    let snapshot = fixture(&format!("{name}.ledger"));
    let restored = Ledger::decode(&snapshot).unwrap();
    let replayed = &after[usize::try_from(restored.applied).unwrap()];
    assert_same_bytes(&format!("{name}.ledger"), &replayed.encode(), &snapshot);
    assert_eq!(&restored, replayed);
    assert_eq!(restored.feature_level(), 6);
    after
}

fn server(number: u8) -> Address {
    Address::new(format!("192.0.2.{number}"), 6379)
}

#[test]
fn group_ids_server_records_and_branches_are_applied() {
    let after = replay("group");
    let group = &after[11].groups["orders"];
    // Line 6 has a second id, and line 8 clears the record in an old epoch. Both are ignored.
    assert_eq!(json!(group.id), GROUP_ID);
    assert_eq!(json!(group.servers[&server(2)])["absence"], json!({"up_to": 700, "covered": true}));
    assert_eq!((group.branches[0].up_to, group.branches[0].apart), (900, true));
    assert!(group.failover.as_ref().unwrap().uncounted);
    assert!(!after[12].groups["orders"].servers.contains_key(&server(2)));
}

#[test]
fn admitted_sentinels_are_learners_and_only_new_ones_expire() {
    let after = replay("members");
    let learners = |line: usize| -> Vec<_> {
        after[line]
            .membership
            .members
            .iter()
            .filter(|(_, member)| member.learner)
            .map(|(id, _)| *id)
            .collect()
    };
    assert_eq!([3, 5, 7].map(learners), [vec![], vec![3, 4], vec![3]]);
    assert_eq!(after[7].membership.members[&3].address, Address::new("192.0.2.13", 26379));
    assert_eq!(after[7].membership.used, [1, 2, 3].into());
}

#[test]
fn an_observer_reports_its_plans_and_follows_the_real_master() {
    let after = replay("observer");
    assert_eq!([7, 8].map(|line| after[line].groups["orders"].master.clone()), [server(1), server(2)]);
    let events: Vec<_> = after[8].events_after(2).take(5).collect();
    assert_eq!(
        events.iter().map(|event| event.kind.name()).collect::<Vec<_>>(),
        [
            "+would-refuse-failover",
            "+would-reconfigure",
            "+observed-outcome",
            "+would-failover",
            "+observed-outcome"
        ]
    );
    assert!(events[4].payload.ends_with("1000 ms earlier, to the same replica"));
}

#[test]
fn cluster_decisions_move_slots_and_leave_open_moves() {
    let after = replay("cluster");
    let slots = |line: usize| -> Vec<String> {
        after[line].clusters["shop"].map.shards.iter().map(|shard| shard.slots.to_string()).collect()
    };
    assert_eq!(slots(14), ["0-8191", "8192-16383"], "before the commit");
    assert_eq!(slots(15), ["100-8191", "0-99,8192-16383"], "after the commit");
    assert_eq!(slots(18), ["100-8191", "0-99,8192-16383", ""], "with an added shard");
    assert_eq!(slots(23), ["1000-8191", "0-999,8192-16383"], "after adopting the servers' map");
    let tls_port = |line: usize| after[line].clusters["shop"].map.shards[0].master.announced.tls_port;
    assert_eq!([24, 25].map(tls_port), [Some(7100), None]);

    let cluster = &after[27].clusters["shop"];
    assert_eq!((cluster.rebalance, cluster.map.version.layout), (RebalanceMode::Auto, 5));
    let ended: Vec<_> =
        cluster.ended_moves.iter().map(|ended| (ended.state, ended.attempts, ended.keys)).collect();
    assert_eq!(ended[..2], [(MoveState::Committed, 2, 12), (MoveState::Failed, 1, 0)]);
    assert_eq!(ended[2..], [(MoveState::Cancelled, 0, 0); 3]);
    let running = &cluster.map.moves[0];
    assert_eq!((running.slots.to_string().as_str(), running.rate), ("1000-1099", 4096));
    let open: Vec<_> = cluster.open_moves.iter().map(|open| (open.id, open.attempt)).collect();
    assert_eq!(open, [(6, Some(running.attempt)), (7, None)]);
}

/// Only `vedette recover` sets the flag, so the entry has no effect in the plain replay.
#[test]
fn verified_clears_the_flag_of_a_recovered_cluster() {
    let mut ledger = replay("cluster").swap_remove(23);
    let verified = ledger.clusters["shop"].clone();
    let mut recovered = json!(verified);
    recovered["unverified"] = json!(true);
    ledger.clusters.insert("shop".to_owned(), serde_json::from_value(recovered).unwrap());
    assert_ne!(ledger.clusters["shop"], verified);
    let entries = fixture_text("cluster.entries");
    ledger.apply(24, &Entry::decode(entries.lines().nth(23).unwrap().as_bytes()).unwrap());
    assert_eq!(ledger.clusters["shop"], verified);
}
