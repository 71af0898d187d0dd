//! A replica that a stock master counts for WAIT, and that the sentinels cannot reach.

use super::node::{CommandStats, Node};
use super::world::World;
use vedette::base::model::Address;
use vedette::base::model::problems::{Problem, Severity};
use vedette::sentinel::Command;

const MASTER: u16 = 6379;
const HIDDEN: u16 = 6382;

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn node(world: &mut World, port: u16) -> &mut Node {
    world.nodes.get_mut(&at(port)).unwrap()
}

/// Two ordinary replicas, and one that the sentinels have never reached. The world has not run yet.
fn with_hidden_replica(stats: CommandStats, settings: &str) -> World {
    let mut world = World::new(3, 3, false, settings, 1, 0);
    world.nodes.values_mut().for_each(|node| node.command_stats = stats);
    node(&mut world, HIDDEN).hidden = true;
    world
}

fn running(stats: CommandStats) -> World {
    let mut world = with_hidden_replica(stats, "safe");
    world.run(6000);
    world
}

fn problem(world: &World, kind: &str) -> Option<Problem> {
    world.sentinels[&world.leader()].open_problems().find(|problem| problem.kind.name() == kind).cloned()
}

fn replicas(world: &World) -> Vec<u16> {
    world.group_status().replicas.iter().map(|replica| replica.address.port).collect()
}

fn ignore(world: &mut World, list: &str) {
    world.command(&Command::Set { name: "m".into(), options: vec![("ignore-replicas".into(), list.into())] });
    world.run(4000);
}

fn fails_over(world: &mut World) -> bool {
    let master = world.group_status().master.address;
    world.kill(&master);
    world.run(6000);
    world.group_status().master.address != master
}

#[test]
fn it_blocks_a_failover_unless_wait_is_known_to_be_unused() {
    for (stats, blocks) in
        [(CommandStats::WithoutWait, false), (CommandStats::WithWait, true), (CommandStats::Missing, true)]
    {
        let mut world = running(stats);
        let severity = problem(&world, "reachable-replicas").map(|problem| problem.severity);
        assert_eq!(severity, blocks.then_some(Severity::Warning), "{stats:?}");
        assert_eq!(fails_over(&mut world), !blocks, "{stats:?}");
    }
}

#[test]
fn a_first_wait_restores_the_block_and_reset_counters_do_not_lift_it() {
    let mut world = running(CommandStats::WithoutWait);
    node(&mut world, MASTER).command_stats = CommandStats::WithWait;
    world.run(1200);
    node(&mut world, MASTER).command_stats = CommandStats::WithoutWait;
    world.run(3000);
    assert!(!fails_over(&mut world));
}

#[test]
fn a_former_member_blocks_only_if_wait_is_used() {
    for stats in [CommandStats::WithoutWait, CommandStats::WithWait] {
        let mut world = World::new(3, 2, false, "safe", 1, 0);
        node(&mut world, MASTER).command_stats = stats;
        world.run(4000);
        node(&mut world, 6380).hidden = true;
        world.run(8000);
        assert_eq!(fails_over(&mut world), stats == CommandStats::WithoutWait, "{stats:?}");
    }
}

#[test]
fn a_new_leader_fails_over_without_its_own_reading() {
    let mut world = running(CommandStats::WithoutWait);
    world.stop_leader();
    world.kill(&at(MASTER));
    world.run(8000);
    assert_ne!(world.group_status().master.address, at(MASTER));
}

#[test]
fn a_new_master_is_read_again() {
    let mut world = running(CommandStats::WithoutWait);
    assert!(fails_over(&mut world));
    let master = world.group_status().master.address;
    node(&mut world, master.port).command_stats = CommandStats::WithWait;
    node(&mut world, HIDDEN).follow(master);
    world.run(12_000);
    assert!(problem(&world, "reachable-replicas").is_some());
    assert!(!fails_over(&mut world));
}

#[test]
fn the_printed_command_keeps_earlier_entries_and_ends_the_block() {
    let mut world = running(CommandStats::WithWait);
    ignore(&mut world, "backup.example");
    let list = "127.0.0.1:6382,backup.example";
    for kind in ["reachable-replicas", "replica-away"] {
        let steps = problem(&world, kind).unwrap().steps;
        let commands = Vec::from_iter(steps.iter().flat_map(|step| step.commands.clone()));
        assert_eq!(commands, [["config", "set", "m", "ignore-replicas", list]], "{kind}");
        assert!(steps.last().unwrap().loses.is_some(), "{kind}");
    }
    ignore(&mut world, list);
    assert_eq!(replicas(&world), [6380, 6381]);
    assert_eq!((problem(&world, "reachable-replicas"), problem(&world, "replica-away")), (None, None));
    assert!(fails_over(&mut world));
}

#[test]
fn ignoring_it_ends_a_refused_failover() {
    let mut world = running(CommandStats::WithWait);
    assert!(!fails_over(&mut world));
    ignore(&mut world, "127.0.0.1:6382");
    world.run(6000);
    assert_ne!(world.group_status().master.address, at(MASTER));
}

#[test]
fn an_ignored_member_leaves_and_returns_when_its_entry_is_removed() {
    let mut world = World::new(3, 2, false, "safe", 1, 0);
    world.run(4000);
    ignore(&mut world, "127.0.0.1:6379,127.0.0.1:6380");
    let status = world.group_status();
    assert_eq!((status.master.address, status.sync_set), (at(MASTER), vec![at(6381)]));
    assert_eq!(replicas(&world), [6381]);
    ignore(&mut world, "");
    assert_eq!(world.group_status().sync_set, [at(6380), at(6381)]);
}

#[test]
fn the_setting_in_a_file_applies() {
    let settings = "safe\n    ignore-replicas: [\"127.0.0.1:6382\"]";
    let mut world = with_hidden_replica(CommandStats::WithWait, settings);
    world.run(6000);
    assert_eq!(replicas(&world), [6380, 6381]);
}

#[test]
fn it_cannot_keep_a_replaced_master_writable() {
    for (stats, needed) in [(CommandStats::WithWait, "1"), (CommandStats::WithoutWait, "2")] {
        let mut world = running(stats);
        world.run(6000);
        assert_eq!(node(&mut world, MASTER).min_replicas.0, needed, "{stats:?}");
    }
}

#[test]
fn a_member_that_is_ignored_during_an_outage_is_not_promoted() {
    let mut world = running(CommandStats::WithoutWait);
    world.command(&Command::from_client(&[b"SENTINEL", b"PAUSE", b"m"]).unwrap());
    world.kill(&at(MASTER));
    ignore(&mut world, "127.0.0.1:6380");
    world.command(&Command::from_client(&[b"SENTINEL", b"RESUME", b"m"]).unwrap());
    world.run(6000);
    assert_eq!(world.group_status().master.address, at(6381));
}
