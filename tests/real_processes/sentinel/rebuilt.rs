//! Sentinels recover from the servers what their log lacks, after losing all disks or when a server changes
//! address.

use crate::support::fleet::{Daemon, Fleet, GROUP, field};
use crate::support::{DEADLINE, Wire, free_port, vedette};
use std::fs;
use std::process::Command;
use vedette::base::resp::Reply;

fn replicas(sentinel: &Daemon) -> Vec<String> {
    let reply = Wire::once(sentinel.port, &["SENTINEL", "REPLICAS", GROUP]);
    let ports = |maps: &[Reply]| maps.iter().filter_map(|map| field(map, "port")).collect();
    reply.as_ref().and_then(Reply::as_array).map_or(Vec::new(), ports)
}

/// Models sentinel containers without volumes. Their configuration lists no replicas and names the original
/// master, which a failover has made a replica.
#[test]
fn wiped_sentinels_find_the_last_master_and_its_replicas() {
    let mut fleet = Fleet::builder().append_only().start();
    fleet.fail_over(DEADLINE);
    let master = fleet.master().unwrap();
    fleet.await_ready(2);
    fleet.write(master, &["SET", "kept", "all of it"]);
    fleet.wait("the replicas have it", DEADLINE, || {
        let has = |server: &Daemon| Wire::once(server.port, &["GET", "kept"]);
        fleet.data.iter().all(|server| has(server).is_some_and(|reply| reply.as_str() == Some("all of it")))
    });
    for process in fleet.sentinels.iter_mut().chain(&mut fleet.data) {
        process.kill();
    }
    for sentinel in &mut fleet.sentinels {
        fs::remove_dir_all(fleet.dir.path().join(&sentinel.name)).unwrap();
        sentinel.start();
    }
    for server in &mut fleet.data {
        server.start();
    }
    fleet.wait("the last master is named", DEADLINE, || fleet.master() == Some(master));
    fleet.await_ready(2);
    fleet.await_replicas(master);
    fleet.write(master, &["SET", "after", "1"]);
    let kept = Wire::once(master, &["GET", "kept"]).unwrap();
    assert_eq!(kept.as_str(), Some("all of it"));
}

#[test]
fn a_replica_that_comes_back_at_another_address_is_found() {
    let mut fleet = Fleet::start();
    let master = fleet.master().unwrap();
    let at = fleet.data.iter().position(|server| server.port != master).unwrap();
    fleet.data[at].kill();
    fleet.data[at].move_to(free_port());
    fleet.data[at].start();
    let port = fleet.data[at].port;
    fleet.wait("it is a replica again", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| replicas(sentinel).contains(&port.to_string()))
    });
    fleet.await_replicas(master);
}

/// Returns a fleet and its current master after a failover and further writes. The sentinels have lost their
/// state, and their files name the original master, which lacks those writes.
fn fleet_with_wiped_sentinels() -> (Fleet, u16) {
    let mut fleet = Fleet::builder().append_only().start();
    let first = fleet.master().unwrap();
    let at = fleet.index_of(first);
    fleet.data[at].kill();
    let (master, _) = fleet.await_switch(first, DEADLINE);
    fleet.write(master, &["SET", "promised", "yes"]);
    fleet.wait("a replica has it", DEADLINE, || {
        Wire::once(master, &["WAIT", "1", "1000"]).is_some_and(|reply| reply.as_integer() == Some(1))
    });
    for process in fleet.sentinels.iter_mut().chain(&mut fleet.data) {
        process.kill();
    }
    for sentinel in &mut fleet.sentinels {
        fs::remove_dir_all(fleet.dir.path().join(&sentinel.name)).unwrap();
    }
    (fleet, master)
}

fn situation(fleet: &Fleet) -> String {
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let output = Command::new(vedette()).args(["status", "--sentinel", &sentinel]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn stale_master_starting_first_waits_for_newer_servers() {
    let (mut fleet, master) = fleet_with_wiped_sentinels();
    let first = fleet.data.iter().position(|server| server.port != master).unwrap();
    for sentinel in &mut fleet.sentinels {
        sentinel.start();
    }
    fleet.data[first].start();
    fleet.wait("the status names the missing server", DEADLINE, || {
        situation(&fleet).contains("may have the most data")
    });
    for server in fleet.data.iter_mut().filter(|server| !server.is_running()) {
        server.start();
    }
    fleet.await_ready(2);
    let current_master = fleet.master().unwrap();
    fleet.await_replicas(current_master);
    for server in &fleet.data {
        fleet.wait("every server has the confirmed write", DEADLINE, || {
            let reply = Wire::once(server.port, &["GET", "promised"]);
            reply.is_some_and(|reply| reply.as_str() == Some("yes"))
        });
    }
}

#[test]
fn operator_accepts_loss_of_unknown_last_master() {
    let (mut fleet, master) = fleet_with_wiped_sentinels();
    for sentinel in &mut fleet.sentinels {
        sentinel.start();
    }
    for server in fleet.data.iter_mut().filter(|server| server.port != master) {
        server.start();
    }
    fleet.wait("the status names the missing server", DEADLINE, || {
        situation(&fleet).contains("may have the most data")
    });
    let refused = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]).unwrap();
    assert!(refused.error().is_some_and(|error| error.contains("--force")), "{refused:?}");
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP, "FORCE"]);
    fleet.wait("a master accepts writes", DEADLINE, || {
        let named = fleet.sentinels.iter().find_map(|sentinel| fleet.named_by(sentinel));
        named.is_some_and(|port| Wire::once(port, &["SET", "after", "1"]).is_some_and(|reply| reply.is_ok()))
    });
    // The last master returns and rejoins as a replica.
    let at = fleet.index_of(master);
    fleet.data[at].start();
    fleet.await_ready(2);
    fleet.await_replicas(fleet.master().unwrap());
}

