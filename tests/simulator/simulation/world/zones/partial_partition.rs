//! One of the three links between two data sites and a witness breaks.

use super::{Checked, FOREVER_US, Run, require, sweep};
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
                let set = run.group(index).ok_or("a group is not in the ledger")?.sync_set();
                require(set.members.len() == 1 && run.writers[index].served_us > since_us, || {
                    format!("group {index} has {set:?}, or takes no writes")
                })
            })
        })
    }
}

#[test]
fn sync_sets_shrink_wherever_the_leader_is() {
    sweep(12, two_sites_and_a_witness, |run| {
        let (a, b) = (run.processes_in(&ZONES[..1]), run.processes_in(&ZONES[1..2]));
        let pairs = a.iter().flat_map(|a| b.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect();
        run.world.begin_network_fault(NetworkFault::Blocks { pairs, lose: true }, FOREVER_US);
        run.run_for(3 * SECOND)?;
        run.await_writes_with_one_member()?;
        run.repair();
        run.settle()
    });
}

#[test]
fn only_replica_stays_in_sync_without_its_link_to_the_witness() {
    let draw = |rng: &mut Rng| {
        let layout = Layout::three_zones(rng);
        Layout { server_hosts: [0, 1].repeat(layout.groups), ..layout }
    };
    sweep(8, draw, |run| {
        let (b, c) = (run.processes_in(&ZONES[1..2]), run.processes_in(&ZONES[2..]));
        let pairs = b.iter().flat_map(|b| c.iter().flat_map(move |c| [(*b, *c), (*c, *b)])).collect();
        run.world.begin_network_fault(NetworkFault::Blocks { pairs, lose: true }, FOREVER_US);
        run.run_for(3 * SECOND)?;
        run.await_writes_with_one_member()
    });
}
