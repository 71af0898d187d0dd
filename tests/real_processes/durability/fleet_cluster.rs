//! The durability settings of a cluster, on real processes.

use crate::support::Wire;
use crate::support::fleet::{CLUSTER, Cluster, info_field};
use vedette::base::model::settings::SettingsReport;

#[test]
fn every_shard_gets_the_mode_and_no_slot_moves_to_a_weaker_one() {
    // With a single sentinel, no change of leader can fail a request.
    let fleet = Cluster::start("--shards 1 --replicas 1 --spare-shards 1 --sentinels 1");
    let ask = |line: &str| Wire::try_connect(fleet.leader()).unwrap().line(line);
    let mode = |group: &str| info_field(fleet.master(group), "vedette_durability").unwrap_or_default();
    fleet.wait_until_healthy();

    let mut master = Wire::try_connect(fleet.master("shard-1")).unwrap();
    assert_eq!(master.line("CONFIG SET appendonly no").error(), None);
    let refused = ask(&format!("SENTINEL CLUSTER SET {CLUSTER} durability sync-disk"));
    assert!(refused.error().is_some_and(|error| error.contains("has no append-only file")), "{refused:?}");
    assert_eq!(ask(&format!("SENTINEL CLUSTER SET {CLUSTER} durability sync")).error(), None);
    assert_eq!(mode("shard-1"), "sync");
    let settings: SettingsReport =
        serde_json::from_slice(ask("SENTINEL SETTINGS").as_bytes().unwrap()).unwrap();
    assert_eq!(settings.replicated.clusters[CLUSTER]["durability"], "sync");
    assert_eq!(mode("shard-2"), "async");

    assert_eq!(ask(&format!("SENTINEL CLUSTER ADD-SHARD {CLUSTER} shard-2")).error(), None);
    // The key is in slot 3300.
    assert_eq!(master.line("SET b moved").error(), None);
    assert_eq!(ask(&format!("SENTINEL CLUSTER MOVE {CLUSTER} 3300 shard-2")).error(), None);
    fleet.eventually("the slot has moved", || fleet.cluster().moves_committed == 1);
    assert_eq!(mode("shard-2"), "sync");
    let mut target = Wire::try_connect(fleet.master("shard-2")).unwrap();
    fleet.eventually("the target serves the key", || target.line("GET b").as_str() == Some("moved"));

    assert_eq!(ask("SENTINEL SET shard-2 durability async").error(), None);
    let refused = ask(&format!("SENTINEL CLUSTER MOVE {CLUSTER} 0-9 shard-2"));
    assert!(refused.error().is_some_and(|error| error.contains("same durability")), "{refused:?}");
}
