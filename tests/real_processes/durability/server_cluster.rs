//! Synchronous masters in a cluster: the bus and slot moves.

use super::server_support::{MockReplica, assert_error, assert_silent, grant, number};
use crate::cluster::mock_sentinel::{MockCluster, report};
use crate::support::eventually;
use vedette::base::model::cluster::{ExportPhase, SlotSet};

/// Makes the shard synchronous, with one member that acknowledges only what the test says.
fn make_synchronous(cluster: &MockCluster, shard: usize) -> MockReplica {
    let master = cluster.master(shard);
    let replica = MockReplica::attach(master, 1, 1);
    let terms = "1 2 127.0.0.1:1 DURABILITY sync ACKS 1 DOWNAFTER 600000";
    grant(&mut master.connect(), &format!("shard-{shard}"), 1, terms);
    replica
}

#[test]
fn a_message_reaches_other_shards_only_if_the_write_before_it_is_committed() {
    let cluster = MockCluster::start(2, 0);
    let mut replica = make_synchronous(&cluster, 0);
    let (mut admin, mut subscriber) = (cluster.master(0).connect(), cluster.master(1).connect());
    assert_eq!(subscriber.line("SUBSCRIBE news").error(), None);
    let mut writer = cluster.master(0).connect();
    let script = "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'news', ARGV[1])";
    let mut execute = |message| {
        let before = number(&mut admin, "vedette_wrote");
        writer.send(&["EVAL", script, "1", &cluster.key(0, 0), message]);
        eventually("the script has run", || number(&mut admin, "vedette_wrote") > before);
        number(&mut admin, "vedette_wrote")
    };
    let committed = execute("committed");
    execute("lost");
    assert_silent([&mut subscriber]);
    replica.acknowledge(committed);
    assert_eq!(subscriber.next().unwrap().as_array().unwrap()[2].as_str(), Some("committed"));
    assert_eq!(admin.line("VEDETTE FENCE shard-0 2").error(), None);
    assert_error(&admin.line("KEYS *"), "CLUSTERDOWN");
    assert_eq!(admin.line("PUBLISH news later").error(), None);
    assert_eq!(subscriber.next().unwrap().as_array().unwrap()[2].as_str(), Some("later"));
}

#[test]
fn a_slot_move_is_sealed_only_after_the_target_has_committed_the_keys() {
    let mut cluster = MockCluster::start(2, 0);
    assert!(cluster.master(0).connect().ask(&["SET", &cluster.key(0, 0), "1"]).is_ok());
    let mut replica = make_synchronous(&cluster, 1);
    cluster.add_attempt(SlotSet::range(0, 0), 0, 1, 0);
    cluster.publish();
    let mut target = cluster.master(1).connect();
    let is_sealed =
        || report(cluster.master(0)).export.is_some_and(|export| export.phase == ExportPhase::Sealed);
    eventually("the key is imported", || number(&mut target, "vedette_wrote") > 0);
    std::thread::sleep(std::time::Duration::from_millis(200));
    assert!(!is_sealed());
    eventually("the move is sealed", || {
        replica.acknowledge(number(&mut target, "master_repl_offset"));
        is_sealed()
    });
}
