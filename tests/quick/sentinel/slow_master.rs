//! A master that is slow but answers is replaced or reported, and conditions that only resemble it are ignored.

use super::slowdown::Slowdown;
use super::world::World;
use vedette::base::model::Address;
use vedette::base::stdx::time::Now;
use vedette::sentinel::Command;

const MASTER: u16 = 6379;
const PORTS: [u16; 3] = [MASTER, 6380, 6381];

fn healthy() -> Slowdown {
    Slowdown::default()
}

fn starved() -> Slowdown {
    Slowdown { duty_cycle: Some((10, 100)), cpu_percent: 5, ..healthy() }
}

fn lossy(loss_percent: u64) -> Slowdown {
    Slowdown { loss_percent, ..healthy() }
}

/// Replies fill a link of 50 Mbit/s.
fn full_link() -> Slowdown {
    Slowdown { bytes_per_ms: 6000, delays_replies: true, ..starved() }
}

fn slow_disk() -> Slowdown {
    Slowdown { fsync_ms: 300, ..healthy() }
}

fn fleet(replicas: u16, bundled: bool, settings: &str) -> World {
    let mut world = World::new(3, replicas, bundled, &format!("safe\n    {settings}"), 1, 0);
    world.slowdowns.by_port.extend(PORTS.map(|port| (port, healthy())));
    world.run(3000);
    command(&mut world, "SET m down-after-milliseconds 5000");
    world
}

fn command(world: &mut World, line: &str) {
    let argv: Vec<&[u8]> = std::iter::once("SENTINEL").chain(line.split(' ')).map(str::as_bytes).collect();
    world.command(&Command::from_client(&argv).unwrap());
    world.run(100);
}

fn master(world: &World) -> u16 {
    world.group_status().master.address.port
}

fn slow_down_master(world: &mut World, slowdown: Slowdown, for_ms: u64) {
    world.slowdowns.by_port.insert(master(world), slowdown);
    world.run(for_ms);
}

fn problem(world: &World) -> Option<String> {
    let mut conditions = world.group_status().missing_conditions.into_iter();
    conditions.find(|condition| condition.name.name() == "slow-master").map(|condition| condition.problem)
}

fn assert_ignored(world: &mut World, what: &str) {
    for _ in 0..20 {
        world.run(1000);
        assert_eq!((master(world), problem(world)), (MASTER, None), "{what}");
    }
}

#[test]
fn a_slow_master_is_replaced_without_loss() {
    let bursts = Slowdown { duty_cycle: Some((10, 548)), ..starved() };
    for (bundled, settings, slowdown, evidence) in [
        (true, "", starved(), "at 5% CPU"),
        (false, "", starved(), "at 5% CPU"),
        (true, "", bursts, "probes were late"),
        (true, "durability: sync", starved(), "probes were late"),
        (true, "", slow_disk(), "fsyncs were slow"),
        (false, "", Slowdown { loop_ms: 200, ..healthy() }, "probes were late"),
    ] {
        let mut world = fleet(2, bundled, settings);
        slow_down_master(&mut world, slowdown, 12_000);
        assert_eq!((master(&world), problem(&world)), (6380, None), "{slowdown:?}");
        let record = world.incidents().join("\n");
        assert!(record.contains("[slow: ended, 6379 to 6380, none") && record.contains(evidence), "{record}");
        world.check(&world.transcript);
    }
}

#[test]
fn the_switchover_finishes_over_a_lossy_link() {
    for seed in 0..10 {
        let mut world = fleet(2, seed % 2 == 0, "");
        world.slowdowns.random.seed(seed);
        slow_down_master(&mut world, lossy(30), 30_000);
        let record = world.incidents().join("\n");
        assert!(record.contains("[slow: ended, 6379 to 6380, none"), "seed {seed}: {record}");
        assert_eq!(world.group_status().failovers, 1);
        world.check(&world.transcript);
    }
}

#[test]
fn load_distance_and_light_loss_are_ignored() {
    for (what, slowdown) in [
        ("saturation or scripts", Slowdown { cpu_percent: 90, ..starved() }),
        ("a generous CPU limit", Slowdown { cpu_percent: 40, duty_cycle: Some((25, 100)), ..healthy() }),
        ("DEBUG SLEEP", Slowdown { slow_command_percent: 90, ..starved() }),
        ("a saturated link", Slowdown { bytes_per_ms: 100_000, ..starved() }),
        ("a rewrite", Slowdown { is_saving: true, ..slow_disk() }),
        ("a rewrite on a stock server", Slowdown { is_saving: true, loop_ms: 200, ..healthy() }),
        ("distance", Slowdown { delay_ms: 150, ..healthy() }),
        ("single stalls", Slowdown { duty_cycle: Some((8000, 10_000)), ..healthy() }),
        ("1% loss", lossy(1)),
    ] {
        let mut world = fleet(2, true, "");
        slow_down_master(&mut world, slowdown, 0);
        assert_ignored(&mut world, what);
    }
}

#[test]
fn load_that_fills_a_narrow_link_is_ignored() {
    for (what, bytes_per_ms, slowdown) in [
        ("sudden reads", 0, full_link()),
        ("growing reads", 5500, full_link()),
        ("bursts", 6000, Slowdown { bytes_per_ms: 3600, duty_cycle: Some((200, 500)), ..full_link() }),
        ("a queue that drops packets", 0, Slowdown { bytes_per_ms: 6000, ..lossy(25) }),
        ("writes", 0, Slowdown { input_bytes_per_ms: 6000, bytes_per_ms: 6000, ..starved() }),
    ] {
        let mut world = fleet(2, true, "");
        slow_down_master(&mut world, Slowdown { bytes_per_ms, ..healthy() }, 20_000);
        slow_down_master(&mut world, slowdown, 0);
        assert_ignored(&mut world, what);
    }
}

