//! The checks of a candidate, on a master at `a` and its replica at `b`.

use super::comparison::Comparison;
use super::*;
use crate::base::model::Durability;
use crate::base::model::cluster::Announcement;
use crate::base::model::info::Info;
use crate::base::model::server_stats::ServerStats;
use crate::base::session::acl::digests::Users;
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::monitor::clock::ClockReading;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Link};
use std::sync::Arc;

fn at(host: &str) -> Address {
    Address::new(host, 6379)
}

fn pair(durability: Durability, replica_info: &str) -> (Group, Registry) {
    let mut group = Group::new("m", &at("a"), &Settings { durability, ..Settings::with_quorum(2) }, 0);
    group.replicas.insert(at("b"));
    group.sets[0].durability = durability;
    let mut registry = Registry::default();
    for (host, text) in
        [("a", "role:master".to_owned()), ("b", format!("role:slave\nrun_id:b\n{replica_info}"))]
    {
        let instance = Instance {
            link: Link::Up,
            last_known_info: InstanceInfo::read(&text, Instant::ZERO, 0),
            stats: Some(Arc::new(ServerStats::read(&Info::parse(&text)))),
            ..Instance::new("m", Instant::ZERO)
        };
        registry.insert(at(host), instance);
    }
    (group, registry)
}

fn flaw(group: &Group, registry: &Registry) -> Option<String> {
    Some(Comparison::of(Servers { group, registry }, &at("b"), None)?.flaw()?.evidence)
}

#[test]
fn a_full_candidate_must_evict_as_its_master_does() {
    for (used, of_master, own, expected) in [
        (95, "allkeys-lru", "noeviction", Some("would refuse writes")),
        (95, "noeviction", "allkeys-lru", Some("would evict keys")),
        (95, "allkeys-lru", "allkeys-lfu", None),
        (50, "allkeys-lru", "noeviction", None),
    ] {
        let info = |used, policy| format!("used_memory:{used}\nmaxmemory:100\nmaxmemory_policy:{policy}");
        let (group, mut registry) = pair(Durability::Async, &info(used - 10, own));
        let stats = ServerStats::read(&Info::parse(&info(used, of_master)));
        registry.get_mut(&at("a")).unwrap().stats = Some(Arc::new(stats));
        let expected =
            expected.map(|it| format!("b:6379 may be promoted, and {it} with its maxmemory-policy {own}"));
        assert_eq!(flaw(&group, &registry), expected);
    }
}

#[test]
fn only_an_asynchronous_cache_may_be_promoted_above_its_maxmemory() {
    for (durability, policy, is_fault) in [
        (Durability::Async, "noeviction", true),
        (Durability::Async, "volatile-lru", true),
        (Durability::Async, "allkeys-lru", false),
        (Durability::Sync, "allkeys-lru", true),
    ] {
        let (group, registry) =
            &pair(durability, &format!("used_memory:2\nmaxmemory:1\nmaxmemory_policy:{policy}"));
        assert_eq!(flaw(group, registry).is_some(), is_fault, "{policy}");
    }
}

#[test]
fn a_candidate_announces_its_own_address_if_its_master_does() {
    for (of_master, own, port, is_flaw) in [
        (None, None, 6379, false),
        (Some("a"), Some("b"), 6379, false),
        (Some("a"), Some("a"), 6379, true),
        (None, Some("outdated"), 6379, true),
        (None, None, 7000, true),
        (None, Some("10.0.0.2"), 6379, false),
        (Some("floating"), Some("floating"), 6379, false),
        (Some("public-a"), Some("public-b"), 7000, false),
    ] {
        let (mut group, registry) = pair(Durability::Async, "");
        for (server, ip, port) in [(at("a"), of_master, 6379), (at("b"), own, port)] {
            let announced = Announcement {
                ip: ip.map(str::to_owned),
                port: Some(port),
                ..Announcement::assumed(&server)
            };
            group.announced.insert(server, announced);
        }
        assert_eq!(flaw(&group, &registry).is_some(), is_flaw, "{of_master:?} {own:?} {port}");
    }
}

#[test]
fn a_clock_is_off_only_by_more_than_a_late_reply_explains() {
    for (candidate_s, round_trip_s, expected) in
        [(1009, 0, None), (1011, 0, Some("early")), (989, 0, Some("late")), (1030, 30, None)]
    {
        let (group, mut registry) = pair(Durability::Async, "");
        for (host, wall_s, answered_s) in [("a", 1000_u64, 0), ("b", candidate_s, round_trip_s)] {
            let text = format!("server_time_usec:{}", wall_s * 1_000_000);
            registry.get_mut(&at(host)).unwrap().checks.clock =
                ClockReading::of(&Info::parse(&text), Instant::ZERO, Instant::from_millis(answered_s * 1000));
        }
        assert_eq!(flaw(&group, &registry).as_deref().and_then(|it| it.rsplit(' ').next()), expected);
    }
}

#[test]
fn a_candidate_has_room_for_the_clients_of_its_master() {
    for (connected, is_flaw) in [(100, false), (101, true)] {
        let (group, mut registry) = pair(Durability::Async, "maxclients:100");
        let text = format!("maxclients:10000\nconnected_clients:{connected}");
        registry.get_mut(&at("a")).unwrap().stats = Some(Arc::new(ServerStats::read(&Info::parse(&text))));
        assert_eq!(flaw(&group, &registry).is_some(), is_flaw);
    }
}

#[test]
fn a_candidate_accepts_a_password_of_each_user_of_its_master() {
    let users = |rules: &str| Users::parse([format!("user {rules}")].iter());
    for (of_master, own, is_refused) in [
        ("app on #1 #2", "app on #2", false),
        ("app on #1", "app on nopass", false),
        ("app off #1", "other on #1", false),
        ("app on #1", "other on #1", true),
        ("app on #1", "app off #1", true),
        ("app on #1", "app on #2", true),
        ("app on nopass", "app on #1", true),
    ] {
        assert_eq!(users(own).refused_user(&users(of_master)).is_some(), is_refused, "{of_master}, {own}");
    }
}

#[test]
fn a_priority_is_part_of_the_layout_and_a_wrong_mode_is_not() {
    for (priority, is_eligible) in [(0, false), (100, true)] {
        let (group, registry) = pair(Durability::Sync, &format!("slave_priority:{priority}"));
        assert_eq!(Layout::of(&group, &registry, Instant::ZERO).is_eligible(&at("b")), is_eligible);
    }
}
