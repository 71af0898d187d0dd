//! Webhook delivery across leader changes, with receivers that are offline or reject events.

use super::receiver::{ReceivedRequest, Receiver};
use super::tools::{PATIENCE, eventually};
use crate::support::fleet::{Fleet, GROUP, PATIENT_RAFT};
use crate::support::{Wire, vedette};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

fn webhook(name: &str, receiver: &Receiver) -> String {
    format!("  - {{ name: {name}, url: \"http://127.0.0.1:{}/hook\", severity: notice }}\n", receiver.port)
}

fn status(fleet: &Fleet) -> Option<Value> {
    let leader = fleet.leader();
    let reply = Wire::once(fleet.sentinels[leader].port, &["SENTINEL", "STATUS"])?;
    serde_json::from_str(reply.as_str()?).ok()
}

fn committed_events(fleet: &Fleet) -> Vec<Value> {
    let status = status(fleet).unwrap_or_default();
    status["events"].as_array().cloned().unwrap_or_default()
}

/// IDs of the recent committed events that the webhook should receive.
fn committed_event_ids(fleet: &Fleet) -> BTreeSet<u64> {
    // The catalogue defines which kinds are delivered. Unknown kinds cannot be in the log.
    let delivered = |event: &&Value| {
        let kind = event["kind"].as_str().unwrap();
        let row = vedette::base::model::event::EventKind::parse(kind).unwrap().row();
        row.severity >= vedette::base::model::event::Severity::Notice
    };
    committed_events(fleet).iter().filter(delivered).map(|e| e["id"].as_u64().unwrap()).collect()
}

fn received(receiver: &Receiver) -> BTreeSet<u64> {
    receiver.requests().iter().filter_map(|got| got.event["id"].as_u64()).collect()
}

fn webhook_of(fleet: &Fleet, name: &str) -> Value {
    let status = status(fleet).unwrap_or_default();
    let found =
        status["webhooks"].as_array().into_iter().flatten().find(|hook| hook["name"] == name).cloned();
    found.unwrap_or_default()
}

/// Sends the command to a sentinel, leader or not.
fn command(port: u16, args: &[&str]) -> (bool, String) {
    let output = Command::new(vedette())
        .args(["webhooks", "--sentinel", &format!("127.0.0.1:{port}")])
        .args(args)
        .output()
        .unwrap();
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (output.status.success(), text)
}

