//! Behaviour and reporting when a server's ACL lacks a permission or another client has paused it.

use super::switchover::{PlainWriter, members, writes};
use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire};
use std::time::Duration;
use vedette::base::resp::Reply;

fn start(data: Data) -> Fleet {
    Fleet::builder().data(data).down_after_ms(3000).start()
}

fn set_rule(fleet: &Fleet, rule: &str) {
    for server in &fleet.data {
        assert!(Wire::once(server.port, &["ACL", "SETUSER", "default", rule]).unwrap().is_ok());
    }
}

#[test]
fn replica_that_refuses_an_optional_command_is_not_reported_as_away() {
    let mut fleet = Fleet::builder().sentinels(1).start();
    set_rule(&fleet, "resetchannels");
    fleet.data[2].kill();
    let note = format!("At 127.0.0.1:{}: PUBLISH", fleet.data[1].port);
    fleet.wait("only the dead replica is away", DEADLINE, || {
        let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]).unwrap();
        let status: vedette::base::model::status::Status =
            serde_json::from_str(reply.as_str().unwrap()).unwrap();
        let away = status.problems.iter().filter(|problem| problem.kind.name() == "replica-away");
        status.groups[0].summary.contains(&note)
            && away.flat_map(|problem| &problem.servers).map(|it| it.port).eq([fleet.data[2].port])
    });
}

fn plain_failover(fleet: &Fleet) -> Reply {
    let mut sentinel = Wire::with_timeout(fleet.sentinels[0].port, DEADLINE).unwrap();
    sentinel.try_ask(&["SENTINEL", "FAILOVER", GROUP]).unwrap()
}

fn setting(port: u16, name: &str) -> Option<String> {
    Wire::once(port, &["CONFIG", "GET", name])?.as_array()?.get(1)?.as_str().map(str::to_owned)
}

fn check_switchover_without_pause_permission(data: Data) {
    let fleet = start(data);
    let old = fleet.master().unwrap();
    set_rule(&fleet, "-client|pause");
    let writer = PlainWriter::start(fleet.sentinels.iter().map(|sentinel| sentinel.port).collect());
    fleet.wait("the writer makes progress", DEADLINE, || writes(old) > Some(50));
    let reply = plain_failover(&fleet);
    assert!(reply.is_ok(), "{reply:?}\n{}", fleet.logs());
    let (new, _) = fleet.await_switch(old, DEADLINE);
    let before = writes(new);
    fleet.wait("the writer continues on the new master", DEADLINE, || writes(new) > before);
    let acknowledged = writer.finish().acknowledged;
    assert!(acknowledged.is_subset(&members(new)), "{}", fleet.logs());
    fleet.await_replicas(new);
    fleet.wait("the status names the missing permission", DEADLINE, || {
        fleet.group_status().summary.contains("+client|pause")
    });
}

#[test]
fn stock_switchover_works_without_pause_permission() {
    check_switchover_without_pause_permission(Data::Stock);
}

#[test]
fn bundled_switchover_works_without_pause_permission() {
    check_switchover_without_pause_permission(Data::Bundled);
}

/// Pauses clients before the switchover, as a pre-stop hook does. By the time of the failover, the pause has
/// blocked one of the leader's hello messages.
fn switchover_after_a_pause(data: Data, mode: &str, delay: Duration) {
    // With a short down-after, a replica that stalls would count as missing, and the failover would be refused.
    let fleet = Fleet::builder().data(data).start();
    let old = fleet.master().unwrap();
    fleet.write(old, &["SET", "last", "1"]);
    if matches!(data, Data::Stock) {
        fleet.wait("the master pings its replicas every second", DEADLINE, || {
            ["repl-ping-replica-period", "min-replicas-to-write"]
                .iter()
                .all(|name| setting(old, name).as_deref() == Some("1"))
        });
    }
    // The new period applies from the next connection on.
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "DEBUG", "publish-period", "100"]);
    assert!(Wire::once(old, &["CLIENT", "KILL", "TYPE", "normal"]).is_some());
    fleet.wait("the sentinels are back", DEADLINE, || fleet.group_status().situation.name() == "ok");
    assert!(Wire::once(old, &["CLIENT", "PAUSE", "60000", mode]).unwrap().is_ok());
    std::thread::sleep(delay);
    if matches!(data, Data::Bundled) {
        // The sentinels send these queries at any time, also during a pause.
        let mut wire = Wire::connect(old);
        assert!(wire.line("CLIENT SETNAME sentinel-test-cmd").is_ok());
        for query in ["CONFIG GET maxmemory", "ACL LIST", "PUBSUB NUMSUB channel"] {
            assert!(wire.line(query).as_array().is_some(), "{query}");
        }
    }
    let reply = plain_failover(&fleet);
    assert!(reply.is_ok(), "{reply:?}\n{}", fleet.logs());
    let (new, _) = fleet.await_switch(old, DEADLINE);
    assert_eq!(Wire::once(new, &["GET", "last"]).unwrap().as_str(), Some("1"));
}

#[test]
fn stock_switchover_works_after_client_pause_write() {
    switchover_after_a_pause(Data::Stock, "WRITE", Duration::from_millis(600));
}

#[test]
fn bundled_switchover_works_after_client_pause_write() {
    switchover_after_a_pause(Data::Bundled, "WRITE", Duration::from_millis(600));
}

