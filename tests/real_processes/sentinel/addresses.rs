//! Servers change their addresses, and other installations get the old ones (guarantee P10).

use crate::support::fleet::{Builder, Daemon, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port};
use std::fs;

pub(super) fn get(port: u16, key: &str) -> Option<String> {
    Wire::once(port, &["GET", key])?.as_str().map(str::to_owned)
}

pub(super) fn info(port: u16, field: &str) -> Option<String> {
    let reply = Wire::once(port, &["INFO"])?;
    reply.as_str()?.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':').map(str::to_owned))
}

/// Writes the key and waits until `replicas` replicas have acknowledged it.
pub(super) fn confirm(fleet: &Fleet, master: u16, key: &str, value: &str, replicas: i64) {
    fleet.wait("the write is confirmed", DEADLINE, || {
        let Some(mut wire) = Wire::with_timeout(master, DEADLINE) else { return false };
        wire.try_ask(&["SET", key, value]).is_some_and(|reply| reply.is_ok())
            && wire.try_ask(&["WAIT", &replicas.to_string(), "1000"]).and_then(|reply| reply.as_integer())
                >= Some(replicas)
    });
}

pub(super) fn plan(data: Data) -> Builder {
    Fleet::builder().data(data)
}

/// Two installations, both with a group `mymaster`. Each holds the key `owner`.
fn two_installations(plan: &Builder) -> (Fleet, Fleet) {
    let (ours, theirs) = (plan.start(), Fleet::builder().nodes(2).data(plan.data).start());
    confirm(&ours, ours.data[0].port, "owner", "us", 2);
    confirm(&theirs, theirs.data[0].port, "owner", "them", 1);
    (ours, theirs)
}

/// While our sentinels are stopped, a new server of theirs takes the address of `ours.data[index]`.
fn reuse_address(ours: &mut Fleet, theirs: &mut Fleet, plan: &Builder, index: usize, as_master: bool) -> u16 {
    ours.sentinels.iter_mut().for_each(Daemon::terminate);
    let port = ours.data[index].port;
    ours.data[index].kill();
    theirs.add_server(plan, port, Some(theirs.data[0].port));
    theirs.await_sync_set(&[theirs.data[1].port, port]);
    if as_master {
        let (old, to) = (theirs.data[0].port, format!("127.0.0.1:{port}"));
        theirs.sentinel_command(theirs.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP, "TO", &to]);
        theirs.await_switch(old, DEADLINE);
        theirs.await_replicas(port);
    }
    ours.sentinels.iter_mut().for_each(Daemon::start);
    port
}

fn assert_data_not_mixed(ours: &Fleet, theirs: &Fleet) {
    for (fleet, owner) in [(ours, "us"), (theirs, "them")] {
        for server in fleet.data.iter().filter(|server| server.is_running()) {
            assert_eq!(get(server.port, "owner").as_deref(), Some(owner), "{}", ours.logs());
        }
    }
}

fn check_replica_address_reuse(data: Data, as_master: bool) {
    let plan = plan(data);
    let (mut ours, mut theirs) = two_installations(&plan);
    let port = reuse_address(&mut ours, &mut theirs, &plan, 2, as_master);
    ours.wait("the address is reported and then forgotten", DEADLINE, || {
        ours.has_logged("+foreign-data")
            && ours.group_status().replicas.iter().all(|at| at.address.port != port)
    });
    assert_eq!(ours.master(), Some(ours.data[0].port));
    assert_eq!(theirs.master(), Some(if as_master { port } else { theirs.data[0].port }));
    assert_data_not_mixed(&ours, &theirs);
}

#[test]
fn another_groups_bundled_master_is_not_adopted() {
    check_replica_address_reuse(Data::Bundled, true);
}

#[test]
fn another_groups_bundled_replica_is_not_repointed() {
    check_replica_address_reuse(Data::Bundled, false);
}

#[test]
fn another_groups_stock_master_is_not_demoted() {
    check_replica_address_reuse(Data::Stock, true);
}

#[test]
fn another_groups_stock_replica_is_not_repointed() {
    check_replica_address_reuse(Data::Stock, false);
}

#[test]
fn a_master_whose_address_went_to_another_group_is_replaced() {
    let plan = plan(Data::Bundled);
    let (mut ours, mut theirs) = two_installations(&plan);
    let port = reuse_address(&mut ours, &mut theirs, &plan, 0, true);
    let (successor, _) = ours.await_switch(port, DEADLINE);
    confirm(&ours, successor, "after", "yes", 1);
    assert_eq!(theirs.master(), Some(port));
    assert_data_not_mixed(&ours, &theirs);
}

