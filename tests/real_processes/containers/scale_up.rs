//! A server that is added after the initial master has become a replica.

use super::Setup;

#[test]
fn configured_server_joins_through_a_replica() {
    let first = Setup::new();
    let initial = first.port;
    let first = first.server_at(initial, initial).start("server");
    let second = Setup::server(initial).start("server");
    let mut sentinel = Setup::sentinel(initial).start("sentinel");
    second.until_ready("server");
    sentinel.expect(&format!("failover m --sentinel 127.0.0.1:{}", sentinel.port), 0, "switched over");
    first.until_ready("server");

    let added = Setup::server(initial).start("server");
    let unlisted = Setup::server(initial).start("server");
    added.until_logged("full resynchronization done");
    unlisted.until_logged("full resynchronization done");
    // A scale-up restarts the sentinels with a longer list of servers.
    let setup = std::mem::replace(&mut sentinel.setup, Setup::new());
    drop(sentinel);
    let listed = format!("127.0.0.1:{}", added.port);
    let _sentinel = setup.set("VEDETTE_SENTINEL_MASTERS__0__REPLICAS", listed).start("sentinel");

    added.until_ready("server");
    added.expect("health --timeout 60 server --ready", 0, &format!("replica of 127.0.0.1:{}", second.port));
    unlisted.expect("health --timeout 60 server --ready", 1, "no sentinel supervises it");
}
