//! Maintenance notifications of a proxy before real servers. `scripted/notifications.rs` covers their timing, and
//! `tests/lab/proxy/notifications.py` the libraries.

use super::support::{Proxy, group, sync_group};
use crate::security::flat;
use crate::support::fleet::{CLUSTER, Cluster, Data};
use crate::support::{Wire, eventually};
use rustix::process::Signal;
use vedette::base::resp::Reply;

const ON: &str = "CLIENT MAINT_NOTIFICATIONS ON";

fn connect_notified(proxy: &Proxy, hello: &str) -> Wire {
    let mut wire = proxy.connect();
    assert_eq!(wire.line(hello).error(), None);
    assert!(wire.line(ON).is_ok());
    wire
}

#[track_caller]
fn expect_pause(wire: &mut Wire) {
    let push = wire.next().unwrap();
    assert!(matches!(&push, Reply::Push(items) if items[0].as_str() == Some("FAILING_OVER")), "{push:?}");
}

/// Returns the names of the pushes before the next reply, and that reply.
fn read_reply(wire: &mut Wire) -> (Vec<String>, String) {
    let mut names = Vec::new();
    loop {
        match wire.next().expect("the connection is open") {
            Reply::Push(items) => names.push(items[0].as_str().unwrap().to_owned()),
            reply => return (names, flat(&reply).trim().to_owned()),
        }
    }
}

/// A slow machine can renew the pause, or delay a reply enough for one.
#[track_caller]
fn expect_reply(wire: &mut Wire, is_paused: bool, expected: &str) {
    let (names, reply) = read_reply(wire);
    let alternating = ["FAILING_OVER", "FAILED_OVER"].into_iter().cycle().skip(usize::from(is_paused));
    assert!(alternating.zip(&names).all(|(wanted, name)| wanted == name), "{names:?}");
    assert_eq!((names.len() % 2 == 1, &*reply), (is_paused, expected), "{names:?}");
}

#[test]
fn a_write_that_waits_for_replicas_is_announced_only_to_a_client_that_asked() {
    let fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    let (mut notified, mut other) = (connect_notified(&proxy, "HELLO 3"), proxy.connect());
    other.line("HELLO 3");
    let master = fleet.master().unwrap();
    let replicas = || fleet.data.iter().filter(|server| server.port != master);
    replicas().for_each(|server| server.stop());
    other.send_raw(b"INCR other\r\n");
    notified.send_raw(b"INCR n\r\n");
    expect_pause(&mut notified);
    replicas().for_each(|server| server.resume());
    expect_reply(&mut notified, true, "1");
    assert_eq!(other.next().unwrap().as_integer(), Some(1));
}

#[test]
fn stock_servers_need_neither_the_command_nor_the_right_to_it() {
    let fleet = group("async").data(Data::Stock).down_after_ms(120_000).start();
    let proxy = Proxy::before(&fleet, "");
    let master = &fleet.data[fleet.index_of(fleet.master().unwrap())];
    assert!(Wire::connect(master.port).line("ACL SETUSER app on >secret ~* +@read +@write").is_ok());
    let mut wire = connect_notified(&proxy, "HELLO 3 AUTH app secret");
    master.stop();
    wire.send_raw(b"INCR n\r\n");
    expect_pause(&mut wire);
    master.resume();
    expect_reply(&mut wire, true, "1");
    assert_eq!(Wire::connect(master.port).line("ACL LOG").as_array(), Some(&[][..]));
}

#[test]
fn the_request_needs_a_login_and_resp3() {
    let fleet = group("async").nodes(2).start();
    let proxy = Proxy::before(&fleet, "");
    let mut admin = proxy.connect();
    assert!(admin.line(ON).error().unwrap().contains("need RESP3"));
    assert!(admin.line("CONFIG SET requirepass secret").is_ok());
    let mut wire = proxy.connect();
    assert!(wire.line(ON).error().unwrap().starts_with("NOAUTH"));
    assert_eq!(wire.line("HELLO 3 AUTH default secret").error(), None);
    assert_eq!(wire.line(&format!("{ON} moving-endpoint-type")).error(), Some("ERR syntax error"));
    assert!(wire.line(&format!("{ON} moving-endpoint-type internal-ip")).is_ok());
}

#[test]
fn a_cluster_announces_only_the_requests_for_its_paused_shard() {
    let fleet = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    let mut wire = connect_notified(&proxy, "HELLO 3");
    // The key `b` is on the first shard, and `a` on the second.
    let mut second = Wire::connect(fleet.master(&fleet.layout()[1].0));
    assert!(second.line("CLIENT PAUSE 600000 WRITE").is_ok());
    wire.send_raw(b"INCR b\r\n");
    expect_reply(&mut wire, false, "1");
    wire.send_raw(b"MSET b 5 a 6\r\nMGET b a\r\n");
    expect_pause(&mut wire);
    assert!(second.line("CLIENT UNPAUSE").is_ok());
    expect_reply(&mut wire, true, "OK");
    expect_reply(&mut wire, false, "5 6");
}

#[test]
fn a_stopping_proxy_sends_moving_once_its_port_is_closed() {
    let fleet = group("async").nodes(2).start();
    let mut proxy = Proxy::before(&fleet, "--drain 120");
    let (mut busy, mut idle) = (connect_notified(&proxy, "HELLO 3"), connect_notified(&proxy, "HELLO 3"));
    // A drain waits for the rest of a request, so the connection is still open when the port has closed.
    busy.send_raw(b"ECHO ");
    proxy.daemon.signal(Signal::TERM);
    eventually("the port is closed", || {
        busy.send_raw(b" ");
        Wire::try_connect(proxy.port).is_none()
    });
    assert_eq!(idle.rest(), b"");
    busy.send_raw(b"last\r\n");
    let (names, reply) = read_reply(&mut busy);
    assert_eq!((&*names[0], &*reply), ("MOVING", "last"));
    drop((busy, idle));
    assert!(proxy.daemon.wait().success());
}
