//! The newest copy of the data survives Redis's FAILOVER command, restarts, and being held by a replica that
//! cannot be promoted.

use super::addresses::{confirm, get, info, plan};
use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port};

fn ok(port: u16, args: &[&str]) {
    let reply = Wire::once(port, args);
    assert!(reply.as_ref().is_some_and(|reply| reply.error().is_none()), "{args:?}: {reply:?}");
}

#[test]
fn the_fleet_follows_redis_own_failover_command() {
    let fleet = plan(Data::Stock).start();
    let [old, third, target] = [0, 1, 2].map(|index| fleet.data[index].port);
    confirm(&fleet, old, "before", "yes", 2);
    fleet.data[1].stop();
    ok(old, &["FAILOVER", "TO", "127.0.0.1", &target.to_string()]);
    confirm(&fleet, target, "after", "yes", 1);
    fleet.data[1].resume();
    assert_eq!(fleet.await_switch(old, DEADLINE).0, target);
    fleet.await_replicas(target);
    for port in [old, third, target] {
        fleet.wait("every server has the write", DEADLINE, || get(port, "after").is_some());
    }
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
    assert_eq!(fleet.group_status().policy.failovers_counted, 0);
}

/// The replica is 30 MB ahead, more than the socket buffers hold. With a smaller backlog, only a full sync
/// can fetch that data.
fn check_catch_up_from_priority_zero_replica(master: Data, behind: Data, ahead: Data, backlog: &str) {
    let mut fleet = plan(master).nodes(1).down_after_ms(20_000).start();
    let [old, local, remote] = [fleet.data[0].port, free_port(), free_port()];
    fleet.add_server(&plan(behind), local, Some(old));
    fleet.add_server(&plan(ahead), remote, Some(old));
    fleet.await_sync_set(&[local, remote]);
    ok(
        remote,
        &[
            "CONFIG",
            "SET",
            "replica-priority",
            "0",
            "repl-diskless-sync-delay",
            "0",
            "repl-backlog-size",
            backlog,
        ],
    );
    fleet.data[1].stop();
    let filler = "x".repeat(1 << 20);
    (0..30).for_each(|_| fleet.write(old, &["SET", "filler", &filler]));
    confirm(&fleet, old, "last", "yes", 1);
    fleet.data[0].kill();
    fleet.data[1].resume();
    assert_eq!(fleet.await_switch(old, DEADLINE).0, local);
    assert_eq!(get(local, "last").as_deref(), Some("yes"));
    fleet.wait("the catch-up and the switch are logged", DEADLINE, || {
        fleet.has_logged("-failover-abort-caught-up") && fleet.has_logged("+switch-master")
    });
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
    fleet.wait("the source follows the new master", DEADLINE, || {
        info(remote, "master_port") == Some(local.to_string())
    });
}

#[test]
fn the_tail_is_fetched_between_bundled_replicas() {
    check_catch_up_from_priority_zero_replica(Data::Bundled, Data::Bundled, Data::Bundled, "1mb");
}

#[test]
fn the_tail_is_fetched_between_stock_replicas() {
    check_catch_up_from_priority_zero_replica(Data::Stock, Data::Stock, Data::Stock, "1mb");
}

#[test]
fn the_tail_is_fetched_from_a_stock_replica_for_a_bundled_one() {
    check_catch_up_from_priority_zero_replica(Data::Bundled, Data::Bundled, Data::Stock, "1mb");
}

#[test]
fn the_tail_is_fetched_from_a_bundled_replica_for_a_stock_one() {
    check_catch_up_from_priority_zero_replica(Data::Stock, Data::Stock, Data::Bundled, "1mb");
}

#[test]
fn the_tail_is_fetched_from_a_stock_replica_by_a_partial_sync() {
    check_catch_up_from_priority_zero_replica(Data::Stock, Data::Stock, Data::Stock, "64mb");
}

