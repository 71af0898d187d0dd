//! Failovers and sync sets while the master is alive: FORCE, full disks, and stalls.

use super::node::{CommandStats, Node};
use super::server_faults::ServerFault;
use super::world::World;
use vedette::base::model::Address;
use vedette::sentinel::{Command, FailoverRequest};

const SYNC_DISK: &str = "safe\n    durability: sync-disk\n    when-degraded: continue";

fn running(bundled: bool, settings: &str) -> World {
    let mut world = World::new(3, 2, bundled, settings, 1, 0);
    world.nodes.values_mut().for_each(|node| node.append_only = true);
    world.run(3000);
    world.transcript.clear();
    world
}

fn node(world: &mut World, port: u16) -> &mut Node {
    world.nodes.get_mut(&Address::new("127.0.0.1", port)).unwrap()
}

fn fail(world: &mut World, ports: &[u16], fault: ServerFault, ms: u64) {
    ports.iter().for_each(|port| node(world, *port).fault = fault);
    world.run(ms);
}

fn force(world: &mut World, options: &str) {
    switch_over(world, &format!("{options} FORCE"));
}

fn switch_over(world: &mut World, options: &str) {
    let args: Vec<&[u8]> = options.split_whitespace().map(str::as_bytes).collect();
    world.command(&Command::Failover { name: "m".into(), request: FailoverRequest::parse(&args).unwrap() });
}

#[track_caller]
fn assert_master(world: &World, port: u16) {
    assert_eq!(world.group_status().master.address.port, port, "{:#?}", world.transcript);
}

#[track_caller]
fn assert_logged(world: &World, text: &str, times: usize) {
    let count = world.transcript.iter().filter(|line| line.contains(text)).count();
    assert_eq!(count, times, "{text}: {:#?}", world.transcript);
}

#[track_caller]
fn run_until_logged(world: &mut World, text: &str) {
    let is_logged = (0..10_000).any(|_| {
        world.run(1);
        world.transcript.iter().any(|line| line.contains(text))
    });
    assert!(is_logged, "{text}: {:#?}", world.transcript);
}

#[test]
fn force_gives_up_the_writes_of_a_working_master_only_for_a_named_successor() {
    for bundled in [true, false] {
        for successor in [6381, 6380] {
            let mut world = running(bundled, "safe");
            fail(&mut world, &[6380], ServerFault::Syncing, 500);
            fail(&mut world, &[6381], ServerFault::Syncing, 7000);
            force(&mut world, "");
            world.run(4000);
            assert_master(&world, 6379);
            assert_logged(&world, "-failover-abort-no-good-slave", 1);
            force(&mut world, &format!("TO 127.0.0.1:{successor}"));
            world.run(4000);
            assert_master(&world, successor);
            assert_logged(&world, "+data-loss-risk", 1);
            // The other replica still cannot follow, so that failover stays open.
            force(&mut world, "TO 127.0.0.1:6379");
            world.run(6000);
            assert_master(&world, 6379);
        }
    }
}

#[test]
fn an_old_master_that_cannot_reach_its_successor_does_not_keep_the_failover_open() {
    let mut world = running(true, "safe");
    node(&mut world, 6379).fault = ServerFault::Syncing;
    force(&mut world, "");
    world.run(12_000);
    assert_logged(&world, "+failover-end ", 1);
    assert_eq!(world.group_status().sync_set, [Address::new("127.0.0.1", 6381)]);
}

#[test]
fn force_continues_with_another_replica_when_the_first_choice_fails() {
    for bundled in [true, false] {
        for trigger in ["<- CLIENT PAUSE", "6380 <- "] {
            let mut world = running(bundled, "safe");
            force(&mut world, "");
            run_until_logged(&mut world, trigger);
            world.kill(&Address::new("127.0.0.1", 6380));
            world.run(10_000);
            assert_master(&world, 6381);
            assert_logged(&world, "+switch-master", 1);
        }
    }
}

