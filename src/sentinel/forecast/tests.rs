//! The checks of a candidate, on a master at `a` and its replica at `b`.

use super::*;
use crate::base::model::Durability;
use crate::base::model::cluster::Announcement;
use crate::base::model::info::Info;
use crate::base::model::server_stats::ServerStats;
use crate::sentinel::ledger::settings::group::Settings;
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
        assert_eq!(Servers { group, registry }.candidate_fault(&at("b")).is_some(), is_fault, "{policy}");
    }
}

#[test]
fn a_candidate_must_not_announce_the_address_of_its_master() {
    for (ip, is_fault) in [("a", true), ("b", false), ("floating", false)] {
        let (mut group, registry) = pair(Durability::Async, "");
        for server in [at("a"), at("b")] {
            let announced = Announcement { ip: Some(ip.to_owned()), ..Announcement::assumed(&server) };
            group.announced.insert(server, announced);
        }
        let servers = Servers { group: &group, registry: &registry };
        assert_eq!(servers.candidate_fault(&at("b")).is_some(), is_fault, "{ip}");
    }
}

#[test]
fn a_priority_is_part_of_the_layout_and_a_wrong_mode_is_not() {
    for (priority, is_eligible) in [(0, false), (100, true)] {
        let (group, registry) = pair(Durability::Sync, &format!("slave_priority:{priority}"));
        assert_eq!(Layout::of(&group, &registry, Instant::ZERO).is_eligible(&at("b")), is_eligible);
    }
}
