//! `vedette cluster` on a running cluster: reshaping, cancelling, bad input, and converting a group.

use super::workload::{Client, Writer, keys_in};
use crate::support::fleet::{Cluster, info_field, report};
use crate::support::{Ended, Process, Wire, spawn_vedette};
use rustix::process::{Pid, Signal, kill_process};
use vedette::base::model::cluster::SlotSet;
use vedette::base::model::cluster::status::MoveState;

fn slot_counts(fleet: &Cluster) -> Vec<usize> {
    let mut counts: Vec<usize> = fleet.layout().iter().map(|(_, slots)| slots.len()).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn shards_are_added_drained_and_removed_under_writes() {
    let fleet = Cluster::start("--shards 2 --spare-shards 1 --replicas 1");
    assert!(fleet.line.contains(r#""spare_shards":[{"name":"shard-3","#), "{}", fleet.line);
    let keys = keys_in(&SlotSet::all(), "key", 300);
    Client::new(&fleet.servers).fill(&keys);
    let writer = Writer::start(&fleet.servers, keys_in(&SlotSet::all(), "list", 12));

    fleet.ok("set mycluster rebalance auto");
    let plan = fleet.ok("add-shard mycluster shard-3 --dry-run --json").json();
    let planned: SlotSet = plan["shards"][2]["slots"].as_str().unwrap().parse().unwrap();
    assert_eq!(slot_counts(&fleet), [8192, 8192]);
    let added = fleet.ok("add-shard mycluster shard-3 --json").json();
    assert!(added["moves"].as_array().unwrap().iter().all(|entry| entry["state"] == "committed"), "{added}");
    assert_eq!(slot_counts(&fleet), [5461, 5461, 5462]);
    assert_eq!(fleet.shard("shard-3").slots, planned);
    assert!(fleet.ok("rebalance mycluster").stdout.contains("already balanced"));
    assert!(fleet.ok("add-shard mycluster shard-3 --if-absent").stdout.contains("already a shard"));

    fleet.ok("rebalance mycluster shard-3=200");
    assert_eq!(slot_counts(&fleet), [4096, 4096, 8192]);
    fleet.ok("drain-shard mycluster shard-1");
    assert!(fleet.shard("shard-1").slots.is_empty());
    // The drained shard still redirects clients, until it is removed.
    let errors = writer.verify(&fleet.servers).errors;
    assert!(errors.is_empty(), "{errors:?}");
    fleet.ok("remove-shard mycluster shard-1");
    assert_eq!(slot_counts(&fleet).len(), 2);
    Client::new(&fleet.servers[2..]).assert_filled(&keys);

    fleet.ok("add-shard mycluster shard-1 --if-absent");
    assert_eq!(slot_counts(&fleet), [4096, 4096, 8192]);
    Client::new(&fleet.servers).assert_filled(&keys);
}

#[test]
fn a_move_outlasts_its_command_and_can_be_cancelled_or_joined() {
    let fleet = Cluster::start("--shards 2 --replicas 1");
    let keys = keys_in(&SlotSet::range(0, 999), "key", 50);
    Client::new(&fleet.servers).fill(&keys);
    let layout = fleet.layout();
    let source = fleet.master("shard-1");
    let hold = |point| assert!(Wire::connect(source).ask(&["DEBUG", "CLUSTER-HOLD-MOVE", point]).is_ok());
    let states = || fleet.cluster().moves.iter().map(|entry| entry.state).collect::<Vec<_>>();
    let wait_for_export = || fleet.eventually("the move starts", || report(source).unwrap().export.is_some());
    let args = "move mycluster --slots 0-999 --to shard-2";

    hold("frozen");
    let command = fleet.spawn_at(fleet.sentinels[0], args);
    wait_for_export();
    kill_process(Pid::from_child(&command), Signal::INT).unwrap();
    let ended = Ended::of(command);
    assert!(
        ended.code == Some(130) && ended.stderr.contains("vedette cluster cancel mycluster"),
        "{ended:?}"
    );
    let ended = fleet.run(&format!("{args} --timeout 1"));
    assert!(ended.code == Some(1) && ended.stderr.contains("the moves continue"), "{ended:?}");
    assert!(matches!(states()[..], [state] if state.is_open()), "{:?}", states());
    assert!(fleet.ok("cancel mycluster").stdout.contains("cancelled 1 move"));
    assert_eq!((states(), fleet.layout()), (vec![MoveState::Cancelled], layout));
    Client::new(&fleet.servers).assert_filled(&keys);

    let command = fleet.spawn_at(fleet.sentinels[1], args);
    // The source may still report the export of the cancelled move.
    fleet.eventually("the second move is queued", || states().len() == 2);
    wait_for_export();
    fleet.ok(&format!("cancel mycluster {}", fleet.cluster().moves[1].id));
    let ended = Ended::of(command);
    assert!(ended.code == Some(1) && ended.stderr.contains("shard-2 does not own slots 0-999"), "{ended:?}");

    assert!(fleet.ok(&format!("{args} --no-wait")).stdout.contains("1000 slots will move"));
    let command = fleet.spawn_at(fleet.leader(), "move mycluster --slots 0-1999 --to shard-2");
    fleet.eventually("the other slots are queued", || states().len() == 4);
    hold("off");
    let ended = Ended::of(command);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(fleet.shard("shard-1").slots, SlotSet::range(2000, 8191));
    fleet.ok(args);
    assert_eq!(states().len(), 4);
    Client::new(&fleet.servers).assert_filled(&keys);
}

#[test]
fn a_drain_finishes_when_one_of_its_targets_is_drained_too() {
    let fleet = Cluster::start("--shards 3 --replicas 1");
    let source = fleet.master("shard-1");
    let hold = |point| assert!(Wire::connect(source).ask(&["DEBUG", "CLUSTER-HOLD-MOVE", point]).is_ok());
    hold("connecting");
    fleet.ok("drain-shard mycluster shard-1 --no-wait");
    fleet.ok("drain-shard mycluster shard-2 --no-wait");
    hold("off");
    fleet.eventually("both shards are empty", || slot_counts(&fleet) == [0, 0, 16384]);
}

fn monitor(fleet: &Cluster, name: &str, master: &Process) {
    let mut leader = Wire::connect(fleet.leader());
    assert!(leader.line(&format!("SENTINEL MONITOR {name} 127.0.0.1 {} 2", master.port)).is_ok());
}

#[test]
fn bad_input_is_refused_and_changes_nothing() {
    let fleet = Cluster::start("--shards 2 --spare-shards 2 --replicas 1");
    let stock = Process::redis(&[]);
    let other_database = Process::vedette(&[]);
    let mut wire = other_database.connect();
    assert!(wire.line("SELECT 1").is_ok() && wire.line("SET a 1").is_ok());
    let standalone = Process::vedette(&[]);
    monitor(&fleet, "stock", &stock);
    monitor(&fleet, "database-1", &other_database);
    monitor(&fleet, "standalone", &standalone);

    let state = || {
        let clusters = fleet.status().clusters.into_iter().map(|cluster| {
            let shards: Vec<_> = cluster.shards.into_iter().map(|s| (s.name, s.slots, s.weight)).collect();
            (cluster.name, cluster.next_move_id, cluster.move_rate, shards)
        });
        clusters.collect::<Vec<_>>()
    };
    let refuse = |cases: &[(&str, i32, &str)]| {
        let before = state();
        for (args, code, error) in cases {
            let ended = fleet.run(args);
            assert!(ended.code == Some(*code) && ended.stderr.contains(error), "{args}: {ended:?}");
            assert_eq!(state(), before, "{args}");
        }
    };
    refuse(&[
        ("create other shard-3=0-9000 shard-4=9000-16383", 2, "slots 9000 of 'shard-4' overlap"),
        ("create other shard-3=0-8000 shard-4=8002-16383", 2, "slots 8001 are not covered"),
        ("create other shard-3=0-16384", 2, "not a slot range"),
        ("create other shard-3 nowhere", 2, "no group is named 'nowhere'"),
        ("create other shard-3 shard-3", 2, "listed twice"),
        ("create other stock", 1, "stock Redis"),
        ("create other database-1", 1, "outside database 0"),
        ("create other shard-3 standalone", 1, "cluster-enabled"),
        ("create other shard-1", 1, "mycluster"),
        ("create mycluster shard-3", 1, "mycluster"),
        ("add-shard mycluster stock", 1, "stock Redis"),
        ("add-shard nowhere shard-3", 2, "no cluster is named 'nowhere'"),
        ("move mycluster --slots 9-1 --to shard-2", 2, "not a slot range"),
        ("move mycluster --slots 0-9 --to shard-3", 2, "no shard named 'shard-3'"),
        ("remove-shard mycluster shard-1", 1, "vedette cluster drain-shard mycluster shard-1"),
        ("remove-shard mycluster shard-1 --force", 1, "drain"),
        ("rebalance mycluster shard-1=0 shard-2=0", 1, "weight"),
        ("cancel mycluster 99", 1, "99"),
        ("set mycluster move-rate fast", 2, "64mb"),
        ("status nowhere", 2, "no cluster is named 'nowhere'"),
    ]);

    fleet.ok("create other shard-3=0-99 shard-4=100-16383");
    assert!(Wire::connect(fleet.master("shard-4")).line("SET a 1").is_ok());
    refuse(&[("add-shard mycluster shard-4", 1, "already a shard of the cluster 'other'")]);
    // A removed shard's servers still have the map of their former cluster.
    fleet.ok("drain-shard other shard-3");
    fleet.ok("remove-shard other shard-3");
    refuse(&[
        ("add-shard mycluster shard-3", 1, "belongs to another cluster"),
        ("remove-shard other shard-4", 1, "--force"),
    ]);
    assert!(fleet.ok("remove-shard other shard-4 --force --json").json()["cluster"].is_null());
    assert_eq!(state().len(), 1);
}

#[test]
fn a_group_becomes_a_cluster_by_a_rolling_restart() {
    // Only the sentinels of this fleet are needed.
    let fleet = Cluster::start("--shards 1 --replicas 1");
    let first = Process::vedette(&[]);
    let master = format!("127.0.0.1 {}", first.port);
    let replica = || Process::vedette(&["--replicaof", &master]);
    let mut servers = [replica(), replica(), first];
    let ports = servers.each_ref().map(|server| server.port);
    fleet.eventually("the replicas attach", || {
        info_field(ports[2], "connected_slaves").as_deref() == Some("2")
    });
    monitor(&fleet, "old", &servers[2]);
    fleet.eventually("the replicas are in the sync set", || {
        fleet.status().groups.iter().any(|group| group.name == "old" && group.sync_set.len() == 2)
    });
    let keys = keys_in(&SlotSet::all(), "key", 200);
    Client::new(&ports[2..]).fill(&keys);

    let created = fleet.ok("create converted old");
    assert!(created.stderr.contains("cluster-enabled yes"), "{created:?}");
    for server in &mut servers {
        if server.port == fleet.master("old") {
            let sentinel = format!("127.0.0.1:{}", fleet.leader());
            let ended = Ended::of(spawn_vedette(["failover", "old", "--sentinel", &sentinel]));
            assert_eq!(ended.code, Some(0), "{ended:?}");
        }
        assert_eq!(server.terminate(), Some(0));
        server.restart_with(&["--cluster-enabled", "yes"]);
        fleet.eventually("it gets the map", || report(server.port).is_some_and(|report| report.confirmed));
        fleet.wait_until_healthy();
    }
    fleet
        .eventually("the warning ends", || !fleet.run("status converted").stdout.contains("cluster-enabled"));
    let slots = servers[2].connect().line("CLUSTER SLOTS");
    assert_eq!(slots.as_array().unwrap()[0].as_array().unwrap()[1].as_integer(), Some(16383));
    Client::new(&ports).assert_filled(&keys);
}

#[test]
fn the_manual_page_and_completions_list_the_subcommands() {
    let manual = Ended::of(spawn_vedette(["man"])).stdout;
    assert!(manual.contains("vedette cluster rebalance"), "{manual}");
    assert!(Ended::of(spawn_vedette(["completions", "bash"])).stdout.contains("drain-shard"));
}
