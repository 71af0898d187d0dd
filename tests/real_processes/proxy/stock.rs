//! The proxy before stock servers, which keep no completion records. `tests/lab/upgrade` covers earlier releases.

use super::support::{Proxy, group, switch_over};
use crate::support::fleet::{Data, info_field};
use crate::support::scan::{self, Scan};
use crate::support::{DEADLINE, Peer, Wire};

#[test]
fn debian_redis_loses_only_connections_with_a_write_in_doubt() {
    switch_over_and_crash(Data::Stock);
}

#[test]
fn current_servers_lose_only_connections_with_a_write_in_doubt() {
    for peer in Peer::ALL.into_iter().filter(|peer| peer.server_program().is_some()) {
        switch_over_and_crash(Data::Peer(peer));
    }
}

fn switch_over_and_crash(data: Data) {
    let mut fleet = group("async").data(data).start();
    let proxy = Proxy::before(&fleet, "");
    let [mut idle, mut queued, mut reader, mut subscriber, mut consumer] = [(); 5].map(|()| proxy.connect());
    let is_blocked = |port, count| info_field(port, "blocked_clients").as_deref() == Some(count);
    assert!(idle.line("SELECT 2").is_ok());
    let script = idle.ask(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"]);
    let increment = format!("EVALSHA {} 1 counter", script.as_str().unwrap());
    assert_eq!(idle.line(&increment).as_integer(), Some(1));
    assert_eq!(idle.line("WAIT 2 0").as_integer(), Some(2));
    scan::fill(&mut idle, "");
    let scans = scan::COMMANDS.map(|command| {
        let mut scan = Scan::new(command, "");
        (0..3).for_each(|_| scan.step(&mut idle));
        scan
    });
    assert_eq!(idle.line("WAIT 2 0").as_integer(), Some(2));
    queued.line("MULTI");
    queued.line("INCR counter");
    subscriber.line("SUBSCRIBE news");
    reader.send_raw(b"XREAD BLOCK 0 STREAMS stream $\r\n");
    consumer.send_raw(b"BLPOP list 0\r\n");
    fleet.wait("both clients block", DEADLINE, || is_blocked(fleet.master().unwrap(), "2"));

    // The old master refuses the blocked pop, so the proxy knows that it has not run.
    switch_over(&fleet);
    assert_eq!(idle.line(&increment).as_integer(), Some(2));
    assert_eq!(proxy.connect().line("RPUSH list job").as_integer(), Some(1));
    assert_eq!(last_element(&mut consumer), "job");
    // A new proxy has seen neither the cursors nor the switchover.
    let other_proxy = Proxy::before(&fleet, "");
    for scan in scans {
        let mut wires = [other_proxy.connect(), proxy.connect()];
        wires.iter_mut().for_each(|wire| assert!(wire.line("SELECT 2").is_ok()));
        scan.finish(&mut wires);
    }
    assert_eq!(idle.line("WAIT 2 0").as_integer(), Some(2));

    consumer.send_raw(b"BLPOP list 0\r\n");
    let master = fleet.master().unwrap();
    fleet.wait("both clients block again", DEADLINE, || is_blocked(master, "2"));
    let replicas: Vec<u16> =
        fleet.data.iter().map(|server| server.port).filter(|&port| port != master).collect();
    fleet.await_sync_set(&replicas);
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    assert_eq!(idle.line("GET counter").as_str(), Some("2"));
    assert_eq!(consumer.rest(), b"", "an error would claim that the pop has not run");
    assert_eq!(idle.line(&increment).as_integer(), Some(3));
    assert_eq!(queued.line("EXEC").as_array().unwrap()[0].as_integer(), Some(1));
    queued.line("XADD stream 1-1 field value");
    assert_eq!(last_element(&mut reader), "value");
    assert_eq!(subscriber.rest(), b"", "only a closed connection shows that messages may be missing");
}

/// The last string in the next reply, at any depth.
#[track_caller]
fn last_element(wire: &mut Wire) -> String {
    let reply = wire.next().expect("the connection is kept");
    let last = std::iter::successors(Some(&reply), |reply| reply.as_array()?.last()).last().unwrap();
    last.as_str().unwrap_or_else(|| panic!("{reply:?}")).to_owned()
}
