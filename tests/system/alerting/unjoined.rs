//! The alert of a sentinel whose fleet has not formed.

use super::receiver::Receiver;
use super::tools::PATIENCE;
use crate::support::fleet::{Daemon, Fleet};
use crate::support::free_ports;
use std::fs;

/// `membership` returns the lines of the sentinel with this id, given the ports of both sentinels.
fn alerts_until_the_second_sentinel_starts(membership: impl Fn(usize, &[u16]) -> String) {
    let (receiver, ports) = (Receiver::start(), free_ports(2));
    let mut fleet = Fleet::builder().nodes(1).data_only();
    let start = |fleet: &mut Fleet, id: usize| {
        let (name, port) = (format!("sentinel-{id}"), ports[id - 1]);
        let home = fleet.dir.path().join(&name);
        let text = format!(
            "bind: 127.0.0.1\nport: {port}\ndir: {}\n{}\n\
             masters: [{{ name: mymaster, address: \"127.0.0.1:{}\" }}]\n\
             webhooks: [{{ name: ops, url: \"http://127.0.0.1:{}/hook\" }}]\n",
            home.display(),
            membership(id, &ports),
            fleet.data[0].port,
            receiver.port,
        );
        let file = home.with_extension("yaml");
        fs::write(&file, text).unwrap();
        fleet.sentinels.push(Daemon::with_config("sentinel", &name, port, &file));
    };
    let has_received = |kind: &str| {
        receiver.requests().iter().any(|request| {
            request.event["type"] == kind
                && request.event["details"]["problem"] == "no-majority"
                && request.event["cluster"].as_str().unwrap().ends_with(&format!(":{}", ports[0]))
        })
    };
    start(&mut fleet, 1);
    fleet.wait("the alert opens", PATIENCE, || has_received("+problem"));
    assert!(!has_received("-problem"));
    start(&mut fleet, 2);
    fleet.wait("the alert ends", PATIENCE, || has_received("-problem"));
}

#[test]
fn a_sentinel_alerts_while_its_peers_are_missing() {
    alerts_until_the_second_sentinel_starts(|id, ports| {
        let peer = |id: usize| format!("{{ id: {id}, address: \"127.0.0.1:{}\" }}", ports[id - 1]);
        format!("id: {id}\npeers: [{}, {}]", peer(1), peer(2))
    });
}

#[test]
fn a_sentinel_alerts_while_bootstrap_waits() {
    alerts_until_the_second_sentinel_starts(|_, _| "bootstrap-expect: 2".to_owned());
}