/// The stopped servers are not restarted, so only their shutdown announcement keeps the failovers from being
/// counted.
#[test]
fn clean_stops_do_not_use_up_the_failover_limit() {
    let mut fleet = Fleet::start();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "failovers-max", "1"]);
    for replicas in [2, 1] {
        let master = fleet.master().unwrap();
        confirm(&fleet, master, "k", "v", replicas);
        let index = fleet.index_of(master);
        fleet.data[index].terminate();
        fleet.await_switch(master, DEADLINE);
    }
    assert_eq!(fleet.group_status().policy.failovers_counted, 0);
}

#[test]
fn an_emptied_master_is_not_named_during_maintenance() {
    let mut fleet = Fleet::start();
    let old = fleet.data[0].port;
    confirm(&fleet, old, "k", "v", 2);
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "PAUSE", GROUP]);
    fleet.data[0].kill();
    fleet.add_server(&Fleet::builder(), old, None);
    fleet.wait("no sentinel names it", DEADLINE, || {
        fleet.group_status().master_withheld && fleet.sentinels.iter().all(|s| fleet.named_by(s).is_none())
    });
    fleet.wait("it is flagged as down", DEADLINE, || {
        fleet.group_field(fleet.sentinels[0].port, "flags").contains("s_down")
    });
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "RESUME", GROUP]);
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    assert_eq!(get(successor, "k").as_deref(), Some("v"));
}

/// The replica has fewer databases than its master, so it cannot apply a SELECT.
#[test]
fn a_replica_that_cannot_apply_leaves_the_sync_set_and_says_why() {
    let mut fleet = Fleet::builder().down_after_ms(600_000).start();
    let [master, healthy, limited] = [0, 1, 2].map(|index| fleet.data[index].port);
    fleet.data[2].terminate();
    fleet.await_sync_set(&[healthy]);
    fleet.data[2].add_arguments(&["--databases", "2"]);
    fleet.data[2].start();
    fleet.await_sync_set(&[healthy, limited]);
    let mut wire = Wire::with_timeout(master, DEADLINE).unwrap();
    assert!(wire.try_ask(&["SELECT", "5"]).unwrap().is_ok());
    fleet.wait("the write is accepted", DEADLINE, || wire.try_ask(&["SET", "k", "v"]).unwrap().is_ok());
    fleet.await_sync_set(&[healthy]);
    fleet.wait("the reason is reported", DEADLINE, || {
        fleet.has_logged("+replica-apply-error")
            && fleet.group_status().summary.contains("does not acknowledge writes")
    });
    assert_eq!(wire.try_ask(&["WAIT", "2", "200"]).unwrap().as_integer().map(|count| count < 2), Some(true));

    fleet.data[2].kill();
    fleet.add_server(&Fleet::builder(), limited, Some(master));
    fleet.await_sync_set(&[healthy, limited]);
    fleet.wait("the apply error is cleared", DEADLINE, || fleet.has_logged("-replica-apply-error"));
}

/// Clients may write to the emptied master before a sentinel polls it. It must not then be classified as
/// foreign, or it would accept writes indefinitely.
#[test]
fn an_emptied_master_with_an_append_only_file_is_demoted_although_it_was_written_to() {
    let mut fleet = Fleet::builder().append_only().down_after_ms(5000).start();
    let old = fleet.master().unwrap();
    confirm(&fleet, old, "kept", "1", 2);
    let index = fleet.index_of(old);
    fleet.sentinels.iter().for_each(|sentinel| sentinel.stop());
    fleet.data[index].kill();
    let dir = fleet.dir.path().join(&fleet.data[index].name);
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::create_dir(&dir).unwrap();
    fleet.data[index].start();
    fleet.write(old, &["MSET", "a", "1", "b", "2", "c", "3"]);
    fleet.sentinels.iter().for_each(|sentinel| sentinel.resume());
    let (new, _) = fleet.await_switch(old, DEADLINE);
    fleet.await_replicas(new);
    assert_eq!(Wire::once(old, &["GET", "kept"]).unwrap().as_str(), Some("1"));
}
