//! One of the three links between two data sites and a witness breaks.

use super::{Checked, FOREVER_US, Run, Scenario, missing_group, play, require, sweep};
use crate::simulation::SECOND;
use crate::simulation::layout::{Layout, ZONES};
use crate::simulation::network::NetworkFault;
use vedette::base::stdx::Rng;

fn two_sites_and_a_witness(rng: &mut Rng) -> Layout {
    let layout = Layout::three_zones(rng);
    Layout {
        zones: [0, 0, 1, 1, 2].map(|zone| ZONES[zone]).to_vec(),
        sentinel_hosts: vec![0, 1, 2, 3, 4],
        server_hosts: (0..layout.groups)
            .flat_map(|group| [0, 1, 2, 3].map(|host| (host + 2 * group) % 4))
            .collect(),
        quorum: 3,
        ..layout
    }
}

impl Run {
    fn await_writes_with_one_member(&mut self) -> Checked {
        let since_us = self.world.now_us;
        self.wait_until(|run| {
            run.groups().try_for_each(|index| {
                let set = run.group(index).ok_or_else(missing_group)?.sync_set();
                require(set.members.len() == 1 && run.writers[index].served_us > since_us, || {
                    format!("group {index} has {set:?}, or takes no writes")
                })
            })
        })
    }
}

fn check_sites_apart(run: &mut Run) -> Checked {
    let (a, b) = (run.processes_in(&ZONES[..1]), run.processes_in(&ZONES[1..2]));
    let pairs = a.iter().flat_map(|a| b.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect();
    run.world.begin_network_fault(NetworkFault::Blocks { pairs, lose: true }, FOREVER_US);
    run.run_for(3 * SECOND)?;
    run.await_writes_with_one_member()?;
    run.repair();
    run.settle()
}

pub(super) const SITES_APART: Scenario = Scenario {
    name: "zones-sites-apart",
    weight: 1,
    run: |seed| play(seed, two_sites_and_a_witness, check_sites_apart).0,
};

#[test]
fn sync_sets_shrink_wherever_the_leader_is() {
    sweep(&SITES_APART, 12);
}

fn draw_witness_apart(rng: &mut Rng) -> Layout {
    let layout = Layout::three_zones(rng);
    Layout { server_hosts: [0, 1].repeat(layout.groups), ..layout }
}

fn check_witness_apart(run: &mut Run) -> Checked {
    let (b, c) = (run.processes_in(&ZONES[1..2]), run.processes_in(&ZONES[2..]));
    let pairs = b.iter().flat_map(|b| c.iter().flat_map(move |c| [(*b, *c), (*c, *b)])).collect();
    run.world.begin_network_fault(NetworkFault::Blocks { pairs, lose: true }, FOREVER_US);
    run.run_for(3 * SECOND)?;
    run.await_writes_with_one_member()
}

pub(super) const WITNESS_APART: Scenario = Scenario {
    name: "zones-witness-apart",
    weight: 1,
    run: |seed| play(seed, draw_witness_apart, check_witness_apart).0,
};

#[test]
fn only_replica_stays_in_sync_without_its_link_to_the_witness() {
    sweep(&WITNESS_APART, 8);
}
