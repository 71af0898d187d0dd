//! Cloud metadata addresses receive no webhooks. Only the pure classification is called; nothing is dialled.

use std::net::{IpAddr, SocketAddr};
use vedette::monitoring::alerts::Endpoint;
use vedette::monitoring::alerts::destination_guard::Host;

/// Whether the address is accepted as a literal, and as what a name resolves to under `allow-private`.
fn accepted(address: &str) -> (bool, bool) {
    let ip: IpAddr = address.parse().unwrap();
    let literal = Endpoint::parse(&format!("http://{}/", SocketAddr::new(ip, 80)));
    (literal.is_ok(), Host::Name("hook.example".into()).admits(ip, true).is_ok())
}

#[test]
fn metadata_addresses_are_refused_and_their_neighbours_are_not() {
    for address in [
        "169.254.169.254",
        "100.100.100.200",
        "168.63.129.16",
        "192.0.0.192",
        "fd00:ec2::254",
        "fd00:ec2::23",
        "fd20:ce::254",
        "fd00:c1::a9fe:a9fe",
        "fd00:a9fe:a9fe::1",
        "fd00:42::42",
        "::ffff:100.100.100.200",
        "64:ff9b::168.63.129.16",
    ] {
        assert_eq!(accepted(address), (false, false), "{address}");
    }
    for address in ["100.100.100.201", "100.64.0.1", "fd00::1", "fd00:42::43", "10.0.0.1"] {
        assert_eq!(accepted(address), (true, true), "{address}");
    }
}
