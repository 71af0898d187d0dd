//! Backups and restores of a cluster.

use super::Operator;
use super::data::{KEYS, contents, fill, run};
use crate::support::fleet::Cluster;
use crate::support::{Process, Wire};
use vedette::base::model::cluster::status::MoveState;
use vedette::base::resp::Reply;

const PLAIN_KEYS: u64 = 300;

pub(super) fn masters(fleet: &Cluster) -> Vec<u16> {
    fleet.cluster().shards.iter().map(|shard| shard.master.port).collect()
}

#[test]
fn backups_fit_any_layout_and_have_each_key_once_while_slots_move() {
    let fleet = Cluster::start("--shards 2 --spare-shards 1 --replicas 1");
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), sentinel: fleet.sentinels[0] };

    // The dump.rdb of a standalone server fits a cluster.
    let standalone = Process::vedette(&[]);
    fill(standalone.port, true);
    let mut wire = standalone.connect();
    (0..PLAIN_KEYS).for_each(|n| run(&mut wire, &[&format!("SET key:{n} {}", "x".repeat(200))]));
    run(&mut wire, &["SAVE"]);
    let expected = contents(&[standalone.port], &[0]);
    let restore_dump = format!("restore mycluster {} --yes", standalone.path("dump.rdb").display());
    fleet.wait_until_healthy();
    operator.ok(&restore_dump);
    assert_eq!(contents(&masters(&fleet), &[0]), expected);
    run(&mut wire, &["SELECT 1", "SET elsewhere 1", "SAVE"]);
    operator.fails(&restore_dump, 1, "a cluster has only database 0");
    operator.fails("backup -o all.tar", 2, "name one of: mycluster, shard-3");
    operator.fails("backup shard-1 -o all.tar", 2, "name its cluster, mycluster");

    // The target of a slow move has hidden copies of keys that the source still owns.
    fleet.ok("set mycluster move-rate 1kb");
    fleet.ok("move mycluster --slots 0-8000 --to shard-2 --no-wait");
    fleet.eventually("keys are copied", || fleet.cluster().moves.iter().any(|it| it.keys_sent > 1));
    let report = operator.ok("backup mycluster -o all.tar --json").json();
    assert_eq!((&report["keys"], &report["format"]), (&(KEYS + PLAIN_KEYS).into(), &"tar".into()));
    assert_eq!(fleet.cluster().moves[0].state, MoveState::Copying);
    operator.fails("restore mycluster all.tar --yes", 1, "slots are moving");
    fleet.ok("cancel mycluster");

    // Moves commit while this backup runs.
    fleet.ok("set mycluster move-rate 0");
    fleet.ok("add-shard mycluster shard-3");
    fleet.ok("rebalance mycluster --no-wait");
    let archive = operator.stdout("backup -o -");
    fleet.eventually("the moves end", || fleet.cluster().moves.iter().all(|it| !it.state.is_open()));
    fleet.wait_until_healthy();

    for port in masters(&fleet) {
        run(&mut Wire::connect(port), &["FLUSHALL", "FUNCTION FLUSH"]);
    }
    let ended = operator.run("restore mycluster - --yes --json", &archive);
    assert_eq!(ended.json()["shards"].as_array().unwrap().len(), 3, "{ended:?}");
    fleet.fail_over(&["shard-3"]);
    fleet.eventually("the shards serve", || fleet.cluster().serving);
    assert_eq!(contents(&masters(&fleet), &[0]), expected);
    assert_ne!(Wire::connect(fleet.master("shard-3")).line("DBSIZE"), Reply::Integer(0));
}
