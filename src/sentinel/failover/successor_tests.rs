//! Table tests of the choice and of the promotion rule.

use super::*;
use crate::base::model::{ReplId, RunId};
use crate::sentinel::ledger::cluster::ClusterMembership;
use crate::sentinel::ledger::decision::{Decision, Entry};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Ancestor, FormerSets, Ledger, Rule, SyncSet};
use std::collections::BTreeMap;

fn address(port: u16) -> Address {
    Address::new("h", port)
}

fn run(port: u16) -> RunId {
    RunId::parse(&format!("run-{port}")).unwrap()
}

fn group() -> Group {
    let mut ledger = Ledger::default();
    let monitor = Decision::Monitor {
        group: "m".into(),
        address: address(1),
        settings: Settings::with_quorum(2),
        configured: false,
    };
    ledger.apply(1, &Entry { at_ms: 0, by: 1, decisions: vec![monitor] });
    let mut group = ledger.groups["m"].clone();
    group.history = ReplId::parse("now");
    group
}

fn frozen(port: u16, history: &str, offset: Offset) -> (Address, FrozenReplica) {
    (address(port), FrozenReplica::for_test(&format!("run-{port}"), history, offset))
}

#[test]
fn largest_offset_in_committed_history_wins() {
    let group = group();
    let foreign = frozen(2, "other", 900);
    let mut empty = frozen(3, "now", 800);
    empty.1.synced = false;
    let (behind, ahead) = (frozen(4, "now", 10), frozen(5, "now", 20));
    let all = BTreeMap::from([foreign.clone(), empty.clone(), behind.clone(), ahead.clone()]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(5), 20));
    assert!(matches!(choose(&group, &[foreign, empty].into(), None, true), Choice::NoCandidate(_)));
    // A requested target is chosen only if it holds as much as the best replica.
    assert!(matches!(choose(&group, &all, Some(&address(4)), false), Choice::NoCandidate(_)));
}

#[test]
fn priority_breaks_ties_and_zero_is_never_master() {
    let group = group();
    let (mut low, mut never) = (frozen(5, "now", 20), frozen(3, "now", 20));
    low.1.priority = 1;
    never.1.priority = 0;
    let plain = frozen(4, "now", 20);
    let all = BTreeMap::from([never.clone(), plain.clone(), low]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(5), 20));
    assert_eq!(choose(&group, &all, Some(&address(4)), false), Choice::Promote(address(4), 20));
    // Only the ineligible replica has the newest writes, so another is promoted only if the loss is accepted.
    never.1.offset = 30;
    assert!(matches!(
        choose(&group, &[never.clone(), plain.clone()].into(), None, false),
        Choice::NoCandidate(_)
    ));
    assert_eq!(choose(&group, &[never, plain].into(), None, true), Choice::Promote(address(4), 20));
}

#[test]
fn promotion_rule_covers_every_open_sync_set() {
    let set = |version, quorum, ports: &[u16]| SyncSet {
        version,
        quorum,
        members: ports.iter().map(|port| (address(*port), run(*port))).collect(),
        ..SyncSet::default()
    };
    let have = |ports: &[u16]| -> BTreeMap<Address, RunId> {
        ports.iter().map(|port| (address(*port), run(*port))).collect()
    };
    let mut group = group();
    assert_eq!(group.promotion_rule(&have(&[2, 3])), Rule::NoReplicaInSync);
    for (quorum, members, frozen, met) in [
        (1, &[2u16][..], &[2u16][..], true),
        (1, &[2, 3], &[2], false),
        (1, &[2, 3], &[2, 3], true),
        (2, &[2, 3, 4, 5], &[2, 3], false),
        (2, &[2, 3, 4, 5], &[2, 3, 4], true),
        (2, &[2], &[2], true),
    ] {
        group.sets = vec![set(2, quorum, members)];
        assert_eq!(group.promotion_rule(&have(frozen)) == Rule::Met, met, "{members:?} {frozen:?}");
    }
    // Members that follow an empty set may lack earlier writes until they have settled.
    group.sets = vec![set(2, 1, &[]), set(3, 1, &[2])];
    assert_eq!(group.promotion_rule(&have(&[2])), Rule::NoReplicaInSync);
    // A removed member counts until the removal is settled.
    group.sets = vec![set(2, 1, &[2, 3]), set(3, 1, &[2])];
    let missing = Rule::Short { frozen: 1, needed: 2, missing: vec![address(3)], restarted: vec![] };
    assert_eq!(group.promotion_rule(&have(&[2])), missing);
    assert_eq!(
        missing.explain(),
        "1 in-sync replica(s) available, 2 needed to keep every confirmed write; missing: h:3"
    );
    // A member that restarted may have lost the writes that it acknowledged.
    group.sets = vec![set(2, 1, &[2])];
    let restarted = BTreeMap::from([(address(2), run(9))]);
    let forgetful = Rule::Short { frozen: 0, needed: 1, missing: vec![], restarted: vec![address(2)] };
    assert_eq!(group.promotion_rule(&restarted), forgetful);
    assert!(forgetful.explain().ends_with("; restarted, so not counted: h:2"), "{}", forgetful.explain());
}

