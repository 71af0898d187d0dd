//! `vedette proxy` in front of real servers and sentinels.

use super::{Daemon, Setup};
use crate::security::flat;
use crate::support::{Wire, external, free_port, require};

pub(super) fn start_proxy(sentinel: u16, more: &str) -> Daemon {
    let setup = Setup::new();
    let sentinels = format!("127.0.0.1:{},localhost:{sentinel}", free_port());
    let args = format!("proxy m --listen 127.0.0.1:{} -s {sentinels} {more}", setup.port);
    setup.start(&args)
}

pub(super) fn start_master() -> Daemon {
    let port = free_port();
    Setup::new().server_at(port, port).start("server")
}

pub(super) fn server_port(wire: &mut Wire) -> Option<u16> {
    flat(&wire.try_ask(&["CONFIG", "GET", "port"])?).split(' ').nth(1)?.parse().ok()
}

#[test]
fn follows_a_failover_and_outlasts_the_sentinels() {
    let master = start_master();
    let replica = Setup::server(master.port).start("server");
    let sentinel = Setup::sentinel(master.port);
    let proxy = start_proxy(sentinel.port, "--wait 60");
    let mut impatient = proxy.connect();
    impatient.send(&["SET", "abandoned", "1"]).unwrap();
    impatient.close();
    let probe = format!("health --timeout 60 proxy 127.0.0.1:{}", proxy.port);
    proxy.expect(&probe, 0, "alive");
    proxy.expect(&format!("{probe} --ready"), 1, "no master is known");

    // This connection is held until a sentinel names the master.
    let mut first = proxy.connect();
    let value = "x".repeat(200_000);
    first.send(&["SET", "key", &value]).unwrap();
    let sentinel = sentinel.start("sentinel");
    assert!(first.next().unwrap().is_ok());
    assert_eq!(server_port(&mut first), Some(master.port));
    replica.until_ready("server");
    assert_eq!(first.line("EXISTS abandoned").as_integer(), Some(0));

    drop(master);
    assert_eq!(first.try_ask(&["PING"]), None);
    let mut second = proxy.connect();
    assert_eq!(server_port(&mut second), Some(replica.port));
    assert_eq!(flat(&second.line("GET key")), value);

    let address = format!("sentinel localhost:{}: connection", sentinel.port);
    let losses = proxy.read("log").matches(&address).count();
    drop(sentinel);
    proxy.until("the loss is noticed", || proxy.read("log").matches(&address).count() > losses);
    assert_eq!(server_port(&mut second), Some(replica.port));
    assert_eq!(server_port(&mut proxy.connect()), Some(replica.port));
}

#[test]
fn delivers_the_replies_of_a_replaced_master_and_then_closes() {
    let (old, new) = (crate::support::Process::redis(&[]), crate::support::Process::redis(&[]));
    let sentinel = Setup::sentinel(old.port).start("sentinel");
    let proxy = start_proxy(sentinel.port, "--wait 60");
    let (mut idle, mut busy) = (proxy.connect(), proxy.connect());
    assert_eq!(server_port(&mut idle), Some(old.port));
    // The reply is larger than the socket buffers, so it is still in flight when the master changes.
    assert_eq!(busy.line("SETRANGE key 29999999 x").as_integer(), Some(30_000_000));
    busy.send(&["GET", "key"]).unwrap();
    proxy.until("the request has reached the master", || {
        flat(&old.connect().line("INFO commandstats")).contains("cmdstat_get:")
    });
    let mut admin = sentinel.connect();
    assert!(admin.line("SENTINEL REMOVE m").is_ok());
    assert!(admin.line(&format!("SENTINEL MONITOR m 127.0.0.1 {} 1", new.port)).is_ok());
    assert_eq!(idle.rest(), b"");
    busy.send(&["SET", "late", "1"]).unwrap();
    assert_eq!(busy.rest().len(), "$30000000\r\n\r\n".len() + 30_000_000);
    assert_eq!(old.connect().line("EXISTS late").as_integer(), Some(0));
    assert_eq!(server_port(&mut proxy.connect()), Some(new.port));
}

