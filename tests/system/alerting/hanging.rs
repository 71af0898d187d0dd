//! A receiver that accepts connections but never responds must not delay a failover or other receivers.

use super::receiver::Receiver;
use super::tools::PATIENCE;
use crate::support::Wire;
use crate::support::fleet::Fleet;
use std::net::TcpListener;

#[test]
fn hung_receiver_delays_neither_failover_nor_other_receivers() {
    let receiver = Receiver::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let silent_port = silent.local_addr().unwrap().port();
    let extra = format!(
        "webhooks:\n  - {{ name: silent, url: \"http://127.0.0.1:{silent_port}/\", severity: notice }}\n  - {{ name: ops, url: \"http://127.0.0.1:{}/\", severity: notice }}\n",
        receiver.port
    );
    let mut fleet = Fleet::builder().nodes(2).extra(extra).start();
    // Keep the connections open so that the sender keeps waiting.
    let mut held = Vec::new();
    fleet.wait("the sentinel connects to the silent receiver", PATIENCE, || {
        held.extend(silent.accept().ok());
        !held.is_empty()
    });
    let old = fleet.master().unwrap();
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (new, _) = fleet.await_switch(old, PATIENCE);
    fleet.write(new, &["SET", "k", "v"]);
    fleet.wait("the other receiver gets +switch-master", PATIENCE, || {
        receiver.requests().iter().any(|got| got.event["type"] == "+switch-master")
    });
    // The first event is still in flight or being retried. None may count as delivered.
    fleet.wait("events for the silent receiver are still pending", PATIENCE, || {
        let status = Wire::once(fleet.sentinels[fleet.leader()].port, &["SENTINEL", "STATUS"]);
        let status = status.as_ref().and_then(|reply| reply.as_str()).unwrap_or_default();
        let status: serde_json::Value = serde_json::from_str(status).unwrap_or_default();
        let mut hooks = status["webhooks"].as_array().into_iter().flatten();
        hooks.any(|hook| hook["name"] == "silent" && hook["pending"].as_u64() > Some(0))
    });
}