/// A server that missed two failovers may hold the last copy, and must not be mistaken for a foreign server.
#[test]
fn an_older_history_counts_up_to_its_earliest_branch() {
    let mut group = group();
    let branch = |history: &str, up_to| Ancestor::new(ReplId::parse(history).unwrap(), up_to);
    group.ancestors = [branch("second", 700), branch("first", 400)].into();
    assert_eq!(frozen(2, "first", 900).1.holds(&group), Some(400));
    assert_eq!(frozen(2, "first", 300).1.holds(&group), Some(300));
    assert_eq!(frozen(2, "second", 900).1.holds(&group), Some(700));
    assert_eq!(frozen(2, "stranger", 900).1.holds(&group), None);
}

/// A stock server that loads an AOF starts a replication ID without a predecessor, so an offset under an
/// older ID says nothing about the writes since.
#[test]
fn unrelated_replication_id_ends_shared_history() {
    let mut ledger = Ledger::default();
    let settings = Settings::with_quorum(2);
    let monitor = Decision::Monitor { group: "m".into(), address: address(1), settings, configured: false };
    let seen = |history: &str, before: Option<(&str, Offset)>| Decision::Identity {
        group: "m".into(),
        epoch: 1,
        run_id: run(1),
        history: ReplId::parse(history).unwrap(),
        bundled: false,
        before: before.map(|(id, up_to)| Ancestor::new(ReplId::parse(id).unwrap(), up_to)),
    };
    let mut commit = |index, decision| {
        ledger.apply(index, &Entry { at_ms: 0, by: 1, decisions: vec![decision] });
        ledger.groups["m"].clone()
    };
    commit(1, monitor);
    let outdated = frozen(2, "first", 900).1;
    assert_eq!(outdated.holds(&commit(2, seen("second", Some(("first", 700))))), Some(700));
    assert_eq!(outdated.holds(&commit(3, seen("loaded", None))), None);
    assert_eq!(outdated.holds(&commit(4, seen("next", Some(("loaded", 50))))), None);
    assert_eq!(frozen(3, "loaded", 80).1.holds(&commit(5, seen("next", None))), Some(50));
}

#[test]
fn the_last_resort_is_the_largest_completed_copy_that_may_be_master() {
    let mut half = frozen(2, "a", 900);
    half.1.synced = false;
    let mut never = frozen(3, "b", 800);
    never.1.priority = 0;
    let all: BTreeMap<_, _> = [half.clone(), never.clone(), frozen(4, "c", 10), frozen(5, "d", 20)].into();
    let bundled = Group { bundled: true, ..group() };
    assert_eq!(last_resort(&bundled, &all, None), Some((address(5), 20)));
    let mut few: BTreeMap<_, _> = [half, never, frozen(6, "e", 0)].into();
    assert_eq!(last_resort(&bundled, &few, None), None);
    // A stock replica keeps its old keys until a full sync completes.
    assert_eq!(last_resort(&group(), &few, None), Some((address(2), 900)));
    few.values_mut().for_each(|frozen| frozen.keys = 0);
    assert_eq!(last_resort(&group(), &few, None), None);
}

