//! With `tls-peers`, a sentinel accepts peers only over TLS, on any port.

use super::one::sentinel;
use crate::support::{Authority, Pair, eventually, free_ports};
use std::fs;
use std::sync::Arc;
use vedette::base::model::Address;
use vedette::io::net::tls::{ClientPems, Connector};
use vedette::sentinel::io::peer_link::handshake::ANYONE;
use vedette::sentinel::io::peer_link::{
    HandshakeError, PeerIdentity, PeerTransport, Secret, connect, id_of_asker,
};

/// Connects as a sentinel without a fleet, which any sentinel accepts.
fn connect_as_peer(port: u16, tls: Option<Connector>) -> Result<(), HandshakeError> {
    let transport = PeerTransport { tls: tls.map(Arc::new), ..PeerTransport::plain() };
    let identity = PeerIdentity {
        cluster: String::new(),
        id: id_of_asker(7),
        uuid: "newcomer".to_owned(),
        run_id: "newcomer".to_owned(),
        address: None,
        log_version: vedette::sentinel::ledger::decision::LOG_VERSION,
    };
    let at = Address::new("127.0.0.1", port);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(connect(&at, &transport, &identity, &Secret::none(), ANYONE, &|_| Ok(()))).map(drop)
}

/// Asserts that a peer with this certificate is accepted on this port.
pub fn assert_tls_peer_accepted(port: u16, ca: &Authority, own: &Pair) {
    let read = |path| fs::read(path).unwrap();
    let pems = ClientPems {
        ca: read(&ca.ca),
        identity: Some((read(&own.certificate), read(&own.key))),
        rules: Default::default(),
    };
    // A busy sentinel may take longer than a peer waits.
    eventually("a TLS peer is accepted", || {
        connect_as_peer(port, Some(Connector::new(&pems, None).unwrap())).is_ok()
    });
}

/// Asserts that the same peer is disconnected without TLS.
pub fn assert_plaintext_peer_rejected(port: u16) {
    eventually("a plaintext peer is disconnected", || match connect_as_peer(port, None) {
        Ok(()) => panic!("port {port} accepted a plaintext peer"),
        Err(HandshakeError::Io(_)) => true,
        Err(HandshakeError::Timeout) => false,
        Err(error) => panic!("port {port} replied to a plaintext peer: {error}"),
    });
}

#[test]
fn plaintext_port_is_for_clients_only() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (own, ports) = (ca.issue("s"), free_ports(2));
    let text = format!(
        "tls-port: {}\ntls-cert-file: {}\ntls-key-file: {}\ntls-ca-cert-file: {}\ntls-peers: yes\n",
        ports[1],
        own.certificate.display(),
        own.key.display(),
        ca.ca.display(),
    );
    let one = sentinel(dir.path(), 1, &ports[..1], &text);
    eventually("clients are answered", || one.ask(&["PING"]).is_some_and(|reply| reply.error().is_none()));
    assert_tls_peer_accepted(ports[1], &ca, &ca.issue("peer"));
    assert_plaintext_peer_rejected(one.port);
    one.await_log("it connected in plain text and this sentinel requires TLS");
}

#[test]
fn stalled_peer_handshakes_do_not_keep_a_peer_out() {
    let dir = tempfile::tempdir().unwrap();
    let one = sentinel(dir.path(), 1, &free_ports(1), "");
    eventually("a peer is accepted after each new group of stalled handshakes", || {
        let mut stalled: Vec<_> =
            (0..40).filter_map(|_| crate::support::Wire::try_connect(one.port)).collect();
        stalled.iter_mut().for_each(|wire| _ = wire.try_send_raw(&[0]));
        let is_accepted = one.ask(&["PING"]).is_some() && connect_as_peer(one.port, None).is_ok();
        // The newest must still be open, or the peer may only have found a slot that an earlier group released.
        let is_open = |wire: &mut crate::support::Wire| !wire.drain(std::time::Duration::from_millis(10)).1;
        is_accepted && stalled.len() == 40 && stalled[20..].iter_mut().all(is_open)
    });
}
