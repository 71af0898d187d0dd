//! The feature level rises when every sentinel supports it, and nothing newer is written before.

use super::world::World;
use vedette::model::Address;
use vedette::sentinel::ledger::BASE_LEVEL;
use vedette::sentinel::ledger::decision::LOG_VERSION;

fn levels(world: &World) -> Vec<u16> {
    world.sentinels.values().map(|sentinel| sentinel.ledger().feature_level()).collect()
}

#[test]
fn nothing_new_is_written_until_every_member_reports_support() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.versions.insert(3, BASE_LEVEL);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    assert_eq!(levels(&world), [BASE_LEVEL; 2], "a member that is down may be of the older version");

    world.start_sentinel(3);
    world.kill(&Address::new("127.0.0.1", 6379));
    world.run(3000);
    assert_eq!(levels(&world), [BASE_LEVEL; 3]);
    let ledger = world.sentinels[&1].ledger();
    assert_eq!(ledger.group("m").unwrap().failovers, 1);
    let snapshot = String::from_utf8(ledger.encode()).unwrap();
    for field in ["feature_level", "servers", "recovery", "uncounted"] {
        assert!(!snapshot.contains(&format!("\"{field}\"")), "{field} in {snapshot}");
    }
    assert_eq!(ledger.group("m").unwrap().id, None);

    world.versions.clear();
    world.sentinels.remove(&3);
    world.start_sentinel(3);
    world.run(3000);
    assert_eq!(levels(&world), [LOG_VERSION; 3]);
    assert!(world.sentinels[&1].ledger().group("m").unwrap().id.is_some());
}