#[test]
fn a_degraded_master_is_replaced_despite_its_traffic() {
    for (what, bytes_per_ms, slowdown) in [
        ("a link that has carried more", 30_000, full_link()),
        ("a starved CPU", 6000, Slowdown { bytes_per_ms: 6000, ..starved() }),
        ("a slow disk", 6000, Slowdown { bytes_per_ms: 6000, loop_ms: 200, ..healthy() }),
    ] {
        let mut world = fleet(2, false, "");
        slow_down_master(&mut world, Slowdown { bytes_per_ms, ..healthy() }, 20_000);
        slow_down_master(&mut world, slowdown, 12_000);
        assert_eq!(master(&world), 6380, "{what}");
    }
}

#[test]
fn traffic_that_busy_replicas_could_not_serve_either_is_ignored() {
    let mut world = fleet(2, true, "");
    let busy = Slowdown { duty_cycle: Some((70, 100)), ..healthy() };
    world.slowdowns.by_port.extend(PORTS.map(|port| (port, busy)));
    let loaded = Slowdown { duty_cycle: Some((15, 300)), bytes_per_ms: 5000, ..starved() };
    slow_down_master(&mut world, loaded, 0);
    assert_ignored(&mut world, "overloaded hosts");
    world.slowdowns.by_port.extend([(6380, healthy()), (6381, healthy())]);
    world.run(15_000);
    assert_ne!(master(&world), MASTER);
}

#[test]
fn a_delay_that_the_replicas_share_is_ignored() {
    for slowdown in [starved(), slow_disk()] {
        let mut world = fleet(2, true, "");
        world.slowdowns.by_port.extend(PORTS.map(|port| (port, slowdown)));
        assert_ignored(&mut world, "a busy machine");
    }
}

#[test]
fn one_sentinel_is_not_enough_even_with_a_quorum_of_one() {
    let mut world = fleet(2, true, "");
    command(&mut world, "SET m quorum 1");
    let only_for_sentinel = Some(world.leader());
    slow_down_master(&mut world, Slowdown { only_for_sentinel, ..starved() }, 0);
    assert_ignored(&mut world, "the leader's own link");
}

#[test]
fn only_a_group_with_a_symptom_is_measured() {
    let mut world = fleet(2, true, "");
    world.run(5000);
    assert_eq!(world.slowdowns.usage_requests, 0);
    slow_down_master(&mut world, starved(), 3000);
    slow_down_master(&mut world, healthy(), 5000);
    let requests = world.slowdowns.usage_requests;
    assert_ignored(&mut world, "a brief slowdown");
    assert!(requests > 0 && world.slowdowns.usage_requests == requests);
}

#[test]
fn settings_and_pauses_leave_only_the_problem() {
    for (settings, forbid, reason, allow) in [
        ("switchover-when-slow: no", "SET m quorum 2", "settings forbid", "SET m switchover-when-slow yes"),
        ("", "SET m switchover-when-slow no", "settings forbid", "SET m switchover-when-slow yes"),
        ("", "PAUSE m", "in maintenance", "RESUME m"),
    ] {
        let mut world = fleet(2, true, settings);
        command(&mut world, forbid);
        slow_down_master(&mut world, starved(), 12_000);
        assert!(problem(&world).unwrap().contains(reason));
        let explanation = world.sentinels[&1].explain(Now::at_millis(16_200), "m").unwrap();
        assert_eq!((master(&world), explanation.slow_master), (MASTER, problem(&world)));
        command(&mut world, allow);
        world.run(2000);
        assert_eq!((master(&world), problem(&world)), (6380, None));
    }
}

#[test]
fn the_problem_stays_open_while_the_slowness_recurs_and_writes_no_entries() {
    let mut world = fleet(0, true, "");
    slow_down_master(&mut world, starved(), 35_000);
    let applied = world.sentinels[&1].ledger().applied;
    for slowdown in [healthy(), starved(), healthy(), starved()] {
        slow_down_master(&mut world, slowdown, 8000);
        assert!(problem(&world).unwrap().contains("it has no replica"));
    }
    assert_eq!(world.sentinels[&1].ledger().applied, applied);
    slow_down_master(&mut world, healthy(), 20_000);
    assert_eq!(problem(&world), None);
}

#[test]
fn the_switchover_counts_towards_the_failover_limit() {
    let mut world = fleet(2, true, "failovers-max: 1");
    slow_down_master(&mut world, starved(), 12_000);
    slow_down_master(&mut world, starved(), 12_000);
    assert!(problem(&world).unwrap().contains("failover limit"));
    command(&mut world, "ACKNOWLEDGE m");
    world.run(2000);
    assert_eq!(master(&world), 6381);
}

#[test]
fn a_replaced_master_does_not_get_the_role_back_by_preference() {
    let mut world = fleet(2, true, "");
    world.nodes.get_mut(&Address::new("127.0.0.1", MASTER)).unwrap().priority = 1;
    slow_down_master(&mut world, starved(), 12_000);
    // Without clients, a server stays within its CPU quota.
    world.slowdowns.by_port.insert(MASTER, healthy());
    world.kill(&Address::new("127.0.0.1", 6380));
    world.run(8000);
    slow_down_master(&mut world, starved(), 12_000);
    assert_eq!(master(&world), 6381);
    assert!(problem(&world).unwrap().contains("no clearly better replica"));
}
