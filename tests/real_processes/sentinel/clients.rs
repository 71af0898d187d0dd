//! Unmodified clients (redis-py, redis-rs and redis-cli) survive a failover. Each queries sentinels
//! differently.

use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, external, python_with_clients};
use redis::sentinel::{SentinelClient, SentinelServerType};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PYTHON_SCRIPT: &str = r#"
import sys, time
from redis.sentinel import Sentinel, MasterNotFoundError
import redis
ports = [int(p) for p in sys.argv[2:]]
protocol = int(sys.argv[1])
sentinel = Sentinel([("127.0.0.1", p) for p in ports], socket_timeout=5, min_other_sentinels=1,
                    sentinel_kwargs={"protocol": protocol, "socket_timeout": 5})
master = sentinel.master_for("mymaster", socket_timeout=5, protocol=protocol)
replica = sentinel.slave_for("mymaster", socket_timeout=5, protocol=protocol)

def until_told(ask):
    "A busy machine may be between two leases or two leaders at any moment."
    deadline = time.monotonic() + 60
    while True:
        try:
            return ask()
        except redis.RedisError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)

def two_slaves():
    found = sentinel.discover_slaves("mymaster")
    if len(found) != 2:
        raise redis.RedisError(f"the slaves are {found}")

until_told(lambda: master.set("story", "before"))
first = until_told(lambda: sentinel.discover_master("mymaster"))
until_told(two_slaves)
print("ready", first[1], flush=True)
sys.stdin.readline()
deadline = time.monotonic() + 15
while True:
    try:
        master.set("story", "after")
        second = sentinel.discover_master("mymaster")
        if second != first:
            break
    except (redis.RedisError, MasterNotFoundError):
        pass
    assert time.monotonic() < deadline, "the client did not find the new master"
    time.sleep(0.02)
until_told(lambda: master.set("story", "after"))
assert until_told(lambda: master.get("story")) == b"after"
deadline = time.monotonic() + 15
while True:
    try:
        if replica.get("story") == b"after":
            break
    except redis.RedisError:
        pass
    assert time.monotonic() < deadline, "no replica has the write"
    time.sleep(0.02)
print("switched", second[1], flush=True)
"#;

fn run_python_failover(protocol: u8) {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let ports: Vec<_> = fleet.sentinels.iter().map(|sentinel| sentinel.port.to_string()).collect();
    let mut client = Command::new(python_with_clients())
        .arg("-c")
        .arg(PYTHON_SCRIPT)
        .arg(protocol.to_string())
        .args(&ports)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = std::io::BufReader::new(client.stdout.take().unwrap());
    let mut line = String::new();
    std::io::BufRead::read_line(&mut stdout, &mut line).unwrap();
    if line.trim() != format!("ready {old}") {
        let output = client.wait_with_output().unwrap();
        panic!(
            "redis-py before the failover said '{line}': {}\n{}",
            String::from_utf8_lossy(&output.stderr),
            fleet.logs()
        );
    }
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    std::io::Write::write_all(client.stdin.as_mut().unwrap(), b"go\n").unwrap();
    line.clear();
    std::io::BufRead::read_line(&mut stdout, &mut line).unwrap();
    let output = client.wait_with_output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), fleet.logs());
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    assert_eq!(line.trim(), format!("switched {successor}"));
}

#[test]
fn redis_py_survives_failover_in_resp2() {
    run_python_failover(2);
}

#[test]
fn redis_py_survives_failover_in_resp3() {
    run_python_failover(3);
}

#[test]
fn redis_rs_survives_failover() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let nodes: Vec<String> =
        fleet.sentinels.iter().map(|sentinel| format!("redis://127.0.0.1:{}/", sentinel.port)).collect();
    let mut client =
        SentinelClient::build(nodes, GROUP.to_owned(), None, SentinelServerType::Master).unwrap();
    fleet.wait("the first write is accepted", DEADLINE, || {
        let connection = client.get_connection();
        connection.and_then(|mut it| redis::cmd("SET").arg("story").arg("before").exec(&mut it)).is_ok()
    });
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let deadline = Instant::now() + DEADLINE;
    loop {
        let written = client.get_connection().and_then(|mut connection| {
            redis::cmd("SET").arg("story").arg("after").exec(&mut connection)?;
            redis::cmd("GET").arg("story").query::<String>(&mut connection)
        });
        match written {
            Ok(value) => {
                assert_eq!(value, "after");
                break;
            }
            Err(error) => assert!(Instant::now() < deadline, "still failing: {error}\n{}", fleet.logs()),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    fleet.await_switch(old, DEADLINE);
}

#[test]
fn redis_cli_queries_sentinel_and_sees_failover_events() {
    let mut fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let cli = |port: u16, args: &[&str]| {
        let output = external("redis-cli").arg("-p").arg(port.to_string()).args(args).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let sentinel = fleet.sentinels[1].port;
    for alias in ["get-master-addr-by-name", "get-master-addr", "get-primary-addr-by-name"] {
        fleet.wait(alias, DEADLINE, || {
            cli(sentinel, &["sentinel", alias, GROUP]) == format!("127.0.0.1\n{old}\n")
        });
    }
    fleet.wait("CKQUORUM reports three usable sentinels", DEADLINE, || {
        cli(sentinel, &["sentinel", "ckquorum", GROUP]).starts_with("OK 3 usable Sentinels")
    });
    assert_eq!(cli(sentinel, &["role"]), format!("sentinel\n{GROUP}\n"));
    fleet.wait("the group is healthy", DEADLINE, || {
        cli(sentinel, &["info", "sentinel"]).contains("status=ok")
    });
    let mut subscriber = external("redis-cli")
        .args(["-p", &sentinel.to_string(), "psubscribe", "*"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (lines, received) = std::sync::mpsc::channel();
    let stdout = std::io::BufReader::new(subscriber.stdout.take().unwrap());
    let reader = std::thread::spawn(move || {
        for line in std::io::BufRead::lines(stdout).map_while(Result::ok) {
            if lines.send(line).is_err() {
                break;
            }
        }
    });
    // The subscription is confirmed before the fault, so that nothing is missed.
    assert_eq!(received.recv_timeout(DEADLINE).as_deref(), Ok("psubscribe"));
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(old, DEADLINE);
    let mut events = Vec::new();
    let wanted = format!("{GROUP} 127.0.0.1 {old} 127.0.0.1 {successor}");
    while !events.contains(&wanted) {
        match received.recv_timeout(DEADLINE) {
            Ok(line) => events.push(line),
            Err(_) => panic!("+switch-master did not come; seen: {events:#?}"),
        }
    }
    let _ = subscriber.kill();
    let _ = subscriber.wait();
    let _ = reader.join();
    let at = |name: &str| {
        events.iter().position(|line| line == name).unwrap_or_else(|| panic!("no {name} in {events:#?}"))
    };
    let order = [
        "+sdown",
        "+odown",
        "+new-epoch",
        "+try-failover",
        "+elected-leader",
        "+failover-state-select-slave",
        "+selected-slave",
        "+failover-state-send-slaveof-noone",
        "+failover-state-wait-promotion",
        "+promoted-slave",
        "+failover-state-reconf-slaves",
        "+switch-master",
    ];
    for pair in order.windows(2) {
        assert!(at(pair[0]) < at(pair[1]), "{} before {} in {events:#?}", pair[0], pair[1]);
    }
}
