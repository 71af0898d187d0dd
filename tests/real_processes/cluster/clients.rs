//! Cluster clients with default settings go through a failover, a rebalance and the draining of a shard.
//!
//! In the role `cluster`, the programs in `tests/lab/apps` write without pause. For each line on stdin, one completes 50
//! more writes, reads back what it wrote since the previous line, and prints a [`Report`] as JSON.

use crate::support::fleet::{CLUSTER, Cluster};
use crate::support::{DEADLINE, python_with_clients, require};
use redis::Commands;
use serde::Deserialize;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

#[derive(Debug, Default, Deserialize)]
struct Report {
    written: usize,
    missing: usize,
    errors: Vec<String>,
}

struct Client {
    name: &'static str,
    requests: Sender<()>,
    reports: Receiver<Report>,
    process: Option<Child>,
}

impl Drop for Client {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn program(name: &'static str, command: &mut Command, port: u16) -> Client {
    command.arg("cluster").arg(port.to_string()).env("NODE_PATH", path("target/node/node_modules"));
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut process = started.unwrap_or_else(|error| panic!("{name}: {error} (tests/run installs it)"));
    let (mut stdin, stdout) = (process.stdin.take().unwrap(), BufReader::new(process.stdout.take().unwrap()));
    let ((requests, requested), (report, reports)) = (channel(), channel());
    std::thread::spawn(move || requested.iter().try_for_each(|()| stdin.write_all(b"\n")));
    std::thread::spawn(move || {
        let mut lines = stdout.lines().map_while(Result::ok);
        lines.try_for_each(|line| report.send(serde_json::from_str(&line).unwrap())).is_ok()
    });
    Client { name, requests, reports, process: Some(process) }
}

fn redis_rs(port: u16) -> Client {
    let client = redis::cluster::ClusterClient::new([format!("redis://127.0.0.1:{port}")]).unwrap();
    let mut connection = client.get_connection().unwrap();
    let ((requests, requested), (report, reports)) = (channel(), channel());
    std::thread::spawn(move || {
        let (mut written, mut errors, mut goal) = (Vec::new(), Vec::new(), usize::MAX);
        for number in 0u64.. {
            match requested.try_recv() {
                Ok(()) => goal = written.len() + 50,
                Err(TryRecvError::Empty) => std::thread::sleep(Duration::from_millis(5)),
                Err(TryRecvError::Disconnected) => return,
            }
            match connection.set(format!("redis-rs:{number}"), number) {
                Ok(()) => written.push(number),
                Err(error) => errors.push(error.to_string()),
            }
            if written.len() >= goal {
                let mut read =
                    |number| connection.get::<_, Option<u64>>(format!("redis-rs:{number}")).unwrap();
                let missing = written.iter().filter(|&&number| read(number) != Some(number)).count();
                let _ = report.send(Report { written: written.len(), missing, errors });
                (written, errors, goal) = (Vec::new(), Vec::new(), usize::MAX);
            }
        }
    });
    Client { name: "redis-rs", requests, reports, process: None }
}

fn reports(fleet: &Cluster, clients: &[Client]) -> Vec<(&'static str, Report)> {
    clients.iter().for_each(|client| client.requests.send(()).unwrap());
    let report_of = |client: &Client| match client.reports.recv_timeout(DEADLINE) {
        Ok(report) => (client.name, report),
        Err(error) => panic!("{}: {error}\n{}", client.name, fleet.logs()),
    };
    clients.iter().map(report_of).collect()
}

#[track_caller]
fn assert_undisturbed(fleet: &Cluster, clients: &[Client]) {
    for (name, report) in reports(fleet, clients) {
        assert!(
            report.written >= 50 && report.missing == 0 && report.errors.is_empty(),
            "{name}: {report:?}"
        );
    }
}

fn run(line: &str) -> String {
    let mut words = line.split(' ');
    let output = Command::new(words.next().unwrap()).args(words).stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// Runs redis-cli against a replica, which has to redirect every write.
fn check_with_redis_cli(fleet: &Cluster, value: &str) {
    fleet.wait_until_healthy();
    let port = fleet.shard("shard-2").replicas[0].port;
    for key in ["a", "b", "c"] {
        assert_eq!(run(&format!("redis-cli -c -p {port} set {key} {value}")).trim(), "OK");
        assert_eq!(run(&format!("redis-cli -c -p {port} get {key}")).trim(), value);
    }
    let check = run(&format!("redis-cli --cluster check 127.0.0.1:{port}"));
    assert!(check.contains("All nodes agree") && check.contains("All 16384 slots covered"), "{check}");
}

fn run_redis_benchmark(port: u16) {
    let output = run(&format!("redis-benchmark --cluster -p {port} -t set,get -n 6000 -c 6 -r 1000 --csv"));
    assert!(output.contains("\"SET\",") && output.contains("\"GET\","), "{output}");
}

#[test]
fn clients_follow_a_failover_and_a_rebalance() {
    require(&["python-clients", "node-clients", "redis-cli"]);
    let fleet = Cluster::start("--shards 3 --replicas 1 --spare-shards 1");
    let seed = fleet.master("shard-3");
    let mut python = Command::new(python_with_clients());
    let mut clients =
        vec![program("redis-py", python.arg(path("tests/lab/apps/redis_py.py")), seed), redis_rs(seed)];
    for (name, file) in [("ioredis", "ioredis.js"), ("node-redis", "node_redis.js"), ("bullmq", "bullmq.js")]
    {
        clients.push(program(name, Command::new("node").arg(path("tests/lab/apps").join(file)), seed));
    }
    assert_undisturbed(&fleet, &clients);
    check_with_redis_cli(&fleet, "before");

    let old_master = fleet.master("shard-1");
    // On a slow machine, the old master can restart in time to be promoted again.
    fleet.eventually("the shard has a new master", || {
        fleet.fail_over(&["shard-1"]);
        fleet.wait_until_healthy();
        fleet.master("shard-1") != old_master
    });
    check_with_redis_cli(&fleet, "failed-over");
    // These clients do not use WAIT, so the crash may have cost a write or a connection error.
    for (name, report) in reports(&fleet, &clients) {
        let is_refusal =
            |error: &String| ["READONLY", "ASK", "TRYAGAIN"].iter().any(|word| error.contains(word));
        assert!(report.written >= 50 && !report.errors.iter().any(is_refusal), "{name}: {report:?}");
    }

    fleet.ok(&format!("add-shard {CLUSTER} shard-4"));
    std::thread::scope(|scope| {
        let rebalance = scope.spawn(|| fleet.ok(&format!("rebalance {CLUSTER}")));
        run_redis_benchmark(seed);
        rebalance.join().unwrap();
    });
    assert_eq!(fleet.shard("shard-4").slots.len(), 4096);
    check_with_redis_cli(&fleet, "rebalanced");
    assert_undisturbed(&fleet, &clients);

    // This moves BullMQ's queue, with its scripts and its blocked worker.
    fleet.ok(&format!("drain-shard {CLUSTER} shard-1"));
    check_with_redis_cli(&fleet, "drained");
    assert_undisturbed(&fleet, &clients);
}