/// The leader is killed while the receiver is offline. The receiver must later get every committed event at
/// least once, in order, and no uncommitted one. Then tests a 410 response and the operator commands.
#[test]
fn no_event_is_lost_when_receiver_is_offline_and_leader_dies() {
    let mut receiver = Receiver::start();
    let gone = Receiver::start();
    let extra = format!("webhooks:\n{}{}{PATIENT_RAFT}", webhook("ops", &receiver), webhook("gone", &gone));
    let mut fleet = Fleet::builder().nodes(2).extra(extra).start();
    fleet.wait("the events so far are delivered", PATIENCE, || {
        let committed = committed_event_ids(&fleet);
        !committed.is_empty() && committed.is_subset(&received(&receiver))
    });

    receiver.stop_listening();
    gone.set_status(410);
    let change = |fleet: &Fleet, value: usize| {
        let value = value.to_string();
        let port = fleet.sentinels[fleet.leader()].port;
        Wire::once(port, &["SENTINEL", "SET", GROUP, "parallel-syncs", &value])
            .is_some_and(|reply| reply.is_ok())
    };
    for value in 2..=6 {
        fleet.wait("a setting is changed", PATIENCE, || change(&fleet, value));
    }
    // The sender's status shows a disabled webhook before that is committed. Only the event proves that the next
    // leader knows of it.
    fleet.wait("the offline webhook has an error and the 410 webhook is disabled", PATIENCE, || {
        webhook_of(&fleet, "ops")["last_error"].is_string()
            && committed_events(&fleet).iter().any(|event| event["kind"] == "+webhook-disabled")
    });
    let leader = fleet.leader();
    fleet.sentinels[leader].kill();
    for value in 7..=10 {
        fleet.wait("a setting is changed under another leader", PATIENCE, || change(&fleet, value));
    }
    let tried = gone.requests().len();
    receiver.resume_listening();
    fleet.wait("every committed event is delivered", PATIENCE, || {
        committed_event_ids(&fleet).is_subset(&received(&receiver))
    });

    let got = receiver.requests();
    let delivered = received(&receiver);
    let last = *committed_event_ids(&fleet).last().unwrap();
    assert!(delivered.iter().all(|id| *id <= last), "an uncommitted event was delivered");
    for got in &got {
        assert!(
            got.id.starts_with("evt_") && got.id.ends_with(&format!("_{}", got.event["id"])),
            "{}",
            got.id
        );
    }
    let mut seen = BTreeSet::new();
    let first: Vec<u64> =
        got.iter().filter_map(|g| g.event["id"].as_u64()).filter(|id| seen.insert(*id)).collect();
    assert!(first.is_sorted(), "first deliveries are in order: {first:?}");
    let sets = got.iter().filter(|got| got.event["type"] == "+set").map(|got| got.event["payload"].as_str());
    assert_eq!(sets.collect::<BTreeSet<_>>().len(), 9, "each change once or more, none missing");

    // The webhook that returned 410 stays disabled across a leader change and a restart, until it is enabled.
    fleet.sentinels[leader].start();
    fleet.await_ready(1);
    let report = || fleet.logs();
    eventually("it is disabled", &report, || webhook_of(&fleet, "gone")["disabled"].is_string());
    assert_eq!(gone.requests().len(), tried, "nothing more is sent to it");
    let any = fleet.sentinels[(fleet.leader() + 1) % 3].port;
    eventually("a follower lists it as disabled", &report, || command(any, &["list"]).1.contains("disabled"));
    gone.set_status(200);
    eventually("it is enabled again", &report, || command(any, &["enable", "gone"]).0);
    eventually("it gets what it missed", &report, || committed_event_ids(&fleet).is_subset(&received(&gone)));
    let leading = fleet.sentinels[fleet.leader()].port;
    let (success, text) = command(leading, &["test", "gone"]);
    assert!(success && text.contains("delivered"), "{text}");
    assert!(gone.requests().iter().any(|got| got.event["type"] == "+webhook-test"));
    assert!(
        !receiver.requests().iter().any(|got| got.event["type"] == "+webhook-test"),
        "only the one tested"
    );
    assert!(command(leading, &["test", "nobody"]).1.contains("no webhook is named 'nobody'"));

    // A rejected message is set aside with its reason and can be resent on request.
    gone.reject_only("+webhook-test");
    let (success, text) = command(leading, &["test", "gone", "--timeout", "60"]);
    assert!(!success && text.contains("failed permanently") && text.contains("400"), "{text}");
    eventually("the event is listed as a failed delivery", &report, || {
        let (_, text) = command(any, &["dead", "gone"]);
        text.contains("+webhook-test") && text.contains("400")
    });
    gone.set_status(200);
    let mut dead = None;
    eventually("the leader reports the ID of the failed delivery", &report, || {
        dead = webhook_of(&fleet, "gone")["dead"][0]["id"].as_u64();
        dead.is_some()
    });
    let dead = dead.unwrap();
    let before = gone.requests().iter().filter(|got| got.event["id"] == dead).count();
    eventually("the replay is accepted", &report, || command(any, &["replay", "gone"]).0);
    eventually("it is sent again", &report, || {
        gone.requests().iter().filter(|got| got.event["id"] == dead).count() > before
            && webhook_of(&fleet, "gone")["dead"].as_array().is_some_and(Vec::is_empty)
    });
    eventually("nothing is left", &report, || command(any, &["dead"]).1.contains("no failed deliveries"));

    // After a 1 hour `Retry-After`, an operator can trigger delivery of the pending events early.
    gone.set_status(503);
    let (success, text) = command(any, &["test", "gone", "--timeout", "1"]);
    assert!(!success && text.contains("not delivered"), "{text}");
    eventually("the 503 is recorded", &report, || webhook_of(&fleet, "gone")["last_error"].is_string());
    gone.set_status(200);
    eventually("it is tried at once", &report, || command(any, &["test", "gone"]).0);
}

/// The leader's URL leads to a port that refuses connections, and a follower's to a receiver that answers 403.
#[test]
fn another_sentinel_delivers_when_the_leader_cannot() {
    let (dir, mut receivers) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| Receiver::start()));
    let mut fleet = Fleet::builder().nodes(2).extra(PATIENT_RAFT.to_owned()).start();
    for (index, receiver) in receivers.iter().enumerate() {
        let url = dir.path().join(index.to_string());
        std::fs::write(&url, format!("http://127.0.0.1:{}/hook", receiver.port)).unwrap();
        let file = fleet.dir.path().join(format!("sentinel-{}.yaml", index + 1));
        let webhook = format!("\nwebhooks: [{{ name: ops, url-file: {}, events: [+set] }}]\n", url.display());
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + &webhook).unwrap();
        fleet.sentinels[index].kill();
        fleet.sentinels[index].start();
    }
    fleet.wait("every sentinel reports its path", PATIENCE, || {
        status(&fleet)
            .is_some_and(|status| status["webhook_paths"].as_array().is_some_and(|all| all.len() == 3))
    });
    let leader = fleet.leader();
    let (refused, admitted) = ((leader + 1) % 3, (leader + 2) % 3);
    receivers[leader].stop_listening();
    receivers[refused].set_status(403);
    let port = fleet.sentinels[leader].port;
    fleet.sentinel_command(port, &["SENTINEL", "SET", GROUP, "parallel-syncs", "7"]);
    let is_change = |got: &&ReceivedRequest| got.event["payload"].to_string().contains("parallel-syncs 7");
    fleet.wait("the event arrives, and the leader has committed that", PATIENCE, || {
        let id =
            receivers[admitted].requests().iter().find(is_change).and_then(|got| got.event["id"].as_u64());
        id.is_some() && webhook_of(&fleet, "ops")["delivered_up_to"].as_u64() >= id
    });

    let (success, text) = command(port, &["test", "ops"]);
    assert!(success && text.starts_with("ops: delivered"), "{text}");
    for (index, result) in [
        (leader, "FAILED: cannot connect"),
        (refused, "FAILED: the receiver answered 403"),
        (admitted, "delivered"),
    ] {
        assert!(text.contains(&format!("sentinel {}: {result}", index + 1)), "{text}");
    }
}
