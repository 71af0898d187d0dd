//! Moves between shards that protect their keys differently.

use crate::support::Wire;
use crate::support::fleet::{CLUSTER, Cluster};
use vedette::base::model::cluster::status::Plan;

#[test]
fn a_weaker_target_gets_slots_only_from_an_operator_and_large_moves_share_a_snapshot() {
    // A single sentinel cannot lose its majority, without which it refuses to plan.
    let fleet = Cluster::start("--shards 1 --replicas 1 --spare-shards 1 --sentinels 1");
    fleet.wait_until_healthy();
    let ask = |port: u16, args: &[&str]| {
        let reply = Wire::connect(port).ask(args);
        assert_eq!(reply.error(), None, "{args:?}");
        reply
    };
    // On a busy machine, the large write below can stall its master for longer than the usual down-after.
    ask(fleet.leader(), &["SENTINEL", "SET", "shard-1", "down-after-milliseconds", "30000"]);
    let plan = || -> Plan {
        let reply = ask(fleet.leader(), &["SENTINEL", "CLUSTER", "ADD-SHARD", CLUSTER, "shard-2", "DRYRUN"]);
        serde_json::from_slice(reply.as_bytes().unwrap()).unwrap()
    };
    let await_warning = |text: &str| fleet.eventually(text, || plan().warnings.concat().contains(text));
    let (source, target) = (fleet.master("shard-1"), fleet.master("shard-2"));
    ask(fleet.leader(), &["SENTINEL", "CLUSTER", "SET", CLUSTER, "rebalance", "auto"]);
    for &server in &fleet.servers {
        ask(server, &["CONFIG", "SET", "appendonly", "no"]);
    }
    ask(source, &["CONFIG", "SET", "save", "3600 1"]);
    await_warning("shard-2 (no persistence)");
    ask(target, &["CONFIG", "SET", "save", "3600 1"]);
    ask(fleet.leader(), &["SENTINEL", "SET", "shard-2", "mode", "available"]);
    await_warning("shard-2 (mode available)");

    assert_eq!(plan().moves.len(), 8);
    ask(source, &["SETRANGE", "large", "70000000", "x"]);
    fleet.eventually("the moves are joined", || plan().moves.len() == 1);
    ask(target, &["CONFIG", "SET", "maxmemory", "40mb"]);
    fleet.eventually("no move fills the target", || (2..8).contains(&plan().moves.len()));
    ask(source, &["DEL", "large"]);

    ask(fleet.leader(), &["SENTINEL", "CLUSTER", "ADD-SHARD", CLUSTER, "shard-2"]);
    fleet.eventually("the move waits", || format!("{:?}", fleet.cluster()).contains("has mode available"));
    assert_eq!(fleet.cluster().moves_committed, 0);
    ask(fleet.leader(), &["SENTINEL", "CLUSTER", "CANCEL", CLUSTER]);
    ask(fleet.leader(), &["SENTINEL", "CLUSTER", "REBALANCE", CLUSTER]);
    fleet.eventually("the slots have moved", || fleet.shard("shard-2").slots.len() == 8192);
}

#[test]
fn no_move_starts_while_the_target_has_weaker_persistence() {
    let fleet = Cluster::start("--shards 1 --replicas 1 --spare-shards 1 --sentinels 1");
    fleet.wait_until_healthy();
    let ask = |port: u16, line: &str| assert_eq!(Wire::connect(port).line(line).error(), None, "{line}");
    fleet.servers.iter().for_each(|&server| ask(server, "CONFIG SET appendonly no"));
    ask(fleet.master("shard-1"), "CONFIG SET appendonly yes");
    ask(fleet.leader(), &format!("SENTINEL CLUSTER SET {CLUSTER} rebalance manual"));
    ask(fleet.leader(), &format!("SENTINEL CLUSTER ADD-SHARD {CLUSTER} shard-2"));
    let rebalance = format!("SENTINEL CLUSTER REBALANCE {CLUSTER}");
    fleet.eventually("the sentinel knows the persistence", || {
        let plan = Wire::connect(fleet.leader()).line(&format!("{rebalance} DRYRUN"));
        plan.as_str().is_some_and(|plan| plan.contains("shard-2 (no persistence)"))
    });
    ask(fleet.leader(), &rebalance);
    fleet.eventually("the move waits", || format!("{:?}", fleet.cluster()).contains("appendonly yes"));
    assert_eq!(fleet.cluster().moves_committed, 0);
    ask(fleet.leader(), &format!("SENTINEL SHARED SET {CLUSTER} appendonly yes"));
    fleet.eventually("the slots have moved", || fleet.shard("shard-2").slots.len() == 8192);
}
