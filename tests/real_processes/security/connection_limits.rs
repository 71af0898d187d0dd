//! Limits on new connections must not keep out valid clients.

use super::one::sentinel;
use crate::support::{Process, Wire, eventually, free_ports};
use std::time::Duration;

#[test]
fn pool_that_connects_before_it_logs_in_is_served() {
    let server = Process::vedette(&["--requirepass", "secret", "--maxclients", "100"]);
    let mut pool: Vec<Wire> = (0..90).map(|_| server.connect()).collect();
    for wire in pool.iter_mut().rev() {
        assert!(wire.line("AUTH secret").is_ok());
    }
}

#[test]
fn idle_connections_in_every_slot_do_not_keep_a_client_out() {
    let server = Process::vedette(&["--requirepass", "secret", "--maxclients", "20", "--io-threads", "1"]);
    let _idle: Vec<Wire> = (0..40).map(|_| server.connect()).collect();
    let mut wire = server.connect();
    assert!(wire.line("AUTH secret").is_ok());
    assert!(!wire.line("INFO stats").as_str().unwrap().contains("rejected_connections:0\r"));
}

#[test]
fn keep_alive_clients_in_every_http_slot_do_not_block_a_health_check() {
    const REQUEST: &[u8] = b"HEAD /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let one = sentinel(dir.path(), 1, &ports[..1], &format!("http: 127.0.0.1:{}\n", ports[1]));
    one.await_log("sentinel starts");
    let mut pollers: Vec<Wire> = (0..256).map(|_| Wire::connect(ports[1])).collect();
    let mut check = Wire::connect(ports[1]);
    check.send_raw(REQUEST);
    eventually("the health check is answered", || {
        pollers.iter_mut().for_each(|poller| _ = poller.try_send_raw(REQUEST));
        check.bytes_until_silent_for(Duration::from_millis(300)).starts_with(b"HTTP/1.1 ")
    });
}
