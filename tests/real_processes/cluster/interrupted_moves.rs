//! A move under writes finishes without loss when a process is killed at any of its steps.

use super::workload::{Client, Writer, keys_in};
use crate::support::fleet::{Cluster, report};
use crate::support::{DEADLINE, Ended, Wire};
use vedette::base::model::cluster::{ExportPhase, SlotSet};

/// Each point of `DEBUG CLUSTER-HOLD-MOVE`, and the phase that the source reports there.
const HOLD_POINTS: [(&str, ExportPhase); 5] = [
    ("connecting", ExportPhase::Connecting),
    ("copying", ExportPhase::Copying),
    ("streaming", ExportPhase::Streaming),
    ("frozen", ExportPhase::Frozen),
    ("sealed", ExportPhase::Frozen),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Source,
    Target,
    Leader,
}

/// Moves the same slots back and forth in one cluster, once per hold point.
fn kill_at_every_step(victim: Victim) {
    let fleet = Cluster::start("--shards 2");
    let slots = SlotSet::range(0, 3999);
    let keys = keys_in(&SlotSet::all(), "key", 400);
    Client::new(&fleet.servers).fill(&keys);
    let lists = keys_in(&slots, "list", 6);
    let key_count = (keys.len() + lists.len()) as i64;
    let writer = Writer::start(&fleet.servers, lists);

    let (mut source, mut target) = ("shard-1", "shard-2");
    for (point, phase) in HOLD_POINTS {
        let (source_port, target_port, leader) = (fleet.master(source), fleet.master(target), fleet.leader());
        let hold =
            |point| assert!(Wire::connect(source_port).ask(&["DEBUG", "CLUSTER-HOLD-MOVE", point]).is_ok());
        hold(point);
        // The command talks to the leader, so killing the leader also breaks its connection.
        let args = format!("move mycluster --slots {slots} --to {target} --timeout {}", DEADLINE.as_secs());
        let command = fleet.spawn_at(leader, &args);
        fleet.eventually(&format!("the move reaches {point}"), || {
            report(source_port).and_then(|report| report.export).is_some_and(|export| export.phase == phase)
        });
        if point == "sealed" {
            // The source reports this point as frozen. It has sent everything, so wait for the target's replicas.
            Wire::connect(target_port).line("WAIT 2 1000");
        }
        match victim {
            Victim::Source => fleet.kill(&[source_port]),
            Victim::Target => fleet.kill(&[target_port]),
            Victim::Leader => fleet.kill(&[leader]),
        }
        if victim != Victim::Source {
            hold("off");
        }
        let ended = Ended::of(command);
        assert_eq!(ended.code, Some(0), "{point}: {ended:?}\n{}", fleet.logs());
        assert!(slots.is_subset(&fleet.shard(target).slots), "{point}: {:?}", fleet.layout());
        writer.wait_for_writes();
        fleet.wait_until_healthy();
        (source, target) = (target, source);
    }

    writer.verify(&fleet.servers);
    Client::new(&fleet.servers).assert_filled(&keys);
    let size = |shard| Wire::connect(fleet.master(shard)).line("DBSIZE").as_integer().unwrap();
    assert_eq!(size(source) + size(target), key_count);
}

#[test]
fn a_move_survives_its_source_master() {
    kill_at_every_step(Victim::Source);
}

#[test]
fn a_move_survives_its_target_master() {
    kill_at_every_step(Victim::Target);
}

#[test]
fn a_move_survives_the_leader() {
    kill_at_every_step(Victim::Leader);
}