#[test]
fn the_first_master_comes_back_at_another_address() {
    let mut fleet = Fleet::start();
    let first = fleet.master().unwrap();
    let at = fleet.index_of(first);
    fleet.data[at].kill();
    let (master, _) = fleet.await_switch(first, DEADLINE);
    fleet.data[at].move_to(free_port());
    fleet.data[at].start();
    fleet.await_replicas(master);
    fleet.wait("the old address is forgotten", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| {
            let ports = replicas(sentinel);
            ports.len() == 2 && !ports.contains(&first.to_string())
        })
    });
}

/// Follows the documented restore procedure.
#[test]
fn backup_is_restored_when_all_servers_start_from_it() {
    let mut fleet = Fleet::builder().append_only().start();
    let master = fleet.master().unwrap();
    fleet.write(master, &["SET", "old", "1"]);
    assert!(Wire::once(master, &["SAVE"]).unwrap().is_ok());
    let home = |server: &Daemon| fleet.dir.path().join(&server.name);
    let backup = fs::read(home(&fleet.data[fleet.index_of(master)]).join("dump.rdb")).unwrap();
    fleet.write(master, &["FLUSHALL"]);
    fleet.write(master, &["SET", "new", "1"]);
    let homes: Vec<_> = fleet.data.iter().map(home).collect();
    fleet.data.iter_mut().for_each(Daemon::kill);
    for home in homes {
        fs::remove_dir_all(home.join("appendonlydir")).unwrap();
        fs::write(home.join("dump.rdb"), &backup).unwrap();
    }
    fleet.data.iter_mut().for_each(Daemon::start);
    fleet.await_ready(2);
    let current_master = fleet.master().unwrap();
    fleet.await_replicas(current_master);
    let keys = |key: &str| Wire::once(current_master, &["EXISTS", key]).unwrap().as_integer();
    assert_eq!((keys("old"), keys("new")), (Some(1), Some(0)));
}

/// Control messages in the replication stream are not in the AOF. Without the final offset, a replica would
/// appear to be ahead.
#[test]
fn cleanly_restarted_master_keeps_its_role() {
    let extra = "    crash-grace-milliseconds: 60000\n".to_owned();
    let mut fleet = Fleet::builder().append_only().down_after_ms(60_000).extra(extra).start();
    let master = fleet.master().unwrap();
    fleet.write(master, &["SET", "k", "v"]);
    for _ in 0..3 {
        let at = fleet.index_of(master);
        // Without NOW it would ask for a switchover.
        Wire::once(master, &["SHUTDOWN", "NOW"]);
        crate::support::eventually("it has exited", || fleet.data[at].ended().is_some());
        fleet.data[at].start();
        fleet.wait("it serves again", DEADLINE, || {
            Wire::once(master, &["SET", "k", "w"]).is_some_and(|reply| reply.is_ok())
        });
        fleet.await_replicas(master);
        fleet.await_ready(2);
        assert_eq!(fleet.master(), Some(master));
    }
}

/// Both servers stopped and only the master returned. With `--force`, the operator confirms that the replica
/// will not return.
#[test]
fn forced_failover_restores_restarted_master_without_replicas() {
    let mut fleet = Fleet::builder().append_only().nodes(2).start();
    let master = fleet.master().unwrap();
    fleet.write(master, &["SET", "k", "v"]);
    fleet.data.iter_mut().for_each(Daemon::kill);
    let at = fleet.index_of(master);
    fleet.data[at].start();
    fleet.wait("the status suggests --force", DEADLINE, || situation(&fleet).contains("--force"));
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let output =
        Command::new(vedette()).args(["failover", GROUP, "--force", "--sentinel", &sentinel]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), fleet.logs());
    fleet.write(master, &["SET", "k", "w"]);
}