#[test]
fn limits_connections_and_drains_on_sigterm() {
    let master = start_master();
    let sentinel = Setup::sentinel(master.port).start("sentinel");
    master.until_ready("server");
    let mut proxy = start_proxy(sentinel.port, "--max-connections 3 --wait 60 --drain 60");
    let admitted = || {
        let mut wire = proxy.connect();
        proxy.until("a slot is free", || {
            wire = proxy.connect();
            server_port(&mut wire).is_some()
        });
        wire
    };
    let (mut idle, mut blocked, mut waiting) = (admitted(), admitted(), admitted());
    assert_eq!(proxy.connect().rest(), b"-ERR max number of clients reached\r\n");
    blocked.send(&["BLPOP", "queue", "0"]).unwrap();
    let id = waiting.line("CLIENT ID").as_integer().unwrap();
    waiting.send(&["WAIT", "1", "0"]).unwrap();
    let mut direct = master.connect();
    master.until("the clients block", || flat(&direct.line("INFO clients")).contains("blocked_clients:2"));
    proxy.signal("-TERM");
    assert_eq!(idle.rest(), b"");
    assert!(Wire::try_connect(proxy.port).is_none());
    direct.line("RPUSH queue job");
    assert_eq!(blocked.rest(), b"");
    assert_eq!(direct.line("LLEN queue").as_integer(), Some(1));
    direct.line(&format!("CLIENT UNBLOCK {id}"));
    assert_eq!(waiting.rest(), b":0\r\n");
    drop((idle, blocked, waiting));
    assert_eq!(proxy.child.wait().unwrap().code(), Some(0));
}

#[test]
fn gives_up_on_a_connection_without_a_master() {
    let proxy = start_proxy(free_port(), "--wait 1");
    let reads = start_proxy(free_port(), "--wait 1 --replicas");
    for proxy in [&proxy, &reads] {
        let mut client = proxy.connect();
        client.send(&["PING"]).unwrap();
        assert_eq!(client.rest(), b"");
        proxy.until_logged("no sentinel has named one");
    }
    let taken = format!("proxy m --listen 127.0.0.1:{} -s 127.0.0.1:{}", proxy.port, free_port());
    proxy.expect(&taken, 1, "choose another --listen");
}

/// Runs in a network namespace whose loopback device also has an address that is not a loopback address.
const PROTECTED_MODE: &str = r#"
set -u
ip link set lo up && ip address add 10.1.2.3/32 dev lo || exit 3
"$1" server --port 6379 --save "" 2>server.log &
server=$!
"$1" sentinel 2>sentinel.log &
sentinel=$!
"$1" proxy m --listen 0.0.0.0:7000 --wait 60 2>proxy.log &
trap "kill -9 $server $sentinel $!" EXIT
for try in $(seq 600); do "$1" health proxy --ready 127.0.0.1:7000 >/dev/null 2>&1 && break; sleep 0.1; done
echo "local: $(redis-cli -h 127.0.0.1 -p 7000 PING)"
echo "remote: $(redis-cli -h 10.1.2.3 -p 7000 PING)"
redis-cli CONFIG SET requirepass secret
echo "with a password: $(REDISCLI_AUTH=secret redis-cli -h 10.1.2.3 -p 7000 PING)"
"#;

#[test]
fn does_not_bypass_protected_mode() {
    require(&["bash", "ip", "redis-cli"]);
    let setup = Setup::sentinel(6379)
        .set("VEDETTE_SENTINEL_PORT", 26379)
        .set("VEDETTE_SENTINEL_PEERS", "1=127.0.0.1:26379")
        .set("VEDETTE_CLI_CONFIG", "");
    let output = external("unshare")
        .args([
            "--map-root-user",
            "--net",
            "bash",
            "-c",
            PROTECTED_MODE,
            "bash",
            env!("CARGO_BIN_EXE_vedette"),
        ])
        .current_dir(setup.dir.path())
        .envs(setup.variables.iter().cloned())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for expected in ["local: PONG", "remote: DENIED", "with a password: PONG"] {
        assert!(text.contains(expected), "{output:?}\n{}", setup.read("proxy.log"));
    }
}
