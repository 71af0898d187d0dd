//! Problems that only one sentinel can see for itself.

use super::receiver::Receiver;
use super::tools::{PATIENCE, get, http_port};
use crate::support::fleet::{Daemon, Fleet, PATIENT_RAFT};
use crate::support::{Ended, Wire, spawn_vedette, vedette};
use vedette::base::model::status::Status;

fn webhook(receiver: &Receiver) -> String {
    format!("webhooks: [{{ name: ops, url: \"http://127.0.0.1:{}/hook\" }}]\n", receiver.port)
}

fn status_command(port: u16) -> Ended {
    Ended::of(spawn_vedette(["status", "--sentinel", &format!("127.0.0.1:{port}")]))
}

#[test]
fn a_sentinel_at_its_client_limit_alerts() {
    let receiver = Receiver::start();
    let mut fleet = Fleet::builder().nodes(1).sentinels(1).extra(webhook(&receiver)).start();
    let (port, file) = (fleet.sentinels[0].port, fleet.dir.path().join("sentinel-1.yaml"));
    fleet.sentinels[0].kill();
    let line = format!("--nofile=200:200 {} sentinel --config {}", vedette().display(), file.display());
    let args = line.split(' ').map(str::to_owned).collect();
    let log = file.with_file_name("limited.log");
    fleet.sentinels[0] = Daemon::new("limited".to_owned(), port, "prlimit".into(), args, log).started();
    fleet.await_ready(0);

    let mut held = Vec::new();
    let has_received = |kind: &str| {
        receiver.requests().iter().any(|request| {
            request.event["type"] == kind
                && request.event["summary"].as_str().unwrap().contains(match kind {
                    "+problem" => "Sentinel 1 is at its limit of 99 connections",
                    _ => "resolved: sentinel-max-clients/1",
                })
        })
    };
    fleet.wait("99 clients are connected", PATIENCE, || {
        let mut wire = Wire::connect(port);
        held.extend(wire.try_ask(&["PING"]).filter(|reply| reply.error().is_none()).map(|_| wire));
        held.len() == 99
    });
    fleet.wait("the alert opens", PATIENCE, || has_received("+problem"));
    let status: Status = serde_json::from_str(held[0].line("SENTINEL STATUS").as_str().unwrap()).unwrap();
    assert_eq!(status.problems[0].key, "sentinel-max-clients/1");
    fleet.wait("the command prints the remedy", PATIENCE, || {
        status_command(port).stderr.contains("stop the application that holds too many connections")
    });
    held.clear();
    fleet.wait("the alert ends", PATIENCE, || has_received("-problem"));
}

#[test]
fn followers_list_a_failing_webhook() {
    let receiver = Receiver::start();
    receiver.set_status(500);
    let fleet = Fleet::builder().nodes(2).extra(webhook(&receiver) + PATIENT_RAFT).start();
    let test_webhook = || Wire::once(fleet.sentinels[0].port, &["SENTINEL", "WEBHOOKS", "TEST", "ops"]);
    fleet
        .wait("an event is queued", PATIENCE, || test_webhook().is_some_and(|reply| reply.error().is_none()));
    fleet.await_sentinels("each status is unhealthy", |port| {
        let ended = status_command(port);
        ended.code == Some(1)
            && ended.stdout.lines().next().is_some_and(|line| line.contains("webhook-failing"))
    });
    receiver.set_status(200);
    fleet.wait("the retry delay ends", PATIENCE, || {
        test_webhook().is_some_and(|reply| reply.error().is_none())
    });
    fleet.await_sentinels("each status is healthy", |port| status_command(port).code == Some(0));
}

#[test]
fn every_sentinel_lists_a_webhook_that_one_of_them_lacks() {
    const FINDING: &str = "The webhook ops is missing on sentinel 3.";
    let receiver = Receiver::start();
    let mut fleet = Fleet::builder().nodes(2).extra(webhook(&receiver) + PATIENT_RAFT).start();
    let file = fleet.dir.path().join("sentinel-3.yaml");
    let complete = std::fs::read_to_string(&file).unwrap();
    let restart_with = |fleet: &mut Fleet, text: &str| {
        fleet.sentinels[2].kill();
        std::fs::write(&file, text).unwrap();
        fleet.sentinels[2].start();
    };
    let reports = |port: u16, words: &[&str], code: i32| {
        let address = format!("127.0.0.1:{port}");
        let ended = Ended::of(spawn_vedette([words, &["--sentinel", address.as_str()]].concat()));
        // The status wraps its lines.
        let text = ended.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        ended.code == Some(code) && text.contains(FINDING)
    };

    restart_with(&mut fleet, &complete.replace(&webhook(&receiver), ""));
    fleet.await_sentinels("each status names the webhook", |port| reports(port, &["status"], 0));
    fleet.await_sentinels("config diff names it", |port| reports(port, &["config", "diff"], 0));
    fleet.await_sentinels("webhooks list names it", |port| reports(port, &["webhooks", "list"], 0));
    fleet.wait("the metrics have the problem", PATIENCE, || {
        get(http_port(&fleet, 0), "/metrics").is_some_and(|(_, text)| text.contains("sentinels-differ"))
    });

    restart_with(&mut fleet, &complete);
    fleet.await_sentinels("the notice ends", |port| {
        let ended = status_command(port);
        ended.code == Some(0) && !ended.stdout.contains("sentinels-differ")
    });
}
