//! The feature level rises when every sentinel supports it, and nothing newer is written before.

use super::world::World;
use vedette::model::{Address, Durability};
use vedette::sentinel::Command;
use vedette::sentinel::ledger::decision::LOG_VERSION;
use vedette::sentinel::ledger::{BASE_LEVEL, IDENTITY_LEVEL};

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

#[test]
fn durability_waits_for_its_feature_level() {
    let mut world = World::new(3, 2, true, "safe\n    durability: sync", 1, 0);
    world.versions.insert(3, IDENTITY_LEVEL);
    world.restart_fleet(&[1, 2]);
    world.run(3000);
    world.start_sentinel(3);
    world.run(3000);
    assert_eq!(levels(&world), [IDENTITY_LEVEL; 3]);

    let set = |world: &mut World, options: &[(&str, &str)]| {
        let options = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        world.transcript.clear();
        world.command(&Command::Set { name: "m".into(), options });
        world.run(100);
        world.transcript.join("\n")
    };
    let refused = set(&mut world, &[("durability", "sync")]);
    assert!(refused.contains("needs feature level 7 and the fleet is at 6"), "{refused}");
    let accepted = set(&mut world, &[("durability", "async"), ("parallel-syncs", "2")]);
    assert!(accepted.contains("answer +OK"), "{accepted}");
    let snapshot = String::from_utf8(world.sentinels[&1].ledger().encode()).unwrap();
    assert!(!snapshot.contains("durability") && !snapshot.contains("degraded"), "{snapshot}");

    world.versions.clear();
    world.sentinels.remove(&3);
    world.start_sentinel(3);
    world.run(3000);
    let group = world.sentinels[&1].ledger().group("m").unwrap();
    assert_eq!((group.durability_in_force(), group.settings.parallel_syncs), (Durability::Sync, 2));
}