/// Both foreign servers have an AOF and as many keys as our master, and each one's replication peer is at an
/// address of our group.
#[test]
fn a_stock_pair_at_two_of_our_addresses_is_left_alone() {
    let plan = plan(Data::Stock).append_only();
    let mut fleet = plan.start();
    let [master, first, second] = [0, 1, 2].map(|index| fleet.data[index].port);
    confirm(&fleet, master, "owner", "us", 2);
    fleet.sentinels.iter().for_each(Daemon::stop);
    fleet.data.truncate(1);
    let theirs = fleet.add_server(&plan, first, None);
    fleet.write(first, &["SET", "owner", "them"]);
    fleet.data[theirs].terminate();
    fleet.data[theirs].start();
    fleet.add_server(&plan, second, Some(first));
    fleet.wait("their replica is in sync", DEADLINE, || get(second, "owner").is_some());
    fleet.sentinels.iter().for_each(Daemon::resume);
    fleet.wait("both addresses are reported", DEADLINE, || {
        let logs: String = fleet.sentinels.iter().map(Daemon::log).collect();
        [first, second].iter().all(|port| logs.contains(&format!("+foreign-data slave 127.0.0.1:{port}")))
    });
    assert_eq!(
        [get(first, "owner"), get(second, "owner")],
        [Some("them".to_owned()), Some("them".to_owned())]
    );
}

#[test]
fn an_address_passes_to_another_group_of_the_same_fleet() {
    let plan = Fleet::builder();
    let mut fleet = plan.start();
    let (second, reused) = (free_port(), fleet.data[2].port);
    fleet.add_server(&plan, second, None);
    fleet.sentinel_command(
        fleet.sentinels[0].port,
        &["SENTINEL", "MONITOR", "second", "127.0.0.1", &second.to_string(), "2"],
    );
    fleet.write(second, &["SET", "owner", "second"]);
    fleet.data[2].kill();
    fleet.add_server(&plan, reused, Some(second));
    fleet.wait("the server joins the sync set of the second group", DEADLINE, || {
        fleet.status().groups[1].sync_set.iter().any(|member| member.port == reused)
    });
    assert_eq!(get(reused, "owner").as_deref(), Some("second"));
    assert_eq!(fleet.group_status().replicas.len(), 1);
}

/// Only the connections from its own sentinels distinguish it from one of our servers that restarted empty.
#[test]
fn an_empty_stock_master_that_another_fleet_watches_is_left_alone() {
    let mut ours = plan(Data::Stock).start();
    let mut theirs = plan(Data::Stock).nodes(1).start();
    ours.sentinels.iter_mut().for_each(Daemon::terminate);
    ours.data[2].kill();
    let port = ours.data[2].port;
    theirs.add_server(&plan(Data::Stock), port, None);
    theirs.sentinel_command(
        theirs.sentinels[0].port,
        &["SENTINEL", "MONITOR", "second", "127.0.0.1", &port.to_string(), "2"],
    );
    theirs.wait("its sentinels are connected", DEADLINE, || {
        let clients = Wire::once(port, &["CLIENT", "LIST"]);
        clients.is_some_and(|list| list.as_str().unwrap_or("").matches("name=sentinel-").count() == 3)
    });
    ours.sentinels.iter_mut().for_each(Daemon::start);
    ours.wait("the foreign server is reported", DEADLINE, || {
        ours.has_logged("sentinels of another fleet watch it")
    });
    assert_eq!(info(port, "role").as_deref(), Some("master"));
}

/// down-after stays long until the master has stopped, to check that old addresses leave the sync set without
/// waiting for it.
fn check_rollout_with_master_last(data: Data) {
    let plan = plan(data).down_after_ms(600_000);
    let mut fleet = plan.start();
    let master = fleet.data[0].port;
    confirm(&fleet, master, "k", "v", 2);
    let mut replicas = [fleet.data[1].port, fleet.data[2].port];
    for index in 0..2 {
        fleet.data[index + 1].terminate();
        replicas[index] = free_port();
        fleet.add_server(&plan, replicas[index], Some(master));
        fleet.await_sync_set(&replicas);
    }
    fleet.wait("the group is healthy despite the old addresses", DEADLINE, || {
        let explained = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "EXPLAIN", GROUP]);
        let rule_is_met = explained.is_some_and(|text| text.as_str().unwrap_or("").contains("rule is met"));
        rule_is_met && fleet.group_status().situation.name() == "ok"
    });
    assert_eq!(fleet.group_status().sync_quorum, 1);
    fleet.data[0].terminate();
    fleet.sentinel_command(
        fleet.sentinels[0].port,
        &["SENTINEL", "SET", GROUP, "down-after-milliseconds", "2000"],
    );
    let (successor, _) = fleet.await_switch(master, DEADLINE);
    assert_eq!(get(successor, "k").as_deref(), Some("v"));
}

#[test]
fn a_rollout_of_bundled_servers_keeps_the_quorum_and_fails_over() {
    check_rollout_with_master_last(Data::Bundled);
}

#[test]
fn a_rollout_of_stock_servers_keeps_the_quorum_and_fails_over() {
    check_rollout_with_master_last(Data::Stock);
}

fn durable() -> Builder {
    Fleet::builder().append_only()
}

fn await_group_id(fleet: &Fleet) {
    fleet.wait("every server has the group's id", DEADLINE, || {
        let mut running = fleet.data.iter().filter(|server| server.is_running());
        running.all(|server| info(server.port, "vedette_group_id").is_some_and(|id| !id.is_empty()))
    });
}