#[test]
fn stock_switchover_works_after_client_pause_all() {
    switchover_after_a_pause(Data::Stock, "ALL", Duration::ZERO);
}

#[test]
fn bundled_switchover_works_after_client_pause_all() {
    switchover_after_a_pause(Data::Bundled, "ALL", Duration::ZERO);
}

#[test]
fn failover_fails_until_acl_permission_is_granted() {
    let fleet = start(Data::Stock);
    let old = fleet.master().unwrap();
    set_rule(&fleet, "-slaveof");
    let reply = plain_failover(&fleet);
    assert!(reply.error().is_some_and(|error| error.contains("needs +slaveof")), "{reply:?}");
    fleet.write(old, &["SET", "k", "v"]);
    fleet.wait("the status names the missing permission", DEADLINE, || {
        let group = fleet.group_status();
        group.situation.name() == "command-refused" && group.summary.contains("needs +slaveof")
    });
    set_rule(&fleet, "+slaveof");
    fleet.wait("the grant is noticed", DEADLINE, || fleet.group_status().situation.name() == "ok");
    assert!(plain_failover(&fleet).is_ok(), "{}", fleet.logs());
    fleet.await_switch(old, DEADLINE);
}

#[test]
fn acl_errors_are_reported_for_never_supervised_bundled_group() {
    for permission in ["vedette", "info"] {
        // Shared users would refuse the lockout.
        let plan = Fleet::builder().directive("share-users", "no");
        let mut fleet = plan.launch();
        // Restart the sentinels with empty directories after revoking the permission.
        fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
        for id in 1..=3 {
            let _ = std::fs::remove_dir_all(fleet.dir.path().join(format!("sentinel-{id}")));
        }
        for server in &fleet.data {
            fleet.wait("the server is up", DEADLINE, || Wire::once(server.port, &["PING"]).is_some());
        }
        set_rule(&fleet, &format!("-{permission}"));
        fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.start());
        fleet.wait("the status names the missing permission", DEADLINE, || {
            let status = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
            status.as_ref().and_then(Reply::as_str).is_some_and(|text| {
                text.contains(r#""situation":"command-refused""#)
                    && text.contains(&format!("needs +{permission}"))
            })
        });
        set_rule(&fleet, &format!("+{permission}"));
        fleet.await_ready(2);
        fleet.wait("the refusal ends", DEADLINE, || fleet.group_status().situation.name() == "ok");
    }
}

#[test]
fn config_permission_is_reported_only_while_missing_and_needed() {
    let fleet = start(Data::Stock);
    let is_reported = || fleet.group_status().summary.contains("+config|get");
    let manage = |value| {
        fleet.sentinel_command(
            fleet.sentinels[0].port,
            &["SENTINEL", "SET", GROUP, "manage-min-replicas", value],
        )
    };
    set_rule(&fleet, "-config|get");
    fleet.wait("the missing permission is reported", DEADLINE, is_reported);
    assert_eq!(fleet.group_status().situation.name(), "ok");
    manage("no");
    fleet.wait("the permission is no longer needed", DEADLINE, || !is_reported());
    manage("yes");
    fleet.wait("the permission is needed again", DEADLINE, is_reported);
    set_rule(&fleet, "+config|get");
    fleet.wait("the grant is noticed", DEADLINE, || !is_reported());
}

/// The pause hides the master from the sentinels, while its replicas still get its pings.
#[test]
fn paused_stock_master_is_not_failed_over_while_replicas_get_pings() {
    let fleet = start(Data::Stock);
    let master = fleet.master().unwrap();
    fleet.wait("the master pings its replicas every second", DEADLINE, || {
        setting(master, "repl-ping-replica-period").as_deref() == Some("1")
    });
    assert!(Wire::once(master, &["CLIENT", "PAUSE", "8000", "ALL"]).unwrap().is_ok());
    fleet.wait("the sentinels mark the master down", DEADLINE, || fleet.has_logged("+sdown master"));
    fleet.wait("the master is up again or a failover starts", DEADLINE, || {
        fleet.has_logged("-sdown master") || fleet.has_logged("+try-failover")
    });
    assert!(!fleet.has_logged("+try-failover"), "{}", fleet.logs());
}

#[test]
fn a_stock_master_takes_every_write_when_its_frozen_replica_returns() {
    let fleet = Fleet::builder().data(Data::Stock).nodes(2).down_after_ms(1000).start();
    let master = fleet.master().unwrap();
    let needs = |count| setting(master, "min-replicas-to-write").as_deref() == Some(count);
    fleet.wait("the master needs its replica", DEADLINE, || needs("1"));
    let replica = fleet.data.iter().find(|server| server.port != master).unwrap();
    replica.stop();
    fleet.wait("the master no longer counts it", DEADLINE, || {
        let info = Wire::once(master, &["INFO", "replication"]);
        let lag =
            info.as_ref().and_then(|info| info.as_str()?.split("lag=").nth(1)?.lines().next()?.parse().ok());
        needs("0") && lag > Some(5_u64)
    });
    replica.resume();
    let mut client = Wire::with_timeout(master, DEADLINE).unwrap();
    fleet.wait("the master needs its replica again", DEADLINE, || {
        let is_needed = needs("1");
        let reply = client.try_ask(&["SET", "k", "v"]).unwrap();
        assert!(reply.is_ok(), "{reply:?}");
        is_needed
    });
}
