//! Tests of conflicts, merges, limits and changes of scope.

use super::*;
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::shared_state::BYTES_MAX;
use crate::base::model::shared_state::SharedUser;
use crate::base::model::{Address, GroupId};
use crate::sentinel::ledger::cluster::{Assignment, Change};
use crate::sentinel::ledger::decision;
use crate::sentinel::ledger::old_levels::LEVEL_8_TOMBSTONES_MAX;
use crate::sentinel::ledger::settings::group::Settings;
use std::collections::BTreeSet;

/// The clock stands still, so revisions must grow by themselves.
fn apply(ledger: &mut Ledger, decision: Decision) {
    ledger.apply(ledger.applied + 1, &decision::Entry { at_ms: 1000, by: 1, decisions: vec![decision] });
}

fn with_groups(names: &[&str]) -> Ledger {
    let mut ledger = Ledger::default();
    apply(&mut ledger, Decision::FeatureLevel { level: 8 });
    for name in names {
        let (address, settings) = (Address::new(*name, 1), Settings::with_quorum(1));
        apply(&mut ledger, Decision::Monitor { group: (*name).into(), address, settings, configured: false });
    }
    ledger
}

fn state(ledger: &Ledger, group: &str) -> SharedState {
    ledger.shared_state(&ledger.groups[group]).cloned().unwrap_or_default()
}

fn change(ledger: &mut Ledger, group: &str, change: SharedChange) -> Result<(), String> {
    let scope = ledger.scope_named(group).unwrap();
    let verdict = ledger.check_shared_change(&scope, &change);
    apply(ledger, Decision::Shared { scope, change });
    verdict
}

fn request(base: u64, users: impl IntoIterator<Item = (String, SharedUser)>) -> SharedChange {
    let users = users.into_iter().map(|(name, user)| (name, Some(user))).collect();
    SharedChange::Users(UserRequest { id: base, base, users, adopts: false })
}

fn set_user(ledger: &mut Ledger, group: &str, name: &str, user: SharedUser) -> Result<(), String> {
    let base = state(ledger, group).revision;
    change(ledger, group, request(base, [(name.to_owned(), user)]))
}

fn rules(bytes: usize) -> SharedUser {
    SharedUser::Rules("x".repeat(bytes))
}

fn names(ledger: &Ledger, group: &str) -> Vec<String> {
    state(ledger, group).users.into_keys().collect()
}

#[test]
fn only_changes_of_the_same_user_conflict() {
    let mut ledger = with_groups(&["a"]);
    for (name, bytes, is_accepted) in [("ada", 1, true), ("bob", 2, true), ("ada", 3, false)] {
        assert_eq!(change(&mut ledger, "a", request(0, [(name.into(), rules(bytes))])).is_ok(), is_accepted);
    }
    assert_eq!(Vec::from_iter(state(&ledger, "a").user_values()), [("ada", &rules(1)), ("bob", &rules(2))]);
}

#[test]
fn a_deleted_user_does_not_return_after_its_tombstone_is_dropped() {
    let mut ledger = with_groups(&["a"]);
    set_user(&mut ledger, "a", "ada", rules(1)).unwrap();
    set_user(&mut ledger, "a", "file", SharedUser::Deleted { in_files: true }).unwrap();
    let (old, deleted) = (state(&ledger, "a"), SharedUser::Deleted { in_files: false });
    set_user(&mut ledger, "a", "ada", deleted.clone()).unwrap();
    let base = state(&ledger, "a").revision;
    change(
        &mut ledger,
        "a",
        request(base, (0..LEVEL_8_TOMBSTONES_MAX).map(|n| (n.to_string(), deleted.clone()))),
    )
    .unwrap();
    let new = state(&ledger, "a");
    assert!(new.users.contains_key("file") && !new.users.contains_key("ada"));
    for order in [[&old, &new], [&new, &old]] {
        let mut reinstalled = with_groups(&["a"]);
        for held in order {
            change(&mut reinstalled, "a", SharedChange::Merge(held.clone())).unwrap();
        }
        assert_eq!(state(&reinstalled, "a").users, new.users);
        assert!(state(&reinstalled, "a").revision > new.revision);
    }
}

