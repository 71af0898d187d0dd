//! `vedette proxy --replicas` in front of real servers and a sentinel.

use super::proxy::{server_port, start_master, start_proxy};
use super::{Daemon, Setup};
use crate::support::{Process, all_threads_stopped, send_signal};

fn until_reads_go_to(proxy: &Daemon, port: u16) {
    proxy.until("reads go to the server", || server_port(&mut proxy.connect()) == Some(port));
}

#[test]
fn prefers_its_zone_then_another_replica_then_the_master() {
    let master = start_master();
    let replica =
        |zone| Setup::server(master.port).set("VEDETTE_SERVER_AVAILABILITY_ZONE", zone).start("server");
    let far = replica("far");
    let sentinel = Setup::sentinel(master.port).start("sentinel");
    let proxy = start_proxy(sentinel.port, "--replicas --zone near --wait 60");
    until_reads_go_to(&proxy, far.port);
    let (mut idle, mut blocked) = (proxy.connect(), proxy.connect());
    assert!(server_port(&mut idle).is_some());
    blocked.send(&["XREAD", "BLOCK", "0", "STREAMS", "stream", "0"]).unwrap();

    let near = replica("near");
    assert_eq!(idle.rest(), b"");
    until_reads_go_to(&proxy, near.port);
    master.connect().line("XADD stream * field value");
    assert!(blocked.next().unwrap().as_array().is_some());
    assert_eq!(blocked.rest(), b"");

    drop((near, far));
    assert_eq!(server_port(&mut proxy.connect()), Some(master.port));
}

#[test]
fn spreads_over_stock_replicas_and_skips_those_that_hang_or_are_full() {
    let master = Process::redis(&["--repl-diskless-sync-delay", "0"]);
    let [hung, full] =
        [(); 2].map(|()| Process::redis(&["--replicaof", "127.0.0.1", &master.port.to_string()]));
    let sentinel = Setup::sentinel(master.port)
        .set("VEDETTE_SENTINEL_MASTERS__0__DOWN_AFTER_MILLISECONDS", 2000)
        .start("sentinel");
    let proxy = start_proxy(sentinel.port, "--replicas --zone= --wait 60");
    until_reads_go_to(&proxy, full.port);
    let mut reader = proxy.connect();
    proxy.until("the other replica is used too", || {
        reader = proxy.connect();
        server_port(&mut reader) == Some(hung.port)
    });

    assert!(full.connect().line("CONFIG SET maxclients 1").is_ok());
    assert!(send_signal("-STOP", hung.pid()));
    proxy.until("the replica hangs", || all_threads_stopped(hung.pid()));
    assert_eq!(server_port(&mut proxy.connect()), Some(master.port));
    assert_eq!(reader.rest(), b"");
}

#[test]
fn refuses_options_that_would_have_no_effect() {
    let setup = Setup::new();
    let proxy = format!("proxy m --listen 127.0.0.1:{0} -s 127.0.0.1:{0}", setup.port);
    setup.expect(&format!("{proxy} --zone a"), 2, "--zone needs --replicas");
    setup.expect(&format!("{proxy} --replicas --mode transparent"), 2, "--replicas needs --mode relay");
}