#[test]
fn replica_that_awaits_its_resync_from_a_restarted_master_can_replace_it() {
    let mut group = group();
    let apart = |history| Ancestor { apart: true, ..Ancestor::new(ReplId::parse(history).unwrap(), 0) };
    group.ancestors = [apart("before"), apart("older")].into();
    let mut all = BTreeMap::from([
        frozen(2, "older", 900),
        frozen(3, "before", 10),
        frozen(4, "before", 20),
        frozen(5, "stranger", 900),
    ]);
    assert_eq!(best_before_restart(&group, &all), None, "the former sync sets have expired");
    group.former_sets = Some(FormerSets { since_ms: 0, sets: Vec::new() });
    assert_eq!(best_before_restart(&group, &all), Some((address(4), 20)));
    assert_eq!(best_before_restart(&Group { bundled: true, ..group.clone() }, &all), None);
    let mut limited = group.clone();
    limited.settings.policy.max_loss_bytes = Some(1000);
    assert_eq!(best_before_restart(&limited, &all), None);

    all.get_mut(&address(4)).unwrap().priority = 0;
    assert_eq!(best_before_restart(&group, &all), None, "it alone may have confirmed a write");
    // Once an ineligible replica has resynced, another one copies it.
    all.get_mut(&address(4)).unwrap().history = group.history.clone();
    all.remove(&address(2));
    assert_eq!(tail_transfer(&group, &all, None), Some((address(4), address(3))));
}

#[test]
fn replica_with_different_data_loses_a_tie() {
    let mut group = group();
    let all = BTreeMap::from([frozen(4, "now", 20), frozen(5, "now", 20)]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(4), 20));
    group.verification.different.extend([address(4)]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(5), 20));
    assert_eq!(choose(&group, &all, Some(&address(4)), false), Choice::Promote(address(4), 20));
}

#[test]
fn zone_breaks_priority_ties() {
    let mut group = group();
    group.settings.set("zones", "h:4=east,h:5=west").unwrap();
    group.settings.set("prefer-zone", "west").unwrap();
    let all = BTreeMap::from([frozen(4, "now", 20), frozen(5, "now", 20), frozen(6, "now", 20)]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(5), 20));
    // Priority outranks the zone.
    let mut first = frozen(4, "now", 20);
    first.1.priority = 10;
    let all = BTreeMap::from([first, frozen(5, "now", 20)]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(4), 20));
}

#[test]
fn lagging_preferred_replica_is_noted_but_not_chosen() {
    let group = group();
    let (mut preferred, mut never) = (frozen(4, "now", 10), frozen(5, "now", 15));
    preferred.1.priority = 1;
    never.1.priority = 0;
    let all = BTreeMap::from([preferred, never, frozen(6, "now", 20), frozen(7, "other", 12)]);
    assert_eq!(choose(&group, &all, None, false), Choice::Promote(address(6), 20));
    assert_eq!(preferred_over(&group, &all, &address(6)), Some(address(4)));
    assert_eq!(preferred_over(&group, &all, &address(4)), None, "the best is not preferred");
}

#[test]
fn replica_in_maintenance_is_not_chosen_but_its_offset_counts() {
    let mut group = group();
    let pause = crate::sentinel::ledger::Pause {
        owner: "ops".into(),
        reason: String::new(),
        since_ms: 0,
        until_ms: None,
    };
    group.policy.instances.insert(address(5), pause);
    let equal = BTreeMap::from([frozen(5, "now", 20), frozen(6, "now", 20)]);
    assert_eq!(choose(&group, &equal, None, false), Choice::Promote(address(6), 20));
    let ahead = BTreeMap::from([frozen(5, "now", 20), frozen(6, "now", 19)]);
    let Choice::NoCandidate(why) = choose(&group, &ahead, None, false) else { panic!("it lacks a byte") };
    assert!(why.contains("h:5 has 20 (in maintenance by ops)") && why.contains("h:6 has 19"), "{why}");
    // In available mode the loss is accepted.
    assert_eq!(choose(&group, &ahead, None, true), Choice::Promote(address(6), 19));
}

#[test]
fn only_servers_in_cluster_mode_serve_a_cluster_of_several_shards() {
    let mut group = group();
    let mut replicas = BTreeMap::from([frozen(2, "now", 10), frozen(3, "now", 10)]);
    replicas.get_mut(&address(3)).unwrap().cluster_mode = true;
    for (has_other_shards, chosen) in [(false, 2), (true, 3)] {
        group.cluster = Some(ClusterMembership { name: "c".into(), index: Some(0), has_other_shards });
        assert_eq!(choose(&group, &replicas, None, true), Choice::Promote(address(chosen), 10));
        assert_eq!(may_stay(&group, &frozen(1, "now", 10).1, &replicas), !has_other_shards);
    }
    assert!(matches!(choose(&group, &replicas, Some(&address(2)), true), Choice::NoCandidate(_)));
}