#[test]
fn size_limits_of_level_8_refuse_growth_and_allow_deletion() {
    let groups = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let mut ledger = with_groups(&groups);
    for group in &groups[..8] {
        set_user(&mut ledger, group, "ada", rules(BYTES_MAX - 300)).unwrap();
    }
    let (scope, largest) = (Scope::Group("a".into()), SharedChange::Merge(state(&ledger, "a")));
    decision::Entry { at_ms: 1, by: 1, decisions: vec![Decision::Shared { scope, change: largest }] }
        .encode()
        .unwrap();
    set_user(&mut ledger, "a", "bob", rules(300)).unwrap();
    assert_eq!(names(&ledger, "a"), ["ada"]);
    set_user(&mut ledger, "i", "ada", rules(200_000)).unwrap();
    assert!(names(&ledger, "i").is_empty());
    set_user(&mut ledger, "a", "ada", SharedUser::Deleted { in_files: false }).unwrap();
    set_user(&mut ledger, "i", "ada", rules(200_000)).unwrap();
    assert_eq!(names(&ledger, "i"), ["ada"]);
    assert!(change(&mut ledger, "a", SharedChange::Supersede(u64::MAX)).is_err());
}

#[test]
fn a_new_cluster_combines_states_and_a_later_shard_takes_the_result() {
    let mut ledger = with_groups(&["a", "b", "late"]);
    for group in ["a", "b", "late"] {
        set_user(&mut ledger, group, group, rules(1)).unwrap();
    }
    let shards =
        [("a", "0-99"), ("b", "100-16383")].map(|(name, slots)| (name.to_owned(), slots.parse().unwrap()));
    let id = GroupId::from_bytes([7; 16]);
    let create = ClusterDecision::Create {
        cluster: "c".into(),
        assignment: Assignment { id, version: Default::default(), config_epoch: 0, shards: shards.into() },
        rebalance: RebalanceMode::Manual,
        move_rate: 0,
        configured: false,
        durability: Default::default(),
        when_degraded: Default::default(),
    };
    apply(&mut ledger, Decision::Cluster(create));
    let (own, add) =
        (state(&ledger, "late").revision, Change { add: Some("late".into()), ..Change::default() });
    apply(&mut ledger, Decision::Cluster(ClusterDecision::Change { cluster: "c".into(), change: add }));
    assert_eq!(names(&ledger, "late"), ["a", "b"]);
    assert!(ledger.shared.clusters["c"].includes(own) && ledger.shared.groups.is_empty());
}

fn at_level_9() -> Ledger {
    let mut ledger = with_groups(&["a"]);
    apply(&mut ledger, Decision::FeatureLevel { level: 9 });
    ledger
}

#[test]
fn an_update_has_only_the_recent_changes() {
    let mut ledger = at_level_9();
    set_user(&mut ledger, "a", "ada", rules(1)).unwrap();
    set_user(&mut ledger, "a", "bob", SharedUser::Deleted { in_files: true }).unwrap();
    let since = state(&ledger, "a").revision;
    set_user(&mut ledger, "a", "cy", rules(1)).unwrap();
    change(&mut ledger, "a", SharedChange::Forget { names: vec!["bob".into(), "cy".into()], up_to: since })
        .unwrap();
    assert_eq!(names(&ledger, "a"), ["ada", "cy"]);

    let update = ledger.shared.groups["a"].update_since(since);
    assert_eq!((update.since, update.dropped), (since, vec!["bob".to_owned()]));
    assert_eq!(Vec::from_iter(update.state.users.keys()), ["cy"]);
    let restarted = Ledger::decode(&ledger.encode()).unwrap();
    assert_eq!(*restarted.shared.groups["a"].update_since(since).state, state(&ledger, "a"));
}

#[test]
fn a_merge_in_steps_has_the_result_of_a_whole_one() {
    let mut source = at_level_9();
    set_user(&mut source, "a", "gone", rules(1)).unwrap();
    let old = state(&source, "a");
    (0..7).for_each(|n| set_user(&mut source, "a", &n.to_string(), rules(100_000)).unwrap());
    set_user(&mut source, "a", "gone", SharedUser::Deleted { in_files: false }).unwrap();
    let up_to = state(&source, "a").revision;
    change(&mut source, "a", SharedChange::Forget { names: vec!["gone".into()], up_to }).unwrap();
    let new = state(&source, "a");

    for order in [[&old, &new], [&new, &old]] {
        let (mut ledger, scope, mut revisions) = (at_level_9(), Scope::Group("a".into()), BTreeSet::new());
        for held in order {
            let record = |ledger: &Ledger| ledger.shared_record(&scope).cloned().unwrap_or_default();
            let mut is_done = false;
            while !is_done {
                let step;
                (step, is_done) = record(&ledger).next_merge_step(&scope, held);
                assert!(serde_json::to_vec(&step).unwrap().len() < BYTES_MAX);
                change(&mut ledger, "a", step).unwrap();
                assert_eq!(record(&ledger).includes(held.revision), is_done);
                assert!(revisions.insert(record(&ledger).state.revision));
            }
        }
        assert_eq!(state(&ledger, "a").users, new.users);
    }
}
