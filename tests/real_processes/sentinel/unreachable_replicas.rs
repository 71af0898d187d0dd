//! A stock replica that follows the master, and announces a port at which nothing listens.

use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{DEADLINE, Ended, Process, Wire, free_port, spawn_vedette};
use vedette::base::model::problems::{Problem, Severity};

/// Returns the replica and its announced address.
fn start_unreachable_replica(master: u16) -> (Process, String) {
    let (master, port) = (master.to_string(), free_port().to_string());
    let replica = Process::redis(&["--replicaof", "127.0.0.1", &master, "--replica-announce-port", &port]);
    (replica, format!("127.0.0.1:{port}"))
}

fn problem(fleet: &Fleet, kind: &str) -> Option<Problem> {
    fleet.status().problems.into_iter().find(|problem| problem.kind.name() == kind)
}

fn assert_failover(fleet: &mut Fleet, master: u16) {
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(master, DEADLINE);
    fleet.write(successor, &["SET", "k", "v"]);
}

#[test]
fn an_unreachable_replica_blocks_no_failover_without_wait() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let master = fleet.master().unwrap();
    let (_replica, address) = start_unreachable_replica(master);
    let command = format!("vedette config set {GROUP} ignore-replicas {address}");
    fleet.wait("the replica is known to be connected, and blocks nothing", DEADLINE, || {
        problem(&fleet, "replica-away").is_some_and(|away| away.commands.contains(&command))
            && problem(&fleet, "reachable-replicas").is_none()
    });
    assert_failover(&mut fleet, master);
}

#[test]
fn with_wait_the_printed_command_excludes_an_unreachable_replica() {
    let mut fleet = Fleet::builder().data(Data::Stock).with_files().start();
    let master = fleet.master().unwrap();
    assert!(Wire::connect(master).line("WAIT 1 10").as_integer().is_some());
    let (_replica, address) = start_unreachable_replica(master);
    let mut warning = None;
    fleet.wait("the status warns that a failover would be refused", DEADLINE, || {
        warning = problem(&fleet, "reachable-replicas");
        warning.is_some()
    });
    let warning = warning.unwrap();
    assert_eq!(warning.severity, Severity::Warning);
    let command = &warning.steps.last().unwrap().commands[0];
    assert_eq!(*command, ["config", "set", GROUP, "ignore-replicas", address.as_str()]);

    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let arguments = command.iter().map(String::as_str).chain(["--sentinel", sentinel.as_str()]);
    let ended = Ended::of(spawn_vedette(arguments));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    fleet.wait("the replica has left, and the fleet is healthy", DEADLINE, || {
        let status = fleet.status();
        status.groups[0].replicas.len() == 2 && !status.problems.iter().any(Problem::fails_status)
    });
    assert_failover(&mut fleet, master);
}
