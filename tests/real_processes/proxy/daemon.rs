//! The proxy process: options, TLS, client addresses, limits, metrics, dead links and the drain.

use super::support::{Proxy, group};
use crate::security::flat;
use crate::support::fleet::{Builder, Daemon, GROUP, info_field};
use crate::support::{
    Authority, Ended, Wire, eventually, external, free_port, redis_cli, require, spawn_vedette, vedette,
};
use rustix::process::Signal;
use std::fs;

fn one_server() -> Builder {
    group("async").nodes(1)
}

fn run(args: &str) -> Ended {
    Ended::of(spawn_vedette(args.split_whitespace()))
}

fn probe(proxy: &Proxy, flags: &str) -> Option<i32> {
    run(&format!("health --timeout 60 proxy {flags} 127.0.0.1:{}", proxy.port)).code
}

/// A proxy's `--http` port.
struct Http(u16);

impl Http {
    fn flag(&self) -> String {
        format!("--http 127.0.0.1:{}", self.0)
    }

    fn get(&self, path: &str) -> String {
        let mut wire = Wire::connect(self.0);
        wire.send_raw(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes());
        String::from_utf8(wire.rest()).unwrap()
    }

    fn status(&self, path: &str) -> u16 {
        self.get(path).split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn metric(&self, name: &str) -> u64 {
        let text = self.get("/metrics");
        let mut lines = text.lines().map(|line| line.trim_start_matches("vedette_proxy_"));
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    #[track_caller]
    fn await_metric(&self, name: &str, value: u64) {
        eventually(&format!("{name} is {value}"), || self.metric(name) == value);
    }
}

#[test]
fn wrong_options_are_named() {
    let listen = format!("127.0.0.1:{}", free_port());
    for (flags, code, text) in [
        ("--threads 2", 2, "--threads needs --mode transparent"),
        ("--listen-cert c --listen-key k", 2, "--listen-cert needs --mode transparent"),
        ("--cacert missing", 2, "--tls"),
        ("--mode transparent --threads 0", 2, "--threads"),
        ("--mode transparent --listen-ca missing", 2, "--listen-cert"),
        ("--mode transparent --listen-cert missing --listen-key k", 2, "cannot read missing"),
        ("--mode transparent --server-tls", 2, "--server-tls needs --cacert"),
        ("--mode transparent --server-tls --cacert missing", 2, "cannot read missing"),
        ("--mode transparent --server-password-file missing", 2, "--server-password-file"),
        (&format!("--mode transparent --http {listen}"), 1, "choose another --http"),
    ] {
        let ended = run(&format!("proxy m --listen {listen} -s {listen} {flags}"));
        assert!(ended.code == Some(code) && ended.stderr.contains(text), "{flags}: {ended:?}");
    }
}

#[test]
fn a_low_descriptor_limit_lowers_the_client_limit() {
    let (dir, port, http) = (tempfile::tempdir().unwrap(), free_port(), Http(free_port()));
    let flags = format!("--threads 1 --listen 127.0.0.1:{port} -s 127.0.0.1:{} {}", free_port(), http.flag());
    let script = format!("ulimit -n 183 && exec \"$0\" proxy m --mode transparent {flags}");
    let args = vec!["-c".to_owned(), script, vedette().display().to_string()];
    let proxy = Daemon::new("proxy".into(), port, "sh".into(), args, dir.path().join("log")).started();
    proxy.await_log("allows only 10 connections");
    proxy.await_log("proxy listens on");
    let _admitted: Vec<Wire> = (0..10).map(|_| Wire::connect(port)).collect();
    http.await_metric("clients", 10);
    assert_eq!(Wire::connect(port).rest(), b"-ERR max number of clients reached\r\n");
    assert_eq!(http.metric("clients_refused_total{reason=\"max_connections\"}"), 1);
}

#[test]
fn sentinels_that_cli_yaml_lacks_are_found_without_a_further_permission() {
    let (fleet, dir) = (one_server().sentinels(3).start(), tempfile::tempdir().unwrap());
    let (port, http, file) = (free_port(), Http(free_port()), dir.path().join("cli.yaml"));
    fs::write(&file, format!("sentinels: [\"127.0.0.1:{}\"]\n", fleet.sentinels[0].port)).unwrap();
    let mut sentinel = Wire::connect(fleet.sentinels[0].port);
    assert_eq!(flat(&sentinel.line("ACL SETUSER default -sentinel|peers -sentinel|sentinels")), "OK");
    let line = format!("proxy {GROUP} --mode transparent --listen 127.0.0.1:{port} {}", http.flag());
    let mut args = vec![format!("VEDETTE_CLI_CONFIG={}", file.display()), vedette().display().to_string()];
    args.extend(line.split(' ').map(str::to_owned));
    let proxy = Daemon::new("proxy".into(), port, "env".into(), args, dir.path().join("log")).started();
    proxy.await_log("proxy listens on");
    http.await_metric("sentinels_reachable", 3);
    assert_eq!(flat(&sentinel.line("ACL LOG")), "");
}

#[test]
fn waits_for_the_sentinels_outlasts_them_and_drains() {
    let (mut fleet, http) = (one_server().start(), Http(free_port()));
    let master = fleet.data[0].port;
    fleet.sentinels[0].stop();
    let mut proxy = Proxy::before(&fleet, &format!("--threads 2 --drain 60 {}", http.flag()));
    assert_eq!([probe(&proxy, ""), probe(&proxy, "--ready")], [Some(0), Some(1)]);
    assert_eq!([http.status("/healthz"), http.status("/readyz"), http.status("/")], [200, 503, 404]);
    let mut idle = proxy.connect();
    idle.send(&["INCR", "count"]).unwrap();
    fleet.sentinels[0].resume();
    assert_eq!(idle.next().unwrap().as_integer(), Some(1));
    assert_eq!((probe(&proxy, "--ready"), http.status("/readyz")), (Some(0), 200));

    fleet.sentinels[0].kill();
    http.await_metric("sentinels_reachable", 0);
    proxy.daemon.signal(Signal::HUP);
    assert_eq!(flat(&proxy.connect().line("GET count")), "1");
    fleet.sentinels[0].start();
    http.await_metric("sentinels_reachable", 1);

    let mut blocked = proxy.connect();
    blocked.send(&["BLPOP", "queue", "0"]).unwrap();
    eventually("the client blocks", || info_field(master, "blocked_clients").as_deref() == Some("1"));
    for (name, value) in [("clients", 2), ("server_connections", 2), ("shards", 1), ("requests_total", 3)] {
        http.await_metric(name, value);
    }
    let mut unused = proxy.connect();
    let mut writer = proxy.connect();
    fleet.write(master, &["CLIENT", "PAUSE", "60000", "WRITE"]);
    writer.send(&["INCR", "count"]).unwrap();
    http.await_metric("requests_total", 4);
    http.await_metric("clients", 4);
    proxy.daemon.signal(Signal::TERM);
    assert_eq!((unused.rest(), idle.rest()), (vec![], vec![]));
    assert!(Wire::try_connect(proxy.port).is_none());
    assert_eq!([http.status("/healthz"), http.status("/readyz")], [200, 503]);
    assert_eq!(blocked.rest(), b"");
    fleet.write(master, &["CLIENT", "UNPAUSE"]);
    assert_eq!(writer.rest(), b":2\r\n");
    assert_eq!(proxy.daemon.wait().code(), Some(0));
    assert!(!proxy.daemon.log().contains("requests in progress"));
}

#[test]
fn a_stop_cancels_a_blocked_command_before_it_closes_other_connections() {
    let fleet = one_server().start();
    let master = fleet.data[0].port;
    for mode in ["transparent", "relay"] {
        let mut proxy = Proxy::before(&fleet, &format!("--mode {mode} --drain 60"));
        let (mut recorder, mut blocked) = (proxy.connect(), proxy.connect());
        assert_eq!(recorder.line("HDEL unacked job").as_integer(), Some(0));
        blocked.send(&["BRPOP", mode, "0"]).unwrap();
        eventually("the client blocks", || info_field(master, "blocked_clients").as_deref() == Some("1"));
        proxy.daemon.signal(Signal::TERM);
        assert_eq!(recorder.rest(), b"");
        fleet.write(master, &["LPUSH", mode, "job"]);
        assert_eq!(blocked.rest(), b"", "{mode}");
        assert_eq!(Wire::connect(master).ask(&["LLEN", mode]).as_integer(), Some(1), "{mode}");
        drop((recorder, blocked));
        assert_eq!(proxy.daemon.wait().code(), Some(0));
    }
}

#[test]
fn the_relay_holds_clients_while_a_restarted_master_waits_for_its_role() {
    let mut fleet = group("async").nodes(2).append_only().start();
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
    fleet.write(master, &["SET", "key", "value"]);
    fleet.await_sync_set(&[replica]);
    let proxy = Proxy::before(&fleet, "--mode relay");
    // The replica may have later writes, so the sentinel cannot promote the master without it.
    fleet.sentinels[0].stop();
    fleet.data.iter_mut().for_each(Daemon::kill);
    fleet.data[0].start();
    fleet.sentinels[0].resume();
    proxy.daemon.await_log("the master has the replica role");
    let mut client = proxy.connect();
    client.send(&["ROLE"]).unwrap();
    assert!(client.is_silent_for(std::time::Duration::from_millis(200)));
    fleet.data[1].start();
    assert_eq!(client.next().unwrap().as_array().unwrap()[0].as_str(), Some("master"));
}

#[test]
fn a_proxy_that_is_cut_off_is_not_ready() {
    let mut fleet = one_server().start();
    let proxies = ["transparent", "relay"].map(|mode| Proxy::before(&fleet, &format!("--mode {mode}")));
    let await_readiness = |text: &str| {
        for proxy in &proxies {
            eventually(text, || {
                let ended = run(&format!("health --timeout 60 proxy --ready 127.0.0.1:{}", proxy.port));
                std::thread::sleep(std::time::Duration::from_millis(200));
                format!("{ended:?}").contains(text)
            });
        }
    };
    await_readiness("the proxy knows the master");
    fleet.sentinels[0].kill();
    fleet.data[0].kill();
    await_readiness("no master is reachable");
    assert_eq!(proxies.each_ref().map(|it| [probe(it, ""), probe(it, "--ready")]), [[Some(0), Some(1)]; 2]);
    fleet.data[0].start();
    await_readiness("the proxy knows the master");
}

#[test]
fn a_tls_client_beyond_the_limit_gets_the_reply() {
    let (dir, http) = (tempfile::tempdir().unwrap(), Http(free_port()));
    let authority = Authority::new(dir.path(), "outer");
    let own = authority.issue("listener");
    let files = format!("--listen-cert {} --listen-key {}", own.certificate.display(), own.key.display());
    let flags = format!("{files} --listen-allow-plaintext --max-connections 1 {}", http.flag());
    let proxy = Proxy::start(GROUP, &[free_port()], &flags);
    let _admitted = proxy.connect();
    http.await_metric("clients", 1);
    for client in [authority.cli(None), vec![]] {
        assert_eq!(redis_cli(proxy.port, &client, &["PING"]), "ERR max number of clients reached");
    }
}

#[test]
fn malformed_input_and_slow_readers_harm_no_other_client() {
    let (fleet, http) = (one_server().start(), Http(free_port()));
    let proxy = Proxy::before(&fleet, &format!("--threads 1 {}", http.flag()));
    let (mut other, mut direct) = (proxy.connect(), Wire::connect(fleet.data[0].port));
    let inputs = ["*x\r\n", "*1\r\n$-5\r\n", "*1\r\n$99999999999\r\n", "PING\r\n*1\r\n+a\r\n", "GET \"a\r\n"];
    for input in inputs {
        let [proxied, expected] = [proxy.port, fleet.data[0].port].map(|port| {
            let mut wire = Wire::connect(port);
            wire.send_raw(input.as_bytes());
            String::from_utf8(wire.rest()).unwrap()
        });
        assert!(
            proxied == expected && proxied.contains("Protocol error"),
            "{input:?}: {proxied:?}, {expected:?}"
        );
    }
    http.await_metric("clients_closed_total{reason=\"protocol_error\"}", inputs.len() as u64);
    proxy.daemon.await_log("closing the client 127.0.0.1:");

    const REPLIES: usize = 400;
    let value = "v".repeat(250_000);
    assert!(other.ask(&["SET", "large", &value]).is_ok());
    let resident = http.metric("process_resident_memory_bytes");
    let (mut slow, mut vanishing) = (proxy.connect(), proxy.connect());
    vanishing.send_raw("GET large\r\n".repeat(REPLIES).as_bytes());
    slow.send_raw(("GET large\r\n".repeat(REPLIES) + "QUIT\r\nSET late 1\r\n").as_bytes());
    // Each round trip takes at least 2 turns, in which a proxy without back-pressure would buffer more.
    for count in 1..=500 {
        assert_eq!(other.line("INCR count").as_integer(), Some(count));
    }
    let growth = http.metric("process_resident_memory_bytes").saturating_sub(resident);
    assert!(growth < 50 << 20, "{growth} bytes for clients that do not read");
    drop(vanishing);
    assert!(slow.rest() == (format!("$250000\r\n{value}\r\n").repeat(REPLIES) + "+OK\r\n").as_bytes());
    assert_eq!(direct.line("EXISTS late").as_integer(), Some(0));
    drop((slow, other));
    for name in ["clients", "plaintext_clients", "server_connections", "buffered_bytes"] {
        http.await_metric(name, 0);
    }
}

#[test]
fn uses_tls_on_both_sides_and_reloads_its_certificate() {
    let (dir, http) = (tempfile::tempdir().unwrap(), Http(free_port()));
    let [inner, outer, renewed] = ["inner", "outer", "renewed"].map(|name| Authority::new(dir.path(), name));
    let fleet = one_server().tls(&inner).start();
    let (own, client) = (outer.issue("listener"), outer.issue("client"));
    let flags = format!(
        "{} --server-tls --listen-cert {} --listen-key {}",
        inner.cli(Some(&inner.issue("proxy"))).join(" "),
        own.certificate.display(),
        own.key.display(),
    );
    let proxy = Proxy::before(&fleet, &format!("{flags} --listen-ca {} {}", outer.ca.display(), http.flag()));
    let trusting = |ca: &Authority, args: &[&str]| redis_cli(proxy.port, &ca.cli(Some(&client)), args);
    // Larger than the TLS buffers in both directions.
    let value = "v".repeat(100_000);
    assert_eq!(trusting(&outer, &["SET", "key", &value]), "OK");
    assert_eq!(trusting(&outer, &["SETRANGE", "key", "8000000", "end"]), "8000003");
    let stored = trusting(&outer, &["GET", "key"]);
    assert!(stored.len() == 8_000_003 && stored.starts_with(&value) && stored.ends_with("end"));
    assert_eq!(probe(&proxy, "--ready"), Some(0));
    for refused in [vec![], outer.cli(None)] {
        assert_ne!(redis_cli(proxy.port, &refused, &["PING"]), "PONG");
    }
    http.await_metric("clients_refused_total{reason=\"tls\"}", 2);

    fs::write(&own.key, "not a key").unwrap();
    proxy.daemon.signal(Signal::HUP);
    proxy.daemon.await_log("keeping the previous certificates");
    assert_eq!(trusting(&outer, &["PING"]), "PONG");
    renewed.issue("listener");
    proxy.daemon.await_log("new certificates loaded");
    assert_eq!(trusting(&renewed, &["PING"]), "PONG");

    let mixed = Proxy::before(&fleet, &format!("{flags} --listen-allow-plaintext"));
    for accepted in [vec![], renewed.cli(None)] {
        assert_eq!(redis_cli(mixed.port, &accepted, &["STRLEN", "key"]), "8000003");
    }
}

/// Starts a server, a sentinel and a proxy in a network namespace whose loopback device also has an address that
/// is not a loopback address.
const NAMESPACE: &str = r#"
set -u
ip link set lo up && ip address add 10.1.2.3/32 dev lo || exit 3
trap 'kill -9 $(jobs -p)' EXIT
retry() { for try in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; exit 4; }
remote() { timeout 60 redis-cli -h 10.1.2.3 -p 7000 "$@"; }
echo first-secret >password
"$@" --port 6379 --save "" >server.log 2>&1 &
"$0" sentinel --config sentinel.yaml 2>sentinel.log &
"$0" proxy $GROUP --mode transparent --listen 0.0.0.0:7000 -s 127.0.0.1:26379 --wait 60 \
    --server-user proxy --server-password-file password 2>proxy.log &
retry "$0" health proxy --ready 127.0.0.1:7000
echo "local: $(redis-cli -p 7000 SET key value)"
echo "remote: $(remote DEL key)"
"#;

/// Runs `script` after [`NAMESPACE`], and requires each of the `expected` texts in the output.
fn check_in_namespace(server: &[&str], script: &str, expected: &[&str]) {
    require(&["bash", "ip", "redis-cli"]);
    let dir = tempfile::tempdir().unwrap();
    let config = format!(
        "id: 1\ndir: state\npeers: [{{ id: 1, address: '127.0.0.1:26379' }}]\n\
         masters: [{{ name: {GROUP}, address: '127.0.0.1:6379', quorum: 1 }}]\n"
    );
    fs::write(dir.path().join("sentinel.yaml"), config).unwrap();
    let output = external("unshare")
        .args(["--map-root-user", "--net", "bash", "-c", &format!("{NAMESPACE}{script}")])
        .arg(vedette())
        .args(server)
        .current_dir(dir.path())
        .envs([("GROUP", GROUP), ("VEDETTE_CLI_CONFIG", "")])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let log = fs::read_to_string(dir.path().join("proxy.log")).unwrap_or_default();
    for expected in ["local: OK", "remote: DENIED"].iter().chain(expected) {
        assert!(text.contains(expected), "no {expected:?} in {output:?}\n{log}");
    }
    assert!(!text.contains("-secret") && !log.contains("-secret"), "{text}\n{log}");
}

#[test]
fn protected_mode_holds_for_a_stock_server() {
    let script = r#"
redis-cli CONFIG SET requirepass client-secret
echo "without the password: $(remote GET key)"
echo "with it: $(REDISCLI_AUTH=client-secret remote GET key)"
"#;
    require(&["redis-server"]);
    check_in_namespace(&["redis-server"], script, &["without the password: NOAUTH", "with it: value"]);
}

#[test]
fn the_server_sees_client_addresses_once_the_proxy_has_its_password() {
    let script = r#"
redis-cli ACL SETUSER proxy on '>second-secret' '+vedette|proxy'
redis-cli CONFIG SET protected-mode no
echo "wrong password: $(remote CLIENT INFO | cut -d ' ' -f 2)"
echo second-secret >password
retry grep -q "new server password loaded" proxy.log
echo "right password: $(remote CLIENT INFO | cut -d ' ' -f 2)"
echo "user: $(remote ACL WHOAMI)"
"#;
    let expected = ["wrong password: addr=127.0.0.1:", "right password: addr=10.1.2.3:", "user: default"];
    check_in_namespace(&[vedette().to_str().unwrap(), "server"], script, &expected);
}

#[test]
fn a_silently_dead_link_is_replaced_and_its_write_runs_once() {
    // The request arrives, but all packets of the server on this link are lost.
    let script = r#"
exec 3<>/dev/tcp/127.0.0.1/7000
ask() { printf '%s\r\n' "$1" >&3; read -r -t 60 reply <&3; echo "$1: $reply"; }
ask "CLIENT SETNAME writer"
ask "INCRBY count 1"
port=$(redis-cli CLIENT LIST | sed -n 's/.* addr=127.0.0.1:\([0-9]*\) .*name=writer.*/\1/p')
nft "add table ip test; add chain ip test in { type filter hook input priority 0; };
     add rule ip test in tcp sport 6379 tcp dport $port drop" || exit 5
ask "INCRBY count 10"
ask "INCRBY count 100"
retry grep -q "it timed out" proxy.log
echo "the timeout is logged"
"#;
    let expected = ["count 10: :11\r", "count 100: :111\r", "the timeout is logged"];
    check_in_namespace(&[vedette().to_str().unwrap(), "server"], script, &expected);
}
