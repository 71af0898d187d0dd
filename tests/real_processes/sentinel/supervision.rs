//! Bundled servers under real sentinels: a clean stop of the master, a removed group, and a lost majority.

use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire};
use vedette::base::resp::Reply;

fn info_has(port: u16, text: &str) -> bool {
    Wire::once(port, &["INFO"]).is_some_and(|reply| reply.as_str().is_some_and(|info| info.contains(text)))
}

#[test]
fn sigterm_to_the_master_is_a_switchover_that_loses_no_write() {
    let mut fleet = Fleet::builder().down_after_ms(5000).start();
    let old = fleet.data[0].port;
    fleet.write(old, &["SET", "n", "0"]);
    let writer = std::thread::spawn(move || {
        let mut wire = Wire::with_timeout(old, DEADLINE).unwrap();
        let mut acknowledged = 0;
        while let Some(Reply::Integer(n)) = wire.try_ask(&["INCR", "n"]) {
            acknowledged = n;
        }
        acknowledged
    });
    fleet.wait("the writer has started", DEADLINE, || {
        Wire::once(old, &["GET", "n"]).and_then(|reply| reply.as_integer()) > Some(0)
    });
    fleet.data[0].terminate();
    let log = fleet.data[0].log();
    assert!(log.contains("another server is master now"), "{log}");
    let acknowledged = writer.join().unwrap();
    let (new, _) = fleet.await_switch(old, DEADLINE);
    let stored = Wire::once(new, &["GET", "n"]).and_then(|reply| reply.as_integer());
    assert!(acknowledged > 0 && stored >= Some(acknowledged), "{stored:?} of {acknowledged}");
}

#[test]
fn remove_releases_the_servers_and_they_can_be_monitored_again() {
    let fleet = Fleet::start();
    let (sentinel, new) = (fleet.sentinels[0].port, fleet.data[1].port);
    fleet.sentinel_command(sentinel, &["SENTINEL", "REMOVE", GROUP]);
    let released = || fleet.data.iter().all(|server| info_has(server.port, "vedette_role:unsupervised"));
    fleet.wait("all servers are released", DEADLINE, released);
    fleet.write(new, &["REPLICAOF", "NO", "ONE"]);
    for other in [0, 2] {
        fleet.write(fleet.data[other].port, &["REPLICAOF", "127.0.0.1", &new.to_string()]);
    }
    fleet.sentinel_command(sentinel, &["SENTINEL", "MONITOR", GROUP, "127.0.0.1", &new.to_string(), "2"]);
    fleet.await_ready(2);
    fleet.wait("the new master is supervised", DEADLINE, || info_has(new, "vedette_role:master"));
    fleet.write(new, &["SET", "k", "1"]);
}

#[test]
fn in_available_mode_the_replicas_renew_the_lease_when_all_sentinels_are_down() {
    let mut fleet = Fleet::start();
    let master = fleet.data[0].port;
    // The master shows the new down-after once it has a lease that was granted in the new mode.
    let set = ["SENTINEL", "SET", GROUP, "mode", "available", "down-after-milliseconds", "4321"];
    fleet.sentinel_command(fleet.sentinels[0].port, &set);
    let all_know = || fleet.data.iter().all(|server| info_has(server.port, "vedette_down_after_ms:4321"));
    fleet.wait("every server has the new settings", DEADLINE, all_know);
    let by_replicas = || info_has(master, "vedette_vouched_by:replicas");
    fleet.wait("the replicas renew the lease", DEADLINE, by_replicas);
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
    fleet.wait("the last lease has run out", DEADLINE, by_replicas);
    fleet.write(master, &["SET", "k", "1"]);
    // Either replica could be promoted alone, so one is not enough.
    fleet.data[1].kill();
    fleet.wait("the master has no lease", DEADLINE, || info_has(master, "vedette_vouched_by:none"));
}
