//! Drills on a group that is a shard. The scenarios for temporary clusters are tested with the other scenarios.

use crate::support::fleet::Cluster;
use crate::support::{Ended, Wire, spawn_vedette};
use vedette::base::resp::Reply;

#[test]
fn live_drill_on_a_shard_uses_its_slots_and_leaves_no_keys() {
    let fleet = Cluster::start("--shards 2 --replicas 1");
    // The plain hash tag of drill 1 is in slot 9842, which the other shard owns.
    assert!(!fleet.shard("shard-1").slots.contains(9842));
    let master = fleet.master("shard-1");
    fleet.eventually("a drill is allowed", || {
        Wire::connect(fleet.leader()).line("SENTINEL DRILL START shard-1 planned DRYRUN").error().is_none()
    });
    let args = format!("drill planned --live --group shard-1 --yes --json -s 127.0.0.1:{}", fleet.leader());
    let ended = Ended::of(spawn_vedette(args.split(' ')));
    assert_eq!(ended.code, Some(0), "{ended:?}\n{}", fleet.logs());
    let card = &ended.json()[0];
    assert_eq!((&card["verdict"], &card["group"]), (&"passed".into(), &"shard-1".into()));
    assert_ne!(card["old_master"], card["new_master"]);
    assert_eq!(fleet.master("shard-1"), master);
    assert_eq!(Wire::connect(master).line("DBSIZE"), Reply::Integer(0));
}
