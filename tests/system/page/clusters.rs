//! The page, terminal output and dashboard of clusters. The snapshots are multiples of a recorded shard, because
//! hundreds of real servers would take too long to start.

use crate::support::{Ended, external, require, spawn_vedette};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use vedette::base::config::http_users::HttpView;
use vedette::base::model::Address;
use vedette::base::model::cluster::status::MoveState;
use vedette::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use vedette::base::model::status::{GroupStatus, PeerStatus, Status};
use vedette::io::net::http;
use vedette::monitoring::status::{prometheus, status_page};

/// A cluster whose shards have one replica each. All servers of the shards in `stopped` are down.
fn cluster(shards: usize, stopped: &[usize]) -> Status {
    let mut status: Status =
        serde_json::from_str(include_str!("../../released/6960f0bb/status-cluster.json")).unwrap();
    status.version = env!("CARGO_PKG_VERSION").into();
    status.peers.extend((2..=3).map(|id| PeerStatus {
        id,
        address: Address::new(format!("10.0.0.{id}"), 26379),
        run_id: String::new(),
        connected: true,
        last_heard_ms: Some(20),
        down: false,
        learner: false,
    }));
    let cluster = &mut status.clusters[0];
    let recorded =
        (std::mem::take(&mut status.groups).remove(0), std::mem::take(&mut cluster.shards).remove(0));
    cluster.warnings.clear();
    cluster.serving = stopped.is_empty();
    for number in 1..=shards {
        let (mut group, mut shard) = recorded.clone();
        let address =
            |host: u8| Address::new(format!("10.{}.{}.{host}", 1 + number / 256, number % 256), 6379);
        group.name = format!("shard-{number}");
        group.master.address = address(1);
        group.replicas.truncate(1);
        group.replicas[0].address = address(2);
        group.replicas[0].follows = Some(address(1));
        group.sync_set = vec![address(2)];
        let end = |number: usize| (number * SLOT_COUNT / shards) as Slot;
        shard.slots = SlotSet::range(end(number - 1), end(number) - 1);
        (shard.name, shard.master, shard.replicas) = (group.name.clone(), address(1), vec![address(2)]);
        shard.colocated = false;
        shard.serving = !stopped.contains(&number);
        if !shard.serving {
            stop(&mut group);
        }
        status.groups.push(group);
        cluster.shards.push(shard);
    }
    status
}

fn stop(group: &mut GroupStatus) {
    group.situation = "failover-refused".into();
    group.summary = "The master is down, and no replica answers.".into();
    group.master.odown = true;
    group.master.lease_ms = None;
    for server in std::iter::once(&mut group.master).chain(&mut group.replicas) {
        (server.reachable, server.sdown, server.stats) = (false, true, None);
    }
}

#[tokio::test]
async fn fifty_shards_are_usable_on_a_phone() {
    require(&["python3", "chromium"]);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let (publisher, snapshots) = watch::channel(Arc::new(cluster(50, &[])));
    let (actions, _requests) = mpsc::channel(1);
    let auth = Arc::new(http::HttpAuth::new(Vec::new(), HttpView::Anybody));
    tokio::spawn(http::serve(listener, snapshots, auth, actions, None, std::future::pending()));
    // A snapshot that is not renewed counts as stale.
    let renewer = publisher.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            renewer.send_modify(|status| *status = Arc::new(Status::clone(status)));
        }
    });
    let on_line = move |line: &str| {
        if let Some(numbers) = line.strip_prefix("stop") {
            let stopped: Vec<usize> =
                numbers.split_whitespace().map(|number| number.parse().unwrap()).collect();
            publisher.send_replace(Arc::new(cluster(50, &stopped)));
        }
    };
    tokio::task::spawn_blocking(move || super::run_script("phone.py", &[&url], on_line))
        .await
        .unwrap()
        .unwrap();
}

/// Runs a command against a sentinel that answers every request with this status.
fn run(command: &str, status: &Status) -> Ended {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!("{command} --sentinel {}", listener.local_addr().unwrap());
    let json = serde_json::to_string(status).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            for _request in lines.filter(|line| line.starts_with('*')) {
                let _ = write!(&stream, "${}\r\n{json}\r\n", json.len());
            }
        }
    });
    Ended::of(spawn_vedette(line.split(' ')))
}

#[test]
fn lost_shard_is_listed_first_and_has_no_replica_in_sync() {
    let status = cluster(3, &[2]);
    let text = run("cluster status", &status).stdout;
    let row = text.lines().find(|line| line.contains("10.1.2.1") && line.contains("in sync")).unwrap();
    assert!(row.contains("0/1 in sync"), "{text}");
    for command in ["status", "cluster status"] {
        let Ended { code, stdout: text, .. } = run(command, &status);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((code, lines[2]), (Some(1), "CRITICAL  shard-lost  shard-2"), "{text}");
        assert!(lines[3].contains("10.1.2.2:6379") && lines[4].starts_with("  Remedy: "), "{text}");
        assert!(!text.contains(&status.groups[1].summary), "{text}");
    }
    let json: Value = serde_json::from_str(&run("cluster status --json", &status).stdout).unwrap();
    assert_eq!(json[0]["problems"][0]["key"], "shard-lost/shard-2");
}

#[test]
fn output_is_bounded_with_a_thousand_groups() {
    let mut status = cluster(1000, &Vec::from_iter(1..=900));
    status.peers[0].down = true;
    let text = run("status", &status).stdout;
    assert!(text.lines().count() < 200, "{text}");
    assert!(text.contains("WARNING  sentinel-down"), "one kind hides another:\n{text}");
    assert!(
        text.contains("Not shown: shard-lost (891).") && text.contains("Not shown: 980 groups."),
        "{text}"
    );
    let bytes = status_page::html(&status, &Default::default()).len();
    assert!(bytes < 640 * 1024, "{bytes}");
}

#[test]
fn cluster_and_problem_panels_have_data() {
    let mut status = cluster(4, &[2]);
    let running = &mut status.clusters[0].moves[0];
    (running.state, running.keys_sent, running.keys_total) = (MoveState::Copying, 1, 4);
    let metrics = prometheus::text(&status, &Default::default(), &[]).unwrap();
    let samples =
        metrics.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    let series = Vec::from_iter(
        samples.map(|(name, value)| json!({"series": name, "values": format!("{value} {value}")})),
    );

    let dashboard: Value =
        serde_json::from_str(include_str!("../../../docs/monitoring/grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let clusters = &panels.iter().find(|row| row["title"] == "Clusters").unwrap()["panels"];
    let problems =
        panels.iter().filter(|panel| panel["title"] == "Open problems" || panel["title"] == "Verdict");
    let mut queries = Vec::new();
    for panel in clusters.as_array().unwrap().iter().chain(problems) {
        let condition = match panel["title"].as_str().unwrap() {
            "Slots not served" => "== 4096",
            "Progress of running moves" => "== 0.25",
            _ => "",
        };
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap().replace("$group", ".*").replace("$fleet", "");
            let query = format!("group(({query}) {condition})");
            queries.push(
                json!({"expr": query, "eval_time": "1m", "exp_samples": [{"labels": "{}", "value": 1}]}),
            );
        }
    }
    assert!(queries.len() >= 13, "{queries:?}");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let test = json!({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": queries}]});
    write!(file, "{test:#}").unwrap();
    let output = external("promtool").args(["test", "rules"]).arg(file.path()).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
}
