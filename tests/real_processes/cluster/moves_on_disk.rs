//! What must be on the target's disk before a slot move goes on. Shard 0 is the source and shard 1 the target.

use super::mock_sentinel::moved;
use super::moves::{
    abort, await_error, await_phase, await_stored_keys, begin, commit, fill, hold, info_field, moving, run,
    start, stored_keys, tags,
};
use crate::support::eventually;
use vedette::base::model::cluster::ExportPhase;

#[test]
fn a_target_with_snapshots_saves_the_keys_once_before_the_freeze() {
    let mut cluster = start(1, &["--save", "3600 1"]);
    fill(&cluster, 200, 10);
    hold(&cluster, "frozen");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Frozen);
    assert_eq!(info_field(cluster.master(1), "rdb_saves"), 1);
    hold(&cluster, "off");
    commit(&mut cluster);
    for server in &mut cluster.shards[1] {
        eventually("the server has saved", || info_field(server, "rdb_saves") == 1);
        server.kill();
        server.restart();
    }
    await_stored_keys(&cluster.shards[1], 200);
}

#[test]
fn a_target_that_cannot_save_refuses_the_move_and_keeps_serving() {
    let mut cluster = start(0, &["--save", "3600 1"]);
    fill(&cluster, 200, 10);
    std::fs::create_dir(cluster.master(1).path("dump.rdb")).unwrap();
    begin(&mut cluster);
    await_error(&cluster, ExportPhase::Refused, "cannot save a snapshot");
    abort(&mut cluster);
    assert_eq!(stored_keys(cluster.master(0)), 200);
    run(cluster.master(1), &format!("SET {} 1", cluster.key(1, 0)));
}

#[test]
fn the_source_keeps_the_keys_until_the_target_has_stored_the_commit() {
    let mut cluster = start(1, &[]);
    fill(&cluster, 200, 10);
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Sealed);
    cluster.assign_slots(&moving(), 1);
    cluster.map.version.revision += 1;
    assert!(cluster.send_map(0, cluster.master(0)).is_ok());
    let key = format!("{}key0", tags()[0]);
    assert_eq!(cluster.master(0).connect().ask(&["GET", &key]), moved(&key, cluster.master(1)));
    // A replica of the target gets few other requests, so its count shows that the source keeps asking.
    let mut probes = info_field(cluster.replica(1, 0), "total_commands_processed");
    eventually("the source has asked repeatedly", || {
        probes += 1;
        info_field(cluster.replica(1, 0), "total_commands_processed") > probes + 20
    });
    cluster.shards[0].iter().for_each(|server| assert_eq!(stored_keys(server), 200));
    cluster.publish();
    await_stored_keys(&cluster.shards[0], 0);
}
