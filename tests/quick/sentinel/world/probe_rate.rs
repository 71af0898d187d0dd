//! The probes of an idle fleet.

use super::World;
use vedette::base::model::Address;

#[test]
fn followers_probe_healthy_replicas_rarely_and_still_notice_a_hang() {
    let mut world = World::new(3, 1, false, "safe", 1, 0);
    world.run(5000);
    let follower = world.leader() % 3 + 1;
    let group = |world: &World| world.sentinels[&follower].status(world.current_time()).groups.remove(0);
    let before = group(&world);
    for _ in 0..100 {
        world.run(100);
        assert_eq!(group(&world).situation.name(), "ok");
    }
    let after = group(&world);
    let to_master = after.master.probe.asked - before.master.probe.asked;
    let to_replica = after.replicas[0].probe.asked - before.replicas[0].probe.asked;
    assert!(to_replica + 25 < to_master, "{to_replica} and {to_master}");

    world.nodes.get_mut(&Address::new("127.0.0.1", 6380)).unwrap().paused = true;
    world.run(2100);
    assert!(group(&world).replicas[0].sdown);
}