/// One replica gets the other's old address, so only the node UUID identifies it.
#[test]
fn everything_restarts_with_its_directories_at_other_addresses() {
    let mut fleet = durable().start();
    let master = fleet.data[0].port;
    confirm(&fleet, master, "k", "v", 2);
    await_group_id(&fleet);
    fleet.sentinels.iter_mut().chain(fleet.data.iter_mut().rev()).for_each(Daemon::terminate);
    let swapped = fleet.data[2].port;
    fleet.data[1].move_to(swapped);
    fleet.data[2].move_to(free_port());
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(Daemon::start);
    fleet.wait("the master keeps its role", DEADLINE, || fleet.has_logged("+master-reconfirmed"));
    fleet.await_sync_set(&[fleet.data[1].port, fleet.data[2].port]);
    fleet.wait("the vacated address is removed", DEADLINE, || fleet.group_status().replicas.len() == 2);
    assert_eq!(get(master, "k").as_deref(), Some("v"));
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
}

#[test]
fn a_replaced_replica_does_not_block_a_restart_of_all_servers() {
    let mut fleet = durable().start();
    let master = fleet.data[0].port;
    fleet.data[2].kill();
    fleet.add_server(&durable(), free_port(), Some(master));
    fleet.data.remove(2);
    fleet.await_sync_set(&[fleet.data[1].port, fleet.data[2].port]);
    fleet.wait("the old address is down", DEADLINE, || fleet.has_logged("+sdown"));
    confirm(&fleet, master, "k", "v", 2);
    fleet.sentinels.iter_mut().chain(fleet.data.iter_mut().rev()).for_each(Daemon::terminate);
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(Daemon::start);
    fleet.wait("the master keeps its role", DEADLINE, || fleet.has_logged("+master-reconfirmed"));
    confirm(&fleet, master, "after", "yes", 2);
    assert_eq!(get(master, "k").as_deref(), Some("v"));
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
}

/// None of the three servers has a replication ID known to the group, yet they must not be treated as
/// foreign.
#[test]
fn stock_servers_that_resynced_before_their_sentinels_returned_are_kept() {
    let mut fleet = plan(Data::Stock).append_only().start();
    let master = fleet.data[0].port;
    confirm(&fleet, master, "k", "v", 2);
    fleet.sentinels.iter_mut().chain(fleet.data.iter_mut().rev()).for_each(Daemon::terminate);
    fleet.data.iter_mut().for_each(Daemon::start);
    fleet.await_replicas(master);
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.wait("the master keeps its role", DEADLINE, || fleet.has_logged("+master-reconfirmed"));
    fleet.wait("every sentinel reports the master", DEADLINE, || {
        fleet.sentinels.iter().all(|s| fleet.named_by(s) == Some(master))
    });
    assert!(!fleet.has_logged("+foreign-data"), "{}", fleet.logs());
}

/// An append-only file carries no replication ID, so nothing ties the master or its new replica to the group.
#[test]
fn stock_master_restarted_from_aof_with_moved_replica_is_kept() {
    let plan = plan(Data::Stock).nodes(2).append_only();
    let mut fleet = plan.start();
    let master = fleet.data[0].port;
    confirm(&fleet, master, "k", "v", 1);
    fleet.sentinels.iter_mut().chain(fleet.data.iter_mut().rev()).for_each(Daemon::terminate);
    fleet.data[1].move_to(free_port());
    fleet.data.iter_mut().for_each(Daemon::start);
    fleet.await_replicas(master);
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.await_sync_set(&[fleet.data[1].port]);
    assert_eq!(fleet.master(), Some(master));
    assert_eq!(get(master, "k").as_deref(), Some("v"));
}

/// The old master returns as a replica, which the new master lists by IP address.
#[test]
fn a_configured_host_name_is_kept_and_counts_for_wait() {
    let mut fleet = Fleet::builder().launch();
    let first = fleet.data[0].port;
    for (index, sentinel) in fleet.sentinels.iter_mut().enumerate() {
        sentinel.kill();
        let name = format!("sentinel-{}", index + 1);
        let _ = fs::remove_dir_all(fleet.dir.path().join(&name));
        let file = fleet.dir.path().join(format!("{name}.yaml"));
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace(&format!("127.0.0.1:{first}"), &format!("localhost:{first}"))).unwrap();
    }
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.await_ready(2);
    fleet.fail_over(DEADLINE);
    let master = fleet.master().unwrap();
    fleet.wait("the name is in the sync set, and its IP address is not listed", DEADLINE, || {
        let group = fleet.group_status();
        let by_name = group.sync_set.iter().any(|member| member.host == "localhost");
        // The space excludes events such as `+selected-slave`.
        by_name && group.sync_set.len() == 2 && group.replicas.len() == 2 && fleet.has_logged(" -slave ")
    });
    confirm(&fleet, master, "k", "v", 2);
    let hosts: Vec<String> = fleet
        .group_status()
        .replicas
        .into_iter()
        .filter(|at| at.address.port == first)
        .map(|at| at.address.host)
        .collect();
    assert_eq!(hosts, ["localhost"]);
}