/// A paused server holds PUBLISH and all commands behind it, so its clients would wait until the pause expires.
#[test]
fn no_hello_precedes_the_unpause_of_a_stock_master() {
    for hello_due_in_ms in (0..30).step_by(3) {
        let mut world = running(false, "safe");
        let link = (world.leader(), 6379);
        world.hellos.clear();
        while !world.hellos.contains(&link) {
            world.run(1);
        }
        world.run(2000 - hello_due_in_ms);
        world.command(&Command::Failover { name: "m".into(), request: FailoverRequest::parse(&[]).unwrap() });
        run_until_logged(&mut world, "6379 <- CLIENT PAUSE");
        world.hellos.clear();
        run_until_logged(&mut world, "6379 <- CLIENT UNPAUSE");
        assert!(!world.hellos.contains(&link), "{hello_due_in_ms}: {:#?}", world.transcript);
    }
}

/// Blocked clients without writes look like an operator's pause, for which a sentinel sends an early hello.
#[test]
fn no_hello_falls_into_the_pause_for_the_rewrite_of_a_file() {
    for start_ms in 0..10 {
        let mut world = running(false, "safe");
        let words: [&[u8]; _] = [b"SENTINEL", b"SET", b"m", b"down-after-milliseconds", b"5000"];
        world.command(&Command::from_client(&words).unwrap());
        world.run(2000 + start_ms);
        let master = node(&mut world, 6379);
        (master.config_file, master.blocked) = (Some("/redis.conf"), vec!["wait"]);
        for _ in 0..2 {
            let is_paused = |_| {
                world.run(1);
                node(&mut world, 6379).writes_wait_until > 0
            };
            assert!((0..20_000).any(is_paused), "{:#?}", world.transcript);
            world.hellos.clear();
            world.run(900);
            assert!(!world.hellos.contains(&(world.leader(), 6379)), "{start_ms}: {:#?}", world.transcript);
            world.run(3000);
        }
    }
}

/// The pause falls between a client's write and its next command, which blocks. No counter has shown that command.
#[test]
fn the_rewrite_of_a_file_finds_a_client_that_blocks_just_after_the_pause_began() {
    for (command, first) in [("wait", "6379 <- CLIENT UNPAUSE"), ("xread", "6379 <- CLIENT KILL")] {
        let mut world = running(false, "safe");
        let master = node(&mut world, 6379);
        (master.config_file, master.command_stats) = (Some("/redis.conf"), CommandStats::WithoutWait);
        run_until_logged(&mut world, "6379 <- CLIENT PAUSE");
        world.run(30);
        node(&mut world, 6379).blocked = vec![command];
        run_until_logged(&mut world, "6379 <- CLIENT UNPAUSE");
        let mut until_first = world.transcript.iter().take_while(|line| !line.contains(first));
        assert!(!until_first.any(|line| line.contains("6379 <- SLAVEOF")), "{:#?}", world.transcript);
    }
}

