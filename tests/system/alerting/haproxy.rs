//! Tests a real HAProxy with the documented configuration: its clients must follow the master.

use super::tools::{PATIENCE, eventually, get, get_with, http_port, repository, run, start, succeeded};
use crate::support::fleet::{Daemon, Data, Fleet, GROUP};
use crate::support::{Wire, free_ports};
use std::time::Duration;

/// Starts HAProxy. The ports are those for writers, for readers and for its own health checks.
fn start_haproxy(fleet: &Fleet) -> (Daemon, Vec<u16>) {
    let own = free_ports(3);
    let mut text = std::fs::read_to_string(repository("docs/monitoring/haproxy.cfg")).unwrap();
    let mut ports = vec![(6390, own[0]), (6391, own[1]), (26390, own[2])];
    ports.extend([6379, 6380, 6381].into_iter().zip(fleet.data.iter().map(|data| data.port)));
    ports.extend([26380, 26480, 26580].into_iter().zip((0..3).map(|index| http_port(fleet, index))));
    // Replace in two passes, because a test port may equal a documented one.
    for (index, (documented, _)) in ports.iter().enumerate() {
        text = text.replace(&format!("127.0.0.1:{documented}\n"), &format!("127.0.0.1:@{index}@\n"));
        text = text.replace(&format!("port {documented} "), &format!("port @{index}@ "));
    }
    for (index, (_, port)) in ports.iter().enumerate() {
        text = text.replace(&format!("@{index}@"), &port.to_string());
    }
    assert!(!text.contains('@'));
    let config = fleet.dir.path().join("haproxy.cfg");
    std::fs::write(&config, &text).unwrap();
    let path = config.display().to_string();
    succeeded(&run("haproxy", &["-c", "-f", &path], ""));
    let args = vec!["-db".to_owned(), "-f".to_owned(), path];
    (start("haproxy", own[0], "haproxy", args, fleet.dir.path()), own)
}

fn role(port: u16) -> Option<String> {
    Some(Wire::once(port, &["ROLE"])?.as_array()?.first()?.as_str()?.to_owned())
}

/// Uses stock Redis servers, because they accept writes without a sentinel majority.
#[test]
fn clients_behind_haproxy_stay_connected_while_sentinels_stop_and_hang() {
    let mut fleet = Fleet::builder().data(Data::Stock).start();
    let (haproxy, own) = start_haproxy(&fleet);
    eventually("HAProxy routes to the master", &|| haproxy.log(), || role(own[0]).is_some());
    let mut client = Wire::with_timeout(own[0], PATIENCE).unwrap();
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
    // The same check that HAProxy makes, through the same proxy.
    let check = |state: &str, port: u16| {
        let header = format!("X-Haproxy-Server-State: {state}; address=127.0.0.1; port={port}");
        get_with(own[2], &format!("/master/{GROUP}"), &format!("{header}\r\n")).map(|(code, _)| code)
    };
    let mut assert_undisturbed = |fleet: &Fleet, what: &str| {
        for _ in 0..12 {
            let codes = (check("UP", master), check("DOWN", replica));
            assert_eq!(codes, (Some(200), Some(503)), "{what}\n{}{}", haproxy.log(), fleet.logs());
            let reply = client.try_ask(&["SET", "k", what]);
            assert!(reply.is_some_and(|reply| reply.is_ok()), "{what}\n{}{}", haproxy.log(), fleet.logs());
            std::thread::sleep(Duration::from_millis(60));
        }
    };

    let leader = fleet.leader();
    fleet.sentinels[leader].terminate();
    assert!(fleet.sentinels[leader].log().contains("leadership transferred"), "{}", fleet.logs());
    assert_undisturbed(&fleet, "the leader was stopped");
    fleet.sentinels[leader].start();
    fleet.await_ready(2);

    let follower = (fleet.leader() + 1) % 3;
    fleet.sentinels[follower].stop();
    assert_undisturbed(&fleet, "a follower hangs");
    fleet.sentinels[follower].resume();
    fleet.await_ready(2);

    let leader = fleet.leader();
    fleet.sentinels[leader].kill();
    assert_undisturbed(&fleet, "the leader was killed");

    fleet.sentinels[(leader + 1) % 3].kill();
    let last = http_port(&fleet, (leader + 2) % 3);
    fleet.wait("the last sentinel reports the master as uncertain", PATIENCE, || {
        get(last, &format!("/master/{GROUP}?address=127.0.0.1:{master}"))
            .is_some_and(|(code, body)| code == 503 && body.contains("\"certain\":false"))
    });
    assert_undisturbed(&fleet, "two sentinels are down");
    assert_eq!(role(own[0]).as_deref(), Some("master"), "new clients reach the master too");
}

#[test]
fn clients_behind_haproxy_follow_the_master_through_a_crash() {
    let mut fleet = Fleet::start();
    let (haproxy, own) = start_haproxy(&fleet);
    let report = || format!("{}{}", haproxy.log(), fleet.logs());
    let set = |value: &str| Wire::once(own[0], &["SET", "k", value]).is_some_and(|reply| reply.is_ok());
    eventually("HAProxy listens", &report, || Wire::with_timeout(own[0], PATIENCE).is_some());
    for _ in 0..10 {
        assert_ne!(role(own[0]).as_deref(), Some("slave"), "a writer reached a replica after the start");
    }
    eventually("a write goes through HAProxy", &report, || set("before"));
    eventually("a read goes to a replica", &report, || {
        Wire::once(own[1], &["ROLE"])
            .and_then(|reply| reply.as_array()?.first()?.as_str().map(|role| role == "slave"))
            .unwrap_or(false)
    });
    let old = fleet.master().unwrap();
    let index = fleet.index_of(old);
    let connect = || Wire::with_timeout(own[0], PATIENCE).unwrap();
    let mut held = connect();
    eventually("a write succeeds on a persistent connection", &report, || {
        let taken = held.try_ask(&["SET", "k", "held"]).is_some_and(|reply| reply.is_ok());
        if !taken {
            // A single late health check disconnects all clients.
            held = connect();
        }
        taken
    });
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(old, PATIENCE);
    let report = || format!("{}{}", haproxy.log(), fleet.logs());
    eventually("writes go on through HAProxy", &report, || set("after"));
    let value = Wire::once(successor, &["GET", "k"]).and_then(|reply| reply.as_str().map(str::to_owned));
    assert_eq!(value.as_deref(), Some("after"), "at the new master");
    assert!(held.try_ask(&["PING"]).is_none(), "the old master's clients were cut off");
    // The old master returns as a replica: it gets no writes.
    fleet.data[index].start();
    fleet.await_replicas(successor);
    let report = || format!("{}{}", haproxy.log(), fleet.logs());
    for _ in 0..20 {
        eventually("the master answers", &report, || {
            let role = Wire::once(own[0], &["ROLE"]);
            let role = role.as_ref().and_then(|reply| reply.as_array()?.first()?.as_str());
            assert_ne!(role, Some("slave"), "a writer was routed to a replica");
            role == Some("master")
        });
    }
}
