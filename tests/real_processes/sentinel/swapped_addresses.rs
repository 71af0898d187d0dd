//! Servers of two groups of one fleet restart at each other's addresses (guarantee P10).

use super::addresses::{confirm, get};
use crate::support::fleet::{Daemon, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire};

const OTHER: &str = "other";

fn master_of(fleet: &Fleet, group: &str) -> Option<u16> {
    let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", group])?;
    reply.as_array()?.get(1)?.as_str()?.parse().ok()
}

fn await_one_replica_each(fleet: &Fleet) {
    fleet.wait("each group has only its own replica, in sync", DEADLINE, || {
        [GROUP, OTHER].iter().all(|group| {
            let text = fleet.cli(fleet.sentinels[0].port, &["SENTINEL", "REPLICAS", group]);
            text.matches("vedette-in-sync\n").count() == 1 && text.contains("vedette-in-sync\nyes")
        })
    });
}

/// Servers 0 and 2 are masters, and 1 and 3 their replicas. Server `n` restarts at the address of `places[n]`.
fn check_restart_at(data: Data, places: [usize; 4], restarted: &[usize]) {
    let plan = Fleet::builder().data(data).nodes(2).sentinels(1).directive("repl-diskless-sync-delay", "0");
    let mut other = plan.data_only();
    let entry =
        format!("  - {{ name: {OTHER}, address: \"127.0.0.1:{}\", quorum: 1 }}\n", other.data[0].port);
    let mut fleet = plan.extra(entry).start();
    fleet.data.append(&mut other.data);
    await_one_replica_each(&fleet);
    let ports: Vec<u16> = fleet.data.iter().map(|server| server.port).collect();
    confirm(&fleet, ports[0], "owner", GROUP, 1);
    confirm(&fleet, ports[2], "owner", OTHER, 1);

    // Stopping the sentinel first keeps it from promoting a replica that is about to stop.
    fleet.sentinels.iter_mut().for_each(Daemon::terminate);
    for index in [0, 2, 1, 3] {
        fleet.write(ports[index], &["SAVE"]);
        fleet.data[index].kill();
        fleet.data[index].move_to(ports[places[index]]);
    }
    restarted.iter().for_each(|index| fleet.data[*index].start());
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    for group in [GROUP, OTHER] {
        fleet.wait("the group's master has its data and takes writes", DEADLINE, || {
            master_of(&fleet, group).is_some_and(|port| {
                get(port, "owner").as_deref() == Some(group)
                    && Wire::once(port, &["SET", "after", group]).is_some_and(|reply| reply.is_ok())
            })
        });
    }
    for (index, group) in restarted.iter().map(|index| (*index, [GROUP, OTHER][index / 2])) {
        let has_write = || get(fleet.data[index].port, "after").as_deref() == Some(group);
        fleet.wait("the server is back in its own group", DEADLINE, has_write);
    }
}

#[test]
fn bundled_servers_return_to_their_groups_after_a_rotation() {
    check_restart_at(Data::Bundled, [1, 2, 3, 0], &[0, 1, 2, 3]);
}

#[test]
fn stock_masters_without_identity_are_restored_by_the_advice() {
    let plan = Fleet::builder().data(Data::Stock).nodes(1).sentinels(1).append_only();
    let mut other = plan.data_only();
    let mut fleet = plan.start();
    fleet.data.append(&mut other.data);
    let (sentinel, ports) = (fleet.sentinels[0].port, [fleet.data[0].port, fleet.data[1].port]);
    let monitor = |fleet: &Fleet, group: &str, port: u16| {
        fleet
            .sentinel_command(sentinel, &["SENTINEL", "MONITOR", group, "127.0.0.1", &port.to_string(), "1"]);
    };
    let await_masters = |fleet: &Fleet| {
        fleet.wait("both masters are up", DEADLINE, || {
            fleet.status().groups.iter().filter(|group| group.situation.name() == "no-replicas").count() == 2
        });
    };
    monitor(&fleet, OTHER, ports[1]);
    await_masters(&fleet);
    for (index, group) in [GROUP, OTHER].into_iter().enumerate() {
        fleet.write(ports[index], &["SET", "owner", group]);
        fleet.data[index].terminate();
        fleet.data[index].move_to(ports[1 - index]);
    }
    fleet.data.iter_mut().for_each(Daemon::start);
    fleet.sentinels[0].await_log("remove both groups and add them");
    await_masters(&fleet);
    let notices = || {
        fleet.status().problems.iter().filter(|problem| problem.kind.name() == "identified-master").count()
    };
    fleet.wait("both groups list the possible swap", DEADLINE, || notices() == 2);
    fleet.sentinel_command(sentinel, &["SENTINEL", "ACKNOWLEDGE", GROUP]);
    fleet.wait("the acknowledgement ends both notices", DEADLINE, || notices() == 0);

    for group in [GROUP, OTHER] {
        fleet.sentinel_command(sentinel, &["SENTINEL", "REMOVE", group]);
    }
    monitor(&fleet, GROUP, ports[1]);
    monitor(&fleet, OTHER, ports[0]);
    await_masters(&fleet);
    for group in [GROUP, OTHER] {
        assert_eq!(master_of(&fleet, group).and_then(|port| get(port, "owner")).as_deref(), Some(group));
    }
}

#[test]
fn stock_masters_are_recognised_by_replication_id() {
    check_restart_at(Data::Stock, [2, 1, 0, 3], &[0, 2]);
}
