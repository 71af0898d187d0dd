//! `vedette health` against servers and sentinels.

use super::Setup;
use crate::support::{Authority, all_threads_stopped, free_port, redis_cli};

#[test]
fn readiness_follows_supervision_with_tls_and_passwords_from_variables() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let pair = authority.issue("host");
    let secure = |setup: Setup, kind: &str| {
        let (port, name) = (setup.port, |key: &str| format!("VEDETTE_{kind}_{key}"));
        setup
            .set(&name("PORT"), 0)
            .set(&name("TLS_PORT"), port)
            .set(&name("TLS_CERT"), std::fs::read_to_string(&pair.certificate).unwrap())
            .set(&name("TLS_KEY"), std::fs::read_to_string(&pair.key).unwrap())
            .set(&name("TLS_CA_CERT"), std::fs::read_to_string(&authority.ca).unwrap())
            .set(&name("TLS_REPLICATION"), "yes")
            .set(&name("REQUIREPASS"), "secret")
    };
    let port = free_port();
    let server = |setup| secure(setup, "SERVER").set("VEDETTE_SERVER_MASTERAUTH", "secret");
    let master = server(Setup::new().server_at(port, port));
    master.expect("health server", 1, "does not answer");
    let invalid = format!("health --timeout 60 --fallback 127.0.0.1:{port} server --hz often");
    master.expect(&invalid, 1, "does not answer");
    let master = master.start("server");
    master.expect(&invalid, 0, "alive");
    master.expect(&format!("{invalid} --ready"), 2, "hz");
    let replica = server(Setup::server(port)).start("server");
    replica.expect("health --timeout 60 server", 0, "alive");
    replica.expect("health --timeout 60 server --hz 10 --ready", 1, "not ready");
    let sentinel = secure(Setup::sentinel(port), "SENTINEL")
        .set("VEDETTE_SENTINEL_TLS_PEERS", "yes")
        .set("VEDETTE_SENTINEL_MASTERS__0__AUTH_PASS", "secret")
        .start("sentinel");
    sentinel.until_ready("sentinel");
    master.until_ready("server");
    replica.until_ready("server");
    replica.expect(
        "health --timeout 60 server --ready --replica-announce-port 1",
        1,
        "is not in the sync set",
    );
    master.expect(
        "health --timeout 60 server --ready --requirepass x --masterauth x",
        1,
        "no configured password",
    );

    // The proxy logs in to the sentinel over TLS, and the client's TLS passes through it.
    let setup = Setup::new().set("PASSWORD", "secret");
    let (flags, listen) = (authority.cli(Some(&pair)), setup.port);
    let sentinel_flags =
        format!("-s 127.0.0.1:{} --password-file env:PASSWORD {}", sentinel.port, flags.join(" "));
    let proxy = setup.start(&format!("proxy m --listen 127.0.0.1:{listen} {sentinel_flags}"));
    proxy.until_ready(&format!("proxy 127.0.0.1:{listen}"));
    assert!(redis_cli(listen, &flags, &["PING"]).starts_with("NOAUTH"));

    drop(master);
    drop(sentinel);
    replica.expect("health --timeout 60 server --ready", 1, "not ready");
    replica.expect("health --timeout 60 server", 0, "alive");
}

#[test]
fn a_sentinel_without_a_majority_is_alive_but_not_ready() {
    let setup = Setup::sentinel(free_port());
    let peers = format!("1=127.0.0.1:{},2=127.0.0.1:{}", setup.port, free_port());
    let sentinel = setup.set("VEDETTE_SENTINEL_PEERS", peers).start("sentinel");
    sentinel.expect("health --timeout 60 sentinel", 0, "alive");
    sentinel.expect("health --timeout 60 sentinel --ready", 1, "not ready");
    sentinel.signal("-STOP");
    sentinel.until("it is stopped", || all_threads_stopped(sentinel.child.id()));
    sentinel.expect("health --timeout 1 sentinel", 1, "no answer within 1 s");
}

#[test]
fn a_server_with_only_a_unix_socket_is_probed_there() {
    let setup = Setup::new();
    let port = setup.port;
    let server = setup.set("VEDETTE_SERVER_UNIXSOCKET", "socket").start(&format!("server --port {port}"));
    server.expect("health --timeout 60 server --port 0", 0, "socket answers");
}
