//! Replicas on their way into the sync set.

use super::node::Node;
use super::server_faults::ServerFault;
use super::steps;
use super::world::World;
use vedette::base::model::Address;

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

#[test]
fn only_a_replica_that_needs_a_full_sync_waits_for_its_turn() {
    for servers in ["", "stock"] {
        for (backlog_start, follows) in [(1, true), (5000, false)] {
            let mut world = None;
            steps(
                &mut world,
                &format!("world replicas=3 no-wait {servers}; run 4000; write 6379 9000; run 100"),
            );
            steps(&mut world, &format!("kill 6379; behind 6382 8000; backlog 6380 {backlog_start}"));
            let world = steps(&mut world, "ail 6381 syncing; run 3000");
            let follows_successor = |port| world.nodes[&at(port)].follows == Some(at(6380));
            assert!(follows_successor(6381), "{servers}");
            assert_eq!(follows_successor(6382), follows, "{servers} {backlog_start}");
        }
    }
}

#[test]
fn a_syncing_replica_that_is_lost_with_its_master_blocks_the_failover_only_if_wait_is_used() {
    for (options, fails_over) in [("no-wait", true), ("", false)] {
        let mut world = None;
        let nodes = &mut steps(&mut world, &format!("world stock {options}; run 4000")).nodes;
        let mut joining = Node::new(6382, false);
        joining.follow(at(6379));
        (joining.link_up, joining.fault) = (true, ServerFault::Syncing);
        nodes.insert(at(6382), joining);
        assert_eq!(steps(&mut world, "run 6000").group_status().replicas.len(), 3);
        let master = steps(&mut world, "kill 6379; kill 6382; run 6000").group_status().master.address;
        assert_eq!(master != at(6379), fails_over, "{options}");
    }
}

/// Beyond 64 servers, each is polled at a phase of its own.
#[test]
fn every_idle_replica_of_a_large_fleet_rejoins_its_sync_set() {
    let groups = Vec::from_iter((0..30).map(|group| (format!("g{group}"), 10_001 + 3 * group, 2)));
    let mut world = World::with_groups(3, &groups, false, "safe", 0);
    let incomplete = |world: &World| {
        let groups = world.sentinels[&world.leader()].ledger().groups.values();
        groups.filter(|group| group.sync_set().members.len() < 2).count()
    };
    let cut_links = |world: &mut World, fault| {
        for (_, port, _) in &groups {
            let replica = world.nodes.get_mut(&at(port + 2)).unwrap();
            (replica.link_up, replica.fault) = (false, fault);
        }
    };
    world.nodes.values_mut().for_each(|node| node.is_idle = true);
    world.run(5000);
    assert_eq!(incomplete(&world), 0);
    cut_links(&mut world, ServerFault::Syncing);
    world.run(4000);
    assert_eq!(incomplete(&world), groups.len());
    cut_links(&mut world, ServerFault::None);
    world.run(5000);
    assert_eq!(incomplete(&world), 0);
}
