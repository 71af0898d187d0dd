//! Simulates `vedette recover`, and the return of the lost sentinels.

use super::{World, apply_write};
use std::collections::BTreeSet;
use vedette::base::model::Address;
use vedette::sentinel::Identity;
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::recovery;

impl World {
    /// Every sentinel is lost but sentinel 1, which is recovered and started. With `stale`, its log ends at the last
    /// `copy disks`.
    pub fn recover(&mut self, stale: bool) {
        let mut disk = if stale { self.backup.0[&1].clone() } else { self.disks[&1].clone() };
        let identity = Identity { uuid: "uuid-1".to_owned(), run_id: format!("{:040x}", 1) };
        let plan = recovery::plan(&self.configs[&1], identity, disk.clone(), self.current_time(), 7).unwrap();
        let ledger = Ledger::decode(&plan.persist.snapshot.as_ref().unwrap().state).unwrap();
        // The one gap in event ids: it must clear every id that the lost majority has used.
        let first = ledger.events_after(self.last_event_id).next().unwrap().id;
        assert!(first > self.last_event_id + 1);
        self.last_event_id = first - 1;
        apply_write(&mut disk, plan.persist);
        self.disks.insert(1, disk);
        self.restart_fleet(&[1]);
    }

    fn sentinel_at(&self, address: &Address) -> Option<u64> {
        self.sentinels.values().find(|sentinel| sentinel.address() == address).map(|sentinel| sentinel.id())
    }

    /// Delivers the invitations of this sentinel.
    fn deliver_invitations(&mut self, from: u64) {
        let (now, member) = (self.current_time(), self.sentinels[&from].address().clone());
        let invitations = self.sentinels.get_mut(&from).unwrap().invitations(now);
        for address in invitations {
            if let Some(to) = self.sentinel_at(&address) {
                self.sentinels.get_mut(&to).unwrap().invited(now.mono, member.clone());
            }
        }
    }

    /// Delivers the join requests of this sentinel, and their replies.
    fn deliver_join_requests(&mut self, from: u64) {
        let now = self.current_time();
        let requests = self.sentinels.get_mut(&from).unwrap().join_requests(now.mono);
        for (address, request) in requests {
            let reply = self.sentinel_at(&address).map(|to| {
                let mut actions = Vec::new();
                let reply = self.sentinels.get_mut(&to).unwrap().answer_join(now, &request, &mut actions);
                self.execute_all(to, actions);
                reply
            });
            self.sentinels.get_mut(&from).unwrap().join_replied(now.mono, address, reply);
        }
    }

    /// Links this sentinel to the peers that it dials and that accept it.
    fn link_peers(&mut self, from: u64, linked: &mut BTreeSet<(u64, u64)>) {
        for to in self.sentinels[&from].reach().into_keys() {
            let peer = &self.sentinels[&to];
            let accepts = peer.reach().contains_key(&from) || peer.awaits_admission();
            if accepts && linked.insert((from.min(to), from.max(to))) {
                self.connect(from, to);
                self.connect(to, from);
            }
        }
    }
}

/// Recovers sentinel 1, which the others' files do not list, and starts the others with empty directories. The
/// survivor's invitations are lost for the first `delay_ms`.
fn replace_lost_sentinels(bundled: bool, delay_ms: u64) -> World {
    let mut world = World::new(4, 2, bundled, "safe", 1, 0);
    world.run(5000);
    world.recover(false);
    world.run(3000);
    let now = world.current_time().mono;
    for id in 2..=4 {
        world.configs.get_mut(&id).unwrap().peers.retain(|peer| peer.id != 1);
        world.disks.remove(&id);
        world.start_from_disk(id);
        world.sentinels.get_mut(&id).unwrap().enable_joining(now);
    }
    let mut linked = BTreeSet::new();
    for elapsed_ms in (0..10_000_u64).step_by(10) {
        if elapsed_ms >= delay_ms {
            world.deliver_invitations(1);
        }
        for id in 1..=4 {
            world.deliver_join_requests(id);
            world.link_peers(id, &mut linked);
        }
        world.run(10);
    }
    world
}

#[test]
fn replacements_join_a_survivor_that_their_files_do_not_list() {
    for (bundled, delay_ms) in [(true, 0), (true, 900), (false, 900)] {
        let mut world = replace_lost_sentinels(bundled, delay_ms);
        let fleet = &world.sentinels[&1].ledger().cluster_id;
        assert!(world.sentinels.values().all(|sentinel| sentinel.ledger().cluster_id == *fleet));
        assert_eq!(world.sentinels[&1].ledger().membership.voters().count(), 4);
        assert_eq!(world.named(), "  named: 6379 6379 6379 6379");
        world.run(1000);
        let now = world.current_time();
        assert!(world.sentinels.values_mut().all(|sentinel| sentinel.invitations(now).is_empty()));
    }
}

#[test]
fn epoch_of_a_recovery_is_not_exceeded_while_a_sentinel_is_missing() {
    const RECOVERED_EPOCH: u64 = 10_000_020;
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.run(3000);
    world.isolate(world.leader() % 3 + 1);
    world.run(3000);
    world.nodes.values_mut().last().unwrap().epoch = RECOVERED_EPOCH;
    world.run(3000);
    assert_eq!(world.status(world.leader()).groups[0].situation.name(), "held");
    assert!(world.nodes.values().all(|node| node.epoch <= RECOVERED_EPOCH));
    world.heal_partitions();
    world.run(3000);
    assert!(world.group_status().epoch > RECOVERED_EPOCH);
}