#[test]
fn a_stock_replica_that_restarts_as_master_keeps_that_role_only_in_an_operators_maintenance() {
    for (owner, is_left_alone) in [("host-drain", false), ("operator", true)] {
        let mut world = running(false, "safe");
        let line = format!("SENTINEL PAUSE m INSTANCE 127.0.0.1:6380 OWNER {owner}");
        world.command(&Command::from_client(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap());
        world.run(500);
        node(&mut world, 6380).restart_alone(false);
        world.run(15_000);
        let is_master = node(&mut world, 6380).master;
        assert_eq!(is_master, is_left_alone, "{owner}: {:#?}", world.transcript);
    }
}

#[test]
fn a_new_leader_retries_a_forced_failover() {
    for bundled in [true, false] {
        let mut world = running(bundled, "safe");
        force(&mut world, "");
        run_until_logged(&mut world, "6380 <- ");
        world.kill(&Address::new("127.0.0.1", 6380));
        run_until_logged(&mut world, "-failover-abort");
        world.isolate(world.leader());
        world.stop_leader();
        world.run(10_000);
        assert_master(&world, 6381);
        assert_logged(&world, "+switch-master", 1);
    }
}

#[test]
fn a_failed_force_ends_and_does_not_advise_itself() {
    let mut world = running(false, "safe");
    world.nodes.values_mut().for_each(|node| node.forbidden = vec!["SLAVEOF".into(), "REPLICAOF".into()]);
    force(&mut world, "");
    world.run(20_000);
    assert_master(&world, 6379);
    assert_logged(&world, "+try-failover", 2);
    assert_logged(&world, "--force", 0);
    assert_logged(&world, "start 127.0.0.1:6379", 0);
}

#[test]
fn members_stay_only_while_they_acknowledge_in_the_mode() {
    let sync = SYNC_DISK.replace("sync-disk", "sync");
    for (bundled, settings, fault, members, degradations) in [
        (true, SYNC_DISK, ServerFault::CannotPersist, 0, 1),
        (true, sync.as_str(), ServerFault::CannotPersist, 2, 0),
        (true, sync.as_str(), ServerFault::Syncing, 0, 1),
        (false, "safe", ServerFault::Syncing, 0, 0),
    ] {
        let mut world = running(bundled, settings);
        fail(&mut world, &[6380, 6381], fault, 10_000);
        assert_eq!(world.group_status().sync_set.len(), members, "{settings} {fault:?}");
        assert_logged(&world, "+degraded", degradations);
        fail(&mut world, &[6380, 6381], ServerFault::None, 4000);
        assert_eq!(world.group_status().sync_set.len(), 2, "{settings} {fault:?}");
    }
}

#[test]
fn a_master_with_a_full_disk_is_kept_until_a_replica_can_write() {
    for (bundled, settings) in [(true, "safe"), (true, SYNC_DISK), (false, "safe")] {
        let mut world = running(bundled, settings);
        fail(&mut world, &[6379, 6380, 6381], ServerFault::CannotPersist, 8000);
        assert_logged(&world, "+try-failover", 0);
        assert_eq!(world.group_status().situation.name(), "master-cannot-persist");
        fail(&mut world, &[6381], ServerFault::None, 6000);
        assert_master(&world, 6381);
        assert_logged(&world, "+switch-master", 1);
    }
}

#[test]
fn a_replica_with_a_full_disk_replaces_a_dead_master_but_not_a_busy_one() {
    let mut world = running(true, "safe");
    fail(&mut world, &[6380, 6381], ServerFault::CannotPersist, 0);
    fail(&mut world, &[6379], ServerFault::BusyWriting, 4000);
    assert_logged(&world, "+try-failover", 0);
    assert_eq!(world.group_status().situation.name(), "failover-refused");
    world.kill(&Address::new("127.0.0.1", 6379));
    world.run(2000);
    assert_master(&world, 6380);
}

#[test]
fn a_replica_that_can_write_catches_up_from_one_that_cannot() {
    let mut world = running(true, "safe");
    node(&mut world, 6380).backlog_start = Some(1);
    fail(&mut world, &[6380], ServerFault::CannotPersist, 3000);
    world.kill(&Address::new("127.0.0.1", 6379));
    node(&mut world, 6381).offset -= 5;
    world.run(4000);
    assert_master(&world, 6381);
    assert_logged(&world, "+switch-master", 1);
    assert_logged(&world, "+data-loss-risk", 0);
}

#[test]
fn a_stall_shorter_than_down_after_is_not_a_failure() {
    let stalls: [fn(&mut Node, bool); 3] = [
        |node, on| node.paused = on,
        |node, on| (node.paused, node.hidden) = (on, on),
        |node, on| node.fault = if on { ServerFault::BusyWriting } else { ServerFault::None },
    ];
    for (bundled, stall) in [true, false].into_iter().flat_map(|bundled| stalls.map(|stall| (bundled, stall)))
    {
        let mut world = running(bundled, "safe");
        // Each stall starts at another point of the PING interval.
        for _ in 0..5 {
            stall(node(&mut world, 6379), true);
            world.run(970);
            stall(node(&mut world, 6379), false);
            world.run(580);
        }
        assert_logged(&world, "+sdown master", 0);
        stall(node(&mut world, 6379), true);
        world.run(1400);
        assert_logged(&world, "+try-failover", 1);
    }
}

#[test]
fn the_hang_of_a_bundled_master_is_detected_without_waiting_for_the_next_ping() {
    for phase in [0, 300, 600, 900] {
        let mut world = running(true, "safe");
        let options = vec![("down-after-milliseconds".into(), "4000".into())];
        world.command(&Command::Set { name: "m".into(), options });
        world.run(2000 + phase);
        node(&mut world, 6379).paused = true;
        world.run(3990);
        assert_logged(&world, "+sdown master", 0);
        world.run(250);
        assert_logged(&world, "+try-failover", 1);
    }
}

#[test]
fn an_interrupted_switchover_leaves_a_stock_master_its_role() {
    for loses_sentinels in [true, false] {
        let mut world = running(false, "safe");
        world.command(&Command::Failover { name: "m".into(), request: FailoverRequest::parse(&[]).unwrap() });
        run_until_logged(&mut world, "6380 <- SLAVEOF NO ONE");
        world.kill(&Address::new("127.0.0.1", 6380));
        if loses_sentinels {
            (1..=3).for_each(|id| world.isolate(id));
        }
        world.run(6000);
        world.heal_partitions();
        world.run(8000);
        assert_master(&world, 6379);
        assert_logged(&world, "6379 <- SLAVEOF", 0);
        let period = world.transcript.iter().rfind(|line| line.contains("repl-ping-replica-period"));
        assert!(period.is_some_and(|line| line.ends_with(" 1")), "{:#?}", world.transcript);
    }
}

#[test]
fn a_stock_master_is_not_demoted_after_its_pause_has_expired() {
    // A single sentinel is still the leader after a stall.
    let mut world = World::new(1, 2, false, "safe", 1, 0);
    world.run(3000);
    switch_over(&mut world, "TO 127.0.0.1:6380");
    run_until_logged(&mut world, "6380 <- SLAVEOF NO ONE");
    world.run(1);
    world.sleep(7000);
    node(&mut world, 6379).offset += 100;
    world.run(8000);
    assert_logged(&world, "6379 <- SLAVEOF", 0);
    assert_master(&world, 6379);
}

#[test]
fn a_rollback_is_final_before_it_is_committed() {
    let mut world = running(false, "safe");
    let options = vec![("down-after-milliseconds".into(), "10000".into())];
    world.command(&Command::Set { name: "m".into(), options });
    world.run(100);
    switch_over(&mut world, "TO 127.0.0.1:6380");
    run_until_logged(&mut world, "6380 <- SLAVEOF NO ONE");
    node(&mut world, 6380).paused = true;
    world.run(1980);
    world.isolate(world.leader());
    run_until_logged(&mut world, "6379 <- CLIENT UNPAUSE");
    node(&mut world, 6380).paused = false;
    world.run(60);
    world.heal_partitions();
    world.run(5000);
    assert_logged(&world, "6379 <- SLAVEOF", 0);
    assert_master(&world, 6379);
}

#[test]
fn a_long_switchover_timeout_does_not_wait_for_a_dead_server() {
    for (bundled, port) in [(true, 6379), (true, 6380), (false, 6379), (false, 6380)] {
        let mut world = running(bundled, "safe");
        switch_over(&mut world, "TO 127.0.0.1:6380 TIMEOUT 60000");
        run_until_logged(&mut world, "6379 <- CLIENT PAUSE");
        world.kill(&Address::new("127.0.0.1", port));
        world.run(5000);
        assert_logged(&world, "-switchover-rolled-back", 1);
        assert_logged(&world, "+switch-master", usize::from(port == 6379));
    }
}

#[test]
fn an_old_master_that_missed_the_end_of_a_switchover_does_not_store_its_ping_period() {
    let mut world = running(false, "safe");
    switch_over(&mut world, "");
    run_until_logged(&mut world, "6379 <- SLAVEOF");
    node(&mut world, 6379).hidden = true;
    world.run(4000);
    world.transcript.clear();
    node(&mut world, 6379).hidden = false;
    run_until_logged(&mut world, "6379 <- CONFIG REWRITE");
    assert_logged(&world, "6379 <- CONFIG SET repl-ping-replica-period 1", 1);
}
