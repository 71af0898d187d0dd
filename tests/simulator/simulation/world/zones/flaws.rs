//! Hidden flaws: faults that clients do not notice until a host is lost.

use super::{Checked, FOREVER_US, Run, require};
use crate::simulation::SECOND;
use crate::simulation::adapter::is_leader;
use crate::simulation::layout::{Layout, Servers};
use crate::simulation::network::NetworkFault;
use crate::simulation::world::Event;
use vedette::base::model::Durability;
use vedette::base::resp::link::LinkError;
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flaw {
    FollowersCut,
    ServerCut,
    /// One server, or every one, rejects a sentinel's password.
    Password,
    /// A stock server denies SLAVEOF to one sentinel, or to all.
    Permission,
    /// A replica has a `min-replicas-to-write` of its own.
    MinReplicas,
}

pub(super) const FLAWS: [Flaw; 5] =
    [Flaw::FollowersCut, Flaw::ServerCut, Flaw::Password, Flaw::Permission, Flaw::MinReplicas];

/// A layout with enough processes for every flaw. It may have the one that must be there from the start.
pub(super) fn draw_layout(rng: &mut Rng) -> Layout {
    let is_large = |layout: &Layout| {
        let voters = (0..layout.sentinel_hosts.len()).filter(|at| !layout.is_standby_sentinel(*at));
        voters.count() >= 3 && layout.group_size() >= 2
    };
    let mut layout = std::iter::repeat_with(|| Layout::random(rng)).find(is_large).unwrap();
    if layout.servers != Servers::BundledModel && rng.u32(..4) == 0 {
        // The stock model does not answer CONFIG GET by name, so the sentinels see only that the value is above 0.
        let count = if layout.servers == Servers::Real { rng.usize(1..layout.group_size()) } else { 1 };
        layout.own_min_replicas = Some((rng.usize(1..layout.group_size()), count));
    }
    layout
}

/// One stock server and one sentinel in each of three zones.
pub(super) fn three_stock_servers(rng: &mut Rng) -> Layout {
    Layout {
        servers: Servers::StockModel,
        durability: Durability::Async,
        groups: 1,
        is_cluster: false,
        server_hosts: vec![0, 1, 2],
        ..Layout::three_zones(rng)
    }
}

impl Run {
    fn reject_password(&mut self, sentinel: usize, node: usize) {
        let (instance, host) = (self.layout.server_address(node), &mut self.world.sentinels[sentinel]);
        host.refused_by.insert(instance.clone());
        let (life, why) = (host.life, LinkError::Reset);
        self.world.schedule(0, Event::LinkDown { sentinel, life, channel: None, instance, why });
    }

    /// Causes a flaw, and waits until every sentinel names it.
    pub(super) fn add_flaw(&mut self) -> Checked<Flaw> {
        if self.layout.own_min_replicas.is_some() {
            // The value of a stock replica counts only after some seconds, and bundled servers are asked every four.
            return self.run_for(6 * SECOND).map(|()| Flaw::MinReplicas);
        }
        let mut voters = Vec::from_iter(self.voters());
        self.rng.shuffle(&mut voters);
        let active =
            (0..self.world.plan.nodes).filter(|node| self.is_active(0, self.layout.server_zone(*node)));
        let nodes = Vec::from_iter(active);
        let (sentinel, node) = (voters[0], *self.rng.choice(&nodes).unwrap());
        let address = self.layout.server_address(node);
        let flaw = FLAWS[self.rng.usize(..if self.layout.servers == Servers::StockModel { 4 } else { 3 })];
        let affects_all = self.rng.bool();
        self.note(format!("{flaw:?} of s{} at {address}, all: {affects_all}", sentinel + 1));
        let cut = |a, b| NetworkFault::Blocks { pairs: vec![(a, b), (b, a)], lose: true };
        match flaw {
            Flaw::ServerCut => self.world.cut(cut(sentinel, self.world.node_host(node)), FOREVER_US),
            Flaw::FollowersCut => {
                voters.retain(|voter| !is_leader(&self.world.sentinels[*voter]));
                self.world.cut(cut(voters[0], voters[1]), FOREVER_US);
            }
            Flaw::Password => {
                for node in if affects_all { nodes } else { vec![node] } {
                    self.reject_password(sentinel, node);
                }
            }
            Flaw::Permission => {
                for voter in &voters[..if affects_all { voters.len() } else { 1 }] {
                    self.world.sentinels[*voter].denied_slaveof_by.insert(address.clone());
                }
            }
            Flaw::MinReplicas => unreachable!("it is part of the layout"),
        }
        let kind = if flaw == Flaw::FollowersCut { "sentinel-link" } else { "sentinel-access" };
        self.wait_until(|run| {
            run.sentinels_left().try_for_each(|at| {
                let mut problems = run.world.sentinels[at].core.as_ref().unwrap().open_problems();
                require(problems.any(|it| it.kind.name() == kind && it.fails_status()), || {
                    format!("s{} does not list {kind}", at + 1)
                })
            })
        })?;
        // Leadership may move, and the other sentinels may notice the same flaw a little later.
        self.run_for(3 * SECOND).map(|()| flaw)
    }
}

#[test]
fn a_rejected_leader_hands_over_only_to_a_sentinel_that_is_accepted() {
    let leader = |run: &Run| run.world.sentinels.iter().position(is_leader).unwrap();
    for is_everyone_rejected in [false, true] {
        let mut run = Run::new(1, three_stock_servers);
        run.settle().unwrap();
        let first = leader(&run);
        for sentinel in (0..3).filter(|at| is_everyone_rejected || *at == first) {
            (0..3).for_each(|node| run.reject_password(sentinel, node));
        }
        run.run_for(12 * SECOND).unwrap();
        assert_eq!(leader(&run) == first, is_everyone_rejected);
    }
}
