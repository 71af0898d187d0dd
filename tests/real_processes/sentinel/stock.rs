//! Stock servers: write limits on a partitioned master, demotion of a returned master, and the host agent.

use crate::support::fleet::{Daemon, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire};
use std::time::{Duration, Instant};
use vedette::base::resp::Reply;

fn setting(port: u16, name: &str) -> Option<String> {
    let reply = Wire::once(port, &["CONFIG", "GET", name])?;
    reply.as_array()?.get(1)?.as_str().map(str::to_owned)
}

fn role(port: u16) -> Option<String> {
    Wire::once(port, &["ROLE"])?.as_array()?.first()?.as_str().map(str::to_owned)
}

/// A hung master that resumes after a failover is demoted at once, and its original `min-replicas-*` settings
/// are restored.
#[test]
fn returned_stock_master_is_demoted_and_its_settings_are_restored() {
    let fleet = Fleet::builder().data(Data::Stock).start();
    let old = fleet.master().unwrap();
    fleet.wait("the master needs a replica to take writes", DEADLINE, || {
        setting(old, "min-replicas-to-write").as_deref() == Some("1")
    });
    let index = fleet.index_of(old);
    fleet.data[index].stop();
    let (new, _) = fleet.await_switch(old, DEADLINE);
    fleet.data[index].resume();
    let resumed = Instant::now();
    fleet.wait("it follows the new master", DEADLINE, || role(old).as_deref() == Some("slave"));
    println!("a returned stock master was demoted after {:?}", resumed.elapsed());
    fleet.wait("the old master has its original settings again", DEADLINE, || {
        setting(old, "min-replicas-to-write").as_deref() == Some("0")
            && setting(old, "min-replicas-max-lag").as_deref() == Some("10")
    });
    fleet.await_replicas(new);
    fleet.wait("the new master has min-replicas-to-write 1", DEADLINE, || {
        setting(new, "min-replicas-to-write").as_deref() == Some("1")
    });
}

/// When the only replica dies, the master accepts writes again and this is reported. A higher value set by
/// the operator is kept.
#[test]
fn a_stock_master_whose_replicas_are_gone_takes_writes_and_an_operators_value_stays() {
    let mut fleet = Fleet::builder().data(Data::Stock).nodes(2).start();
    let master = fleet.master().unwrap();
    let to_write = || setting(master, "min-replicas-to-write");
    fleet.wait("the master needs its replica", DEADLINE, || to_write().as_deref() == Some("1"));
    let index = fleet.data.iter().position(|process| process.port != master).unwrap();
    fleet.data[index].kill();
    fleet.wait("the master takes writes alone", DEADLINE, || {
        to_write().as_deref() == Some("0")
            && Wire::once(master, &["SET", "k", "v"]).is_some_and(|reply| reply.is_ok())
    });
    fleet.wait("-min-replicas is published", DEADLINE, || {
        let status = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
        status.as_ref().and_then(|reply| reply.as_str()).is_some_and(|text| text.contains("-min-replicas"))
    });
    fleet.data[index].start();
    fleet.wait("the master needs its replica again", DEADLINE, || to_write().as_deref() == Some("1"));
    // Wait until the setting has been read and verified, so that a later change counts as the operator's.
    std::thread::sleep(Duration::from_secs(1));
    assert!(Wire::once(master, &["CONFIG", "SET", "min-replicas-to-write", "2"]).unwrap().is_ok());
    fleet.wait("the operator's value is in effect", DEADLINE, || {
        let status = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
        status.is_some() && to_write().as_deref() == Some("2")
    });
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(to_write().as_deref(), Some("2"), "{}", fleet.logs());
}

/// When all sentinels are unreachable the agent pauses writes on its server, and resumes them once a sentinel
/// has quorum contact.
#[test]
fn agent_fences_its_server_without_a_write_lease() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let master = fleet.master().unwrap();
    let sentinels: Vec<String> =
        fleet.sentinels.iter().map(|sentinel| format!("\"127.0.0.1:{}\"", sentinel.port)).collect();
    let config = fleet.dir.path().join("agent.yaml");
    let text = format!(
        "group: {GROUP}\nserver: 127.0.0.1:{master}\nsentinels: [{}]\nlease-milliseconds: 2000\n",
        sentinels.join(", ")
    );
    std::fs::write(&config, text).unwrap();
    let agent = Daemon::with_config("agent", "agent", 0, &config);
    let writes = || {
        let mut client = Wire::with_timeout(master, Duration::from_millis(300))?;
        client.try_ask(&["SET", "k", "v"])
    };
    fleet.wait("a server with a lease accepts writes", DEADLINE, || {
        writes().is_some_and(|reply| reply.is_ok())
    });
    for sentinel in &mut fleet.sentinels {
        sentinel.kill();
    }
    fleet.wait("the agent logs the lost lease", DEADLINE, || {
        agent.log().contains("no sentinel grants a lease")
    });
    fleet.wait("writes are paused", DEADLINE, || writes().is_none());
    // A single sentinel has no quorum, so it cannot grant a lease.
    fleet.sentinels[0].start();
    fleet.wait("a single sentinel answers", DEADLINE, || {
        Wire::once(fleet.sentinels[0].port, &["PING"]).is_some()
    });
    std::thread::sleep(Duration::from_secs(1));
    assert!(writes().is_none(), "{}", agent.log());
    fleet.sentinels[1].start();
    fleet.wait("two of three sentinels grant a lease again", DEADLINE, || {
        writes().is_some_and(|reply| reply.is_ok())
    });
}

