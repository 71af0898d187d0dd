//! Sentinels with many groups get too little CPU time.

use super::world::World;
use vedette::base::model::Address;

#[test]
fn late_sentinels_keep_their_leader_and_their_links_and_still_fail_over() {
    let groups = Vec::from_iter((0..130).map(|at| (format!("g{at}"), 10_001 + 2 * at, 1)));
    let mut world = World::with_groups(3, &groups, false, "safe", 0);
    world.run(5000);
    let disturbances = |world: &World| {
        Vec::from_iter(world.sentinels.values().map(|sentinel| {
            let timeouts: u64 = sentinel.registry().iter().map(|(_, server)| server.probe.timeouts).sum();
            (sentinel.term(), sentinel.ledger().last_event_id, timeouts)
        }))
    };
    let before = disturbances(&world);
    for _ in 0..50 {
        world.sleep(400);
        world.run(1);
    }
    assert_eq!(disturbances(&world), before);

    world.kill(&Address::new("127.0.0.1", 10_001));
    for _ in 0..200 {
        world.sleep(80);
        world.run(5);
    }
    assert_eq!(world.sentinels[&1].ledger().group("g0").unwrap().master.port, 10_002);
}
