//! A healthy group of two stock servers, from which table tests build a [`GroupView`].

use super::GroupView;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::LOG_VERSION;
use crate::sentinel::ledger::decision::{Cause, Decision, Entry};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Group, Ledger, Pause};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Link, Registry};
use crate::sentinel::monitor::servers::Ownership;
use std::collections::BTreeMap;

const NOW: Instant = Instant::from_millis(100_000);
pub(crate) const MASTER: u16 = 1;
pub(crate) const REPLICA: u16 = 2;
pub(crate) const FOLLOWING: &str = "role:slave\nmaster_host:h\nmaster_port:1\nmaster_link_status:up";
pub(crate) const FROZEN: &str = "role:slave\nmaster_host:127.0.0.1\nmaster_port:1\nmaster_link_status:down";

pub(crate) fn at(port: u16) -> Address {
    Address::new("h", port)
}

pub(crate) fn maintenance() -> Pause {
    Pause { owner: String::new(), reason: String::new(), since_ms: 0, until_ms: None }
}

pub(crate) struct Fixture {
    ledger: Ledger,
    registry: Registry,
    pub has_transparent_proxy: bool,
    pub now: Instant,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let mut fixture = Fixture {
            ledger: Ledger::default(),
            registry: Registry::default(),
            has_transparent_proxy: false,
            now: NOW,
        };
        let decisions = vec![Decision::FeatureLevel { level: LOG_VERSION }];
        fixture.ledger.apply(1, &Entry { at_ms: 0, by: 1, decisions });
        let mut group = Group::new("m", &at(MASTER), &Settings::with_quorum(1), 1);
        group.replicas.insert(at(REPLICA));
        fixture.show(MASTER, "role:master");
        fixture.show(REPLICA, FOLLOWING);
        let [master, replica] =
            [MASTER, REPLICA].map(|port| fixture.registry.get(&at(port)).unwrap().current_info().unwrap());
        (group.run_id, group.history) = (master.run_id.clone(), master.history.clone());
        (group.bundled, group.confirm) = (false, false);
        group.sets[0].members.insert(at(REPLICA), replica.run_id.clone().unwrap());
        fixture.ledger.groups.insert("m".into(), group);
        fixture
    }

    pub(crate) fn group(&mut self) -> &mut Group {
        self.ledger.groups.get_mut("m").unwrap()
    }

    /// Sets a server's INFO to these fields, with its own run ID and the group's replication ID.
    pub(crate) fn show(&mut self, port: u16, fields: &str) {
        self.show_process(port, &port.to_string(), fields);
    }

    pub(crate) fn show_process(&mut self, port: u16, run_id: &str, fields: &str) {
        let text = format!("{fields}\nrun_id:{run_id:0>40}\nmaster_replid:{}\n", "a".repeat(40));
        let facts = InstanceInfo::read(&text, self.now, 0);
        self.registry.remove(&at(port));
        self.registry.insert(
            at(port),
            Instance { link: Link::Up, last_known_info: facts, ..Instance::new("m", self.now) },
        );
    }

    /// Adds the master of another group, which last answered at the fixture's start.
    pub(crate) fn add_dead_master_of_other_group(&mut self, port: u16) {
        self.show(port, "role:master");
        let server = self.registry.get(&at(port)).unwrap();
        let dead = Instance {
            link: Link::Down,
            last_known_info: server.last_known_info.clone(),
            ..Instance::new("other", NOW)
        };
        self.registry.remove(&at(port));
        self.registry.insert(at(port), dead);
    }

    pub(crate) fn await_identification(&mut self, port: u16) {
        self.registry.get_mut(&at(port)).unwrap().ownership = Ownership::pending();
    }

    pub(crate) fn disconnect(&mut self, port: u16) {
        self.registry.get_mut(&at(port)).unwrap().link = Link::Down;
    }

    /// Adds a server that has an INFO to the group.
    pub(crate) fn add_replica(&mut self, port: u16, is_member: bool) {
        let info = self.registry.get(&at(port)).unwrap().current_info().unwrap();
        let member = is_member.then(|| (at(port), info.run_id.clone().unwrap()));
        self.group().replicas.insert(at(port));
        self.group().sets[0].members.extend(member);
    }

    pub(crate) fn begin_switchover(&mut self) {
        self.begin_failover(Cause::Manual, None);
    }

    pub(crate) fn begin_failover(&mut self, cause: Cause, target: Option<Address>) {
        let after = self.group().last_epoch;
        let begin = Decision::Begin { group: "m".into(), after, cause, target, timeout_ms: 0 };
        self.ledger.apply(2, &Entry { at_ms: 0, by: 1, decisions: vec![begin] });
        assert!(self.group().failing_over());
    }

    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&GroupView) -> T) -> T {
        read(&GroupView {
            now: self.now,
            wall_ms: 0,
            group: self.ledger.group("m").unwrap(),
            ledger: &self.ledger,
            shared: None,
            registry: &self.registry,
            peers: &BTreeMap::new(),
            slow_masters: &Default::default(),
            authority: None,
            observes: false,
            file_durability: &Default::default(),
            fleet: &Default::default(),
            voter_count: 1,
            is_standby_sentinel: false,
            fleet_round_trip: Duration::ZERO,
            switch_propagating: false,
            has_transparent_proxy: self.has_transparent_proxy,
            ping_period: Duration::from_secs(1),
            pre_failover_hook: None,
            bugs: Default::default(),
        })
    }
}