/// A misspelled group name must not fence a healthy master.
#[test]
fn rejected_agent_reports_it_and_does_not_fence() {
    let fleet = Fleet::builder().data(Data::Stock).start();
    let master = fleet.master().unwrap();
    let sentinel = fleet.sentinels[0].port;
    let config = fleet.dir.path().join("agent.yaml");
    let text = format!("group: nosuch\nserver: 127.0.0.1:{master}\nsentinels: [\"127.0.0.1:{sentinel}\"]\n");
    std::fs::write(&config, text).unwrap();
    let agent = Daemon::with_config("agent", "agent", 0, &config);
    fleet.wait("the agent logs the error", DEADLINE, || {
        let log = agent.log();
        log.contains("No such master") && log.contains("NOT GUARDED")
    });
    assert!(Wire::once(master, &["SET", "k", "v"]).is_some_and(|reply| reply.is_ok()), "{}", agent.log());
    assert!(!agent.log().contains("its writes are paused"), "{}", agent.log());
}

/// After a power cut each server starts in the role in its file. The files must reflect the switchover, or
/// all would sync from the old master and lose later writes.
#[test]
fn after_a_power_cut_the_newest_master_has_its_role_and_every_write() {
    let mut fleet = Fleet::builder().data(Data::StockWithFile).start();
    let old = fleet.master().unwrap();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    let (new, _) = fleet.await_switch(old, DEADLINE);
    fleet.await_replicas(new);
    let file = |process: &Daemon| {
        std::fs::read_to_string(fleet.dir.path().join(format!("{}.conf", process.name))).unwrap()
    };
    fleet.wait("every configuration file reflects the new master", DEADLINE, || {
        let follows = format!("replicaof 127.0.0.1 {new}");
        fleet.data.iter().all(|process| match process.port == new {
            true => file(process).contains("replicaof 127.0.0.1 1\n"),
            false => file(process).contains(&follows),
        })
    });
    let has_managed_limit = |process: &Daemon| file(process).contains("min-replicas-to-write 1");
    assert!(
        !fleet.data.iter().any(has_managed_limit),
        "the min-replicas-to-write value set by the sentinels must not be persisted"
    );
    fleet.wait("the AOF rewrite after the new master's full sync is complete", DEADLINE, || {
        let info = Wire::once(new, &["INFO", "persistence"]);
        let has_field = |expected: &str| {
            info.as_ref().and_then(Reply::as_str).is_some_and(|text| text.contains(expected))
        };
        has_field("aof_rewrite_in_progress:0") && has_field("aof_rewrite_scheduled:0")
    });
    for key in 0..100 {
        fleet.write(new, &["SET", &format!("key:{key}"), "v"]);
    }
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(Daemon::kill);
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(Daemon::start);
    fleet.wait("the master takes writes again", DEADLINE, || {
        fleet.master() == Some(new)
            && Wire::once(new, &["SET", "after", "v"]).is_some_and(|reply| reply.is_ok())
    });
    assert_eq!(Wire::once(new, &["DBSIZE"]).and_then(|reply| reply.as_integer()), Some(101));
    fleet.await_replicas(new);
}

/// The group is in maintenance, so a dead master is not replaced and restarts from an older snapshot.
/// Unprotected, its replicas would sync from it within milliseconds.
#[test]
fn replicas_keep_newer_data_when_master_restarts_without_failover() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let first = fleet.master().unwrap();
    let index = fleet.index_of(first);
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "PAUSE", GROUP]);
    let fill = |fleet: &Fleet, keys: std::ops::Range<usize>| {
        keys.for_each(|key| fleet.write(first, &["SET", &format!("key:{key}"), "v"]));
    };
    fill(&fleet, 0..100);
    fleet.write(first, &["SAVE"]);
    fill(&fleet, 100..200);
    let replicas: Vec<u16> = fleet.data.iter().map(|process| process.port).filter(|p| *p != first).collect();
    let keys = |port: u16| Wire::once(port, &["DBSIZE"]).and_then(|reply| reply.as_integer());
    fleet.wait("the replicas have all", DEADLINE, || replicas.iter().all(|port| keys(*port) == Some(200)));
    fleet.data[index].kill();
    let is_detached = |port: &u16| {
        let info = Wire::once(*port, &["INFO", "replication"]);
        info.as_ref().and_then(Reply::as_str).is_some_and(|text| text.contains("master_port:1\r\n"))
    };
    fleet.wait("the replicas are detached from the master", DEADLINE, || replicas.iter().all(is_detached));
    assert_eq!(
        fleet.group_field(fleet.sentinels[0].port, "port"),
        first.to_string(),
        "no failover took place"
    );
    fleet.data[index].start();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "RESUME", GROUP]);
    fleet.wait("the master has everything", DEADLINE, || fleet.master().and_then(keys) == Some(200));
    fleet.await_replicas(fleet.master().unwrap());
    assert!(fleet.data.iter().all(|process| keys(process.port) == Some(200)), "{}", fleet.logs());
}
