//! `vedette up --shards`: the JSON line, restarts from a directory, and shard failovers.

use super::workload::{Client, Writer, keys_in};
use crate::support::fleet::{CLUSTER, Cluster, port_of, report};
use crate::support::{Ended, Wire, spawn_vedette};
use serde_json::Value;
use vedette::base::model::cluster::SlotSet;
use vedette::base::resp::Reply;

#[test]
fn the_json_line_describes_a_usable_cluster_that_resumes_with_its_data() {
    let mut fleet = Cluster::start("--shards 3 --replicas 2");
    let addresses = |ports: &[u16]| {
        ports.iter().map(|port| format!("\"127.0.0.1:{port}\"")).collect::<Vec<_>>().join(",")
    };
    let shards = fleet.servers.chunks(3).zip(1..).map(|(ports, number)| {
        let (master, replicas) = (addresses(&ports[..1]), addresses(&ports[1..]));
        format!(r#"{{"name":"shard-{number}","master":{master},"replicas":[{replicas}]}}"#)
    });
    let (sentinels, shards) = (addresses(&fleet.sentinels), shards.collect::<Vec<_>>().join(","));
    assert_eq!(
        fleet.line,
        format!("{{\"cluster\":\"mycluster\",\"sentinels\":[{sentinels}],\"shards\":[{shards}]}}")
    );
    assert_eq!((fleet.sentinels.len(), fleet.servers.len()), (3, 9));

    // No retries here: everything must work as soon as the line is printed.
    for &port in &fleet.servers {
        assert!(report(port).unwrap().confirmed, "{port}");
        assert_eq!(Wire::connect(port).line("CLUSTER NODES").as_str().unwrap().lines().count(), 9);
    }
    for (ports, key) in fleet.servers.chunks(3).zip(["b", "c", "a"]) {
        let mut master = Wire::connect(ports[0]);
        assert!(master.ask(&["SET", key, key]).is_ok());
        assert_eq!(master.line("WAIT 2 0"), Reply::Integer(2));
    }
    let status = fleet.ok("status").stdout;
    assert!(status.starts_with("Healthy: mycluster serves all 16384 slots on 3 shards."), "{status}");

    let keys = keys_in(&SlotSet::all(), "key", 200);
    Client::new(&fleet.servers).fill(&keys);
    fleet.ok("move mycluster --slots 0-2999 --to shard-3");
    fleet.fail_over(&["shard-3"]);
    fleet.wait_until_healthy();
    let layout = fleet.layout();
    assert_eq!(fleet.stop(), Vec::<String>::new());

    for (flags, error) in [("--shards 2", "--shards 3"), ("--shards 3 --spare-shards 1", "--spare-shards 0")]
    {
        let ended =
            Ended::of(spawn_vedette(["up", "--dir", fleet.dir()].into_iter().chain(flags.split(' '))));
        assert!(ended.code == Some(2) && ended.stderr.contains(error), "{ended:?}");
    }
    let stored = std::fs::read_to_string(format!("{}/fleet.json", fleet.dir())).unwrap();
    let stored: Value = serde_json::from_str(&stored).unwrap();
    assert!(stored["version"] == 2 && stored.get("data").is_none(), "an older release would read {stored}");

    fleet.resume();
    let line: Value = serde_json::from_str(&fleet.line).unwrap();
    assert_eq!(line["cluster"], CLUSTER);
    assert_eq!(port_of(&line["shards"][2]["master"]), fleet.master("shard-3"));
    assert_eq!(fleet.layout(), layout);
    Client::new(&fleet.servers).assert_filled(&keys);
}

#[test]
fn conflicting_options_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let plan = include_str!("../../released/0395119/fleet.json");
    std::fs::write(dir.path().join("fleet.json"), plan).unwrap();
    let existing = format!("--shards 2 --dir {}", dir.path().display());
    for (flags, error) in [
        (existing.as_str(), "not a cluster"),
        ("--json", "--shards N"),
        ("--spare-shards 1", "--shards"),
        ("--shards 0", "--shards"),
    ] {
        let ended = Ended::of(spawn_vedette(["up"].into_iter().chain(flags.split(' '))));
        assert!(ended.code == Some(2) && ended.stderr.contains(error), "{flags}: {ended:?}");
    }
    assert_eq!(std::fs::read_to_string(dir.path().join("fleet.json")).unwrap(), plan);
}

#[test]
fn the_only_shard_fails_over() {
    let fleet = Cluster::start("--shards 1");
    let writer = Writer::start(&fleet.servers, keys_in(&SlotSet::all(), "list", 4));
    fleet.fail_over(&["shard-1"]);
    writer.verify(&fleet.servers);

    fleet.wait_until_healthy();
    let master = fleet.master("shard-1");
    let moved = format!("MOVED 15495 127.0.0.1:{master}");
    for &replica in fleet.servers.iter().filter(|port| **port != master) {
        assert_eq!(Wire::connect(replica).line("SET a 1").error(), Some(moved.as_str()));
    }
}

#[test]
fn one_failover_leaves_other_shards_alone_and_all_masters_can_fail_together() {
    let fleet = Cluster::start("--shards 3");
    let failing = fleet.shard("shard-1").slots;
    let everywhere = Writer::start(&fleet.servers, keys_in(&SlotSet::all(), "all", 12));
    // This writer must never connect to a server of shard-1.
    let elsewhere = Writer::start(&fleet.servers[3..], keys_in(&failing.complement(), "other", 8));
    fleet.fail_over(&["shard-1"]);
    everywhere.wait_for_writes();
    fleet.wait_until_healthy();
    let errors = elsewhere.verify(&fleet.servers).errors;
    assert!(errors.is_empty(), "{errors:?}");

    fleet.fail_over(&["shard-1", "shard-2", "shard-3"]);
    everywhere.verify(&fleet.servers);
}
