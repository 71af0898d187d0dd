//! Detection of unreachable sentinels, without false positives.

use super::world::World;

/// Events about sentinels since the last call.
fn sentinel_events(world: &mut World) -> Vec<String> {
    let lines = std::mem::take(&mut world.transcript);
    lines.into_iter().filter(|line| line.contains("sdown sentinel")).collect()
}

fn line(sign: &str, id: u64, group: &str, master: u16) -> String {
    let port = 26378 + id;
    format!("{sign}sdown sentinel {id:040x} 127.0.0.1 {port} @ {group} 127.0.0.1 {master} sentinel={id}")
}

#[test]
fn unreachable_sentinel_and_its_return_are_reported_once_per_group() {
    let mut world = World::new(3, 1, true, "safe", 2, 0);
    world.run(3000);
    assert!(sentinel_events(&mut world).is_empty());
    let lost = world.leader();
    world.isolate(lost);
    world.run(6000);
    for sign in ["+", "-"] {
        let events = sentinel_events(&mut world);
        assert_eq!(events.len(), 2, "{events:?}");
        assert_eq!(events[0], line(sign, lost, "m", 6379));
        assert!(events[1].starts_with(&(line(sign, lost, "m2", 7379) + " same_as=")), "{events:?}");
        let others = world.sentinels.values().filter(|sentinel| sentinel.id() != lost);
        for sentinel in others {
            let status = sentinel.status(vedette::base::stdx::time::Now::at_millis(0));
            assert_eq!(status.lost_sentinels().is_some(), sign == "+", "every sentinel reports the same");
        }
        world.heal_partitions();
        world.run(2000);
    }
    assert!(sentinel_events(&mut world).is_empty());
}

/// Followers exchange no messages, and a new process has received none. Neither means that a peer is down.
#[test]
fn fleet_restart_emits_no_false_sdown() {
    let mut world = World::new(3, 1, true, "safe", 1, 0);
    world.run(3000);
    world.restart_fleet(&[1, 2]);
    world.run(5000);
    assert!(sentinel_events(&mut world).is_empty(), "the third may still be starting");
    world.start_sentinel(3);
    world.run(3000);
    assert!(sentinel_events(&mut world).is_empty());

    world.restart_fleet(&[1, 2]);
    world.run(15_000);
    assert_eq!(sentinel_events(&mut world), [line("+", 3, "m", 6379)]);
    world.restart_fleet(&[1, 2]);
    world.run(15_000);
    assert!(sentinel_events(&mut world).is_empty(), "the outage was already reported and has not ended");
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    assert_eq!(sentinel_events(&mut world), [line("-", 3, "m", 6379)]);
}
