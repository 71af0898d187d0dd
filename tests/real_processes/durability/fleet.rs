//! Sentinels and bundled servers together: changing the mode, failovers, degradation and refusals.

use crate::support::fleet::{Builder, Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Ended, Wire, spawn_vedette};
use std::time::Duration;
use vedette::base::resp::Reply;

fn plan(setting: &str) -> Builder {
    Fleet::builder().extra(format!("    {setting}\n{PATIENT_RAFT}"))
}

fn await_event(fleet: &Fleet, event: &str) {
    fleet.wait(event, DEADLINE, || fleet.has_logged(event));
}

fn await_mode(fleet: &Fleet, mode: &str) {
    await_event(fleet, &format!("#durability {mode} was"));
}

fn await_commit_state(fleet: &Fleet, master: u16, state: &str) {
    fleet.wait(state, DEADLINE, || info_field(master, "vedette_commit_state").as_deref() == Some(state));
}

fn set(fleet: &Fleet, key: &str, value: &str) -> Reply {
    Wire::once(fleet.sentinels[fleet.leader()].port, &["SENTINEL", "SET", GROUP, key, value]).unwrap()
}

#[track_caller]
fn assert_refused(reply: &Reply, reason: &str) {
    assert!(reply.error().is_some_and(|error| error.contains(reason)), "{reply:?}");
}

/// Increments a counter until the connection ends or `stop` has run. Returns the last acknowledged value.
fn count_until(master: u16, stop: impl FnOnce()) -> i64 {
    let mut wire = Wire::with_timeout(master, DEADLINE).unwrap();
    let mut increment = move || wire.try_ask(&["INCR", "counter"])?.as_integer();
    let first = (0..50).map_while(|_| increment()).last().unwrap();
    let writer = std::thread::spawn(move || std::iter::from_fn(increment).last().unwrap_or(first));
    stop();
    writer.join().unwrap()
}

fn counter(fleet: &Fleet) -> i64 {
    let mut value = None;
    fleet.wait("the master takes writes", DEADLINE, || {
        let reply = fleet.master().and_then(|master| Wire::once(master, &["INCRBY", "counter", "0"]));
        value = reply.and_then(|reply| reply.as_integer());
        value.is_some()
    });
    value.unwrap()
}

#[test]
fn mode_set_on_a_serving_group_keeps_plain_writes_through_a_failover() {
    let mut fleet = plan("durability: async").start();
    let master = fleet.data[0].port;
    assert_refused(&set(&fleet, "durability", "sync-disk"), "has no append-only file");
    assert!(set(&fleet, "durability", "sync").is_ok());
    await_mode(&fleet, "sync");
    assert_eq!(info_field(master, "vedette_durability").as_deref(), Some("sync"));
    assert_refused(&set(&fleet, "mode", "available"), "use mode safe");
    assert_refused(&set(&fleet, "sync-quorum", "3"), "all writes would stop");

    let acknowledged = count_until(master, || fleet.data[0].kill());
    let (successor, _) = fleet.await_switch(master, DEADLINE);
    assert!(counter(&fleet) >= acknowledged);
    assert_eq!(info_field(successor, "vedette_durability").as_deref(), Some("sync"));
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());

    assert!(set(&fleet, "durability", "async").is_ok());
    fleet.wait("the master is asynchronous", DEADLINE, || {
        info_field(successor, "vedette_durability").as_deref() == Some("async")
    });
}

#[test]
fn sentinels_that_lost_their_state_keep_the_master_synchronous() {
    let mut fleet = plan("durability: sync").nodes(2).start();
    let master = fleet.data[0].port;
    await_mode(&fleet, "sync");
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
    fleet.data[1].kill();
    fleet.wait("the lease has ended", DEADLINE, || {
        info_field(master, "vedette_vouched").as_deref() == Some("no")
    });
    for sentinel in &mut fleet.sentinels {
        std::fs::remove_dir_all(fleet.dir.path().join(&sentinel.name)).unwrap();
        sentinel.start();
    }
    let sentinel = fleet.sentinels[0].port;
    fleet.wait("the absent member is awaited", DEADLINE, || {
        let reply = Wire::once(sentinel, &["SENTINEL", "FAILOVER", "mymaster"]);
        reply.is_some_and(|reply| reply.error().is_some_and(|error| error.contains("may have promoted it")))
    });
    assert_eq!(info_field(master, "vedette_vouched").as_deref(), Some("no"));
    let forced = Ended::of(spawn_vedette(
        format!("failover mymaster --force --sentinel 127.0.0.1:{sentinel}").split(' '),
    ));
    assert_eq!(forced.code, Some(0), "{forced:?}");
    fleet.wait("the lease is renewed", DEADLINE, || {
        info_field(master, "vedette_vouched").as_deref() == Some("yes")
    });
    assert_eq!(info_field(master, "vedette_durability").as_deref(), Some("sync"));
    fleet.data[1].start();
    assert_eq!(counter(&fleet), 0);
    assert!(!fleet.data[0].log().contains("durability is now async"), "{}", fleet.logs());
}

