//! Failover during writes with ioredis, node-redis, phpredis, Predis, the Ruby and Perl libraries, and fred.
//! Each client finds the master through the sentinels and, after the master is killed, must get a write
//! acknowledged by the new one. The programs are in `tests/lab/apps`; their output is checked against the
//! servers.

use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire, require};
use fred::prelude::{
    Builder, ClientLike, Config, ConnectionConfig, KeysInterface, PerformanceConfig, ReconnectPolicy, Server,
    ServerConfig,
};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const KEY: &str = "client:key";

/// A client's process; killed when dropped.
struct Client {
    child: Child,
    lines: Receiver<String>,
    errors: tempfile::NamedTempFile,
}

impl Client {
    fn start(interpreter: &str, script: &str, fleet: &Fleet) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let errors = tempfile::NamedTempFile::new().unwrap();
        let mut child = Command::new(interpreter)
            .arg(root.join("tests/lab/apps").join(script))
            .args(fleet.sentinels.iter().map(|sentinel| sentinel.port.to_string()))
            .env("NODE_PATH", root.join("target/node/node_modules"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(errors.reopen().unwrap())
            .spawn()
            .unwrap_or_else(|error| panic!("{interpreter} cannot be started: {error}"));
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        // The thread ends when the process exits and closes the pipe.
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Client { child, lines, errors }
    }

    /// The numbers of the next line, which must begin with `word`.
    fn expect_line(&self, word: &str, within: Duration, fleet: &Fleet) -> Vec<u64> {
        let line = self.lines.recv_timeout(within).unwrap_or_default();
        let mut words = line.split(' ');
        if words.next() != Some(word) {
            let errors = std::fs::read_to_string(self.errors.path()).unwrap_or_default();
            panic!("the client said '{line}' and not '{word} ...'\n{errors}\n{}", fleet.logs());
        }
        words.map(|number| number.parse().unwrap()).collect()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn value_at(port: u16, key: &str) -> Option<String> {
    Wire::once(port, &["GET", key])?.as_str().map(str::to_owned)
}

fn run_client_failover(interpreter: &str, library: &str, script: &str) {
    require(&[library]);
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let client = Client::start(interpreter, script, &fleet);
    assert_eq!(client.expect_line("writing", DEADLINE, &fleet), [u64::from(old)]);
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let switched = client.expect_line("switched", DEADLINE, &fleet);
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    // The client exits after that write, so the key still holds its value.
    let written = value_at(successor, KEY).expect("the successor serves");
    assert_eq!(switched, [u64::from(successor), written.parse().unwrap()], "{}", fleet.logs());
}

#[test]
fn ioredis_survives_failover() {
    run_client_failover("node", "node-clients", "ioredis.js");
}

#[test]
fn node_redis_survives_failover() {
    run_client_failover("node", "node-clients", "node_redis.js");
}

#[test]
fn phpredis_survives_failover() {
    run_client_failover("php", "php-redis", "phpredis.php");
}

#[test]
fn ruby_client_survives_failover() {
    run_client_failover("ruby", "ruby-redis", "redis_rb.rb");
}

#[test]
fn predis_survives_failover() {
    run_client_failover("php", "php-predis", "predis.php");
}

#[test]
fn perl_client_survives_failover() {
    run_client_failover("perl", "libredis-perl", "perl_redis.pl");
}

#[test]
fn fred_survives_failover() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let config = Config {
        server: ServerConfig::Sentinel {
            hosts: fleet.sentinels.iter().map(|sentinel| Server::new("127.0.0.1", sentinel.port)).collect(),
            service_name: GROUP.to_owned(),
            username: None,
            password: None,
        },
        ..Config::default()
    };
    let client = Builder::from_config(config)
        .with_connection_config(|connection: &mut ConnectionConfig| {
            connection.connection_timeout = Duration::from_secs(1);
            connection.internal_command_timeout = Duration::from_secs(1);
        })
        .with_performance_config(|performance: &mut PerformanceConfig| {
            performance.default_command_timeout = Duration::from_secs(1);
        })
        .set_policy(ReconnectPolicy::new_constant(0, 50))
        .build()
        .unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // One key per write, because a failed write may still be applied after the next one.
    let key = |number: u64| format!("{KEY}:{number}");
    let write = |number: u64| {
        runtime.block_on(client.set::<(), _, _>(key(number), number.to_string(), None, None, false))
    };
    runtime
        .block_on(async { tokio::time::timeout(DEADLINE, client.init()).await })
        .expect("fred connects in time")
        .unwrap();
    let mut number = 0;
    fleet.wait("the first write is accepted", DEADLINE, || {
        number += 1;
        write(number).is_ok()
    });
    assert_eq!(value_at(old, &key(number)), Some(number.to_string()), "fred writes to the master");
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let deadline = Instant::now() + DEADLINE;
    number += 1;
    while let Err(error) = write(number) {
        assert!(Instant::now() < deadline, "still failing: {error}\n{}", fleet.logs());
        number += 1;
        std::thread::sleep(Duration::from_millis(20));
    }
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    assert_eq!(value_at(successor, &key(number)), Some(number.to_string()), "{}", fleet.logs());
    let _ = runtime.block_on(client.quit());
}