#[test]
fn degraded_group_refuses_or_continues_and_promotes_no_stale_replica() {
    let mut fleet = plan("durability: sync").nodes(2).start();
    let master = fleet.data[0].port;
    await_mode(&fleet, "sync");
    fleet.write(master, &["SET", "counter", "1"]);

    fleet.data[1].stop();
    await_event(&fleet, "writes refused");
    let mut wire = Wire::with_timeout(master, Duration::from_millis(200)).unwrap();
    assert!(wire.try_ask(&["SET", "refused", "1"]).is_none_or(|reply| !reply.is_ok()));

    assert!(set(&fleet, "when-degraded", "continue").is_ok());
    await_event(&fleet, "writes unprotected");
    await_commit_state(&fleet, master, "degraded");
    fleet.data[1].resume();
    await_event(&fleet, "-degraded");
    await_commit_state(&fleet, master, "protected");

    fleet.data[1].stop();
    await_commit_state(&fleet, master, "degraded");
    fleet.write(master, &["SET", "counter", "2"]);
    fleet.data[0].kill();
    fleet.data[1].resume();
    fleet.data[0].start();
    await_event(&fleet, "-failover-abort-no-good-slave");
    fleet.wait("the restarted master was read", DEADLINE, || {
        info_field(master, "vedette_epoch") == info_field(fleet.data[1].port, "vedette_epoch")
            && fleet.has_logged("+master-rebooted-empty")
            && fleet.group_status().failover.is_none()
    });
    assert!(
        !fleet.has_logged("+switch-master") && !fleet.has_logged("+master-reconfirmed"),
        "{}",
        fleet.logs()
    );
}

#[test]
fn stock_servers_are_refused_with_the_reason() {
    let fleet = plan("durability: sync").data(Data::Stock).nodes(1).launch();
    await_event(&fleet, "+durability-refused");
    assert!(fleet.has_logged("is a stock server"), "{}", fleet.logs());
    assert!(set(&fleet, "durability", "async").is_ok());
    await_event(&fleet, "-durability-refused");
    assert_refused(&set(&fleet, "durability", "sync"), "is a stock server");
}

#[test]
fn sync_disk_group_recovers_without_a_risk_when_every_server_restarts() {
    let mut fleet = plan("durability: sync-disk").append_only().start();
    await_mode(&fleet, "sync-disk");
    let acknowledged =
        count_until(fleet.data[0].port, || fleet.data.iter_mut().rev().for_each(|server| server.kill()));
    fleet.data.iter_mut().for_each(|server| server.start());
    assert!(counter(&fleet) >= acknowledged);
    assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
}

#[test]
fn sync_disk_group_recovers_from_a_power_cut_without_its_third_machine() {
    for absent in [0, 2] {
        let mut fleet = plan("durability: sync-disk").append_only().start();
        await_mode(&fleet, "sync-disk");
        fleet.wait("the sync set is on disk", DEADLINE, || {
            let group = fleet.group_status();
            group.sync_set.len() == 2 && group.sync_set_on_disk
        });
        let acknowledged = count_until(fleet.data[0].port, || {
            fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
        });
        for index in (0..3).filter(|index| *index != absent) {
            fleet.data[index].start();
            fleet.sentinels[index].start();
        }
        assert!(counter(&fleet) >= acknowledged);
        assert!(!fleet.has_logged("+data-loss-risk"), "{}", fleet.logs());
    }
}
