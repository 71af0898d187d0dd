//! Which sentinel delivers a webhook, in virtual time.

use super::world::World;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::model::Address;
use vedette::base::model::problems::{self, Problem, Severity, catalogue};
use vedette::monitoring::alerts::FORMATS;
use vedette::sentinel::Command;

/// Down-after plus 10 s.
const DUE_MS: u64 = 11_000;
const MINUTE_MS: u64 = 60_000;
const IDS: [u64; 3] = [1, 2, 3];

fn webhook(name: &str, format: &str) -> WebhookConfig {
    WebhookConfig {
        format: format.to_owned(),
        chat: (format == "telegram").then(|| "1".to_owned()),
        template: (format == "template").then(|| "{{ details|tojson }}".to_owned()),
        ..WebhookConfig::new(name, "http://127.0.0.1:1/")
    }
}

/// Each webhook comes with the sentinels that have it. Sentinel 1 leads.
fn fleet(webhooks: &[(WebhookConfig, &[u64])]) -> World {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    webhooks.iter().for_each(|(webhook, ids)| world.add_webhook_on(ids, webhook));
    world.restart_fleet(&IDS);
    world.run(DUE_MS);
    world.make_leader(1);
    world.webhooks.received.values_mut().for_each(Vec::clear);
    world
}

fn with_chat() -> World {
    fleet(&[(webhook("chat", "slack"), &IDS)])
}

fn kill_replica(world: &mut World) {
    world.kill(&Address::new("127.0.0.1", 6381));
    world.run(DUE_MS);
}

fn count(world: &World, name: &str, text: &str) -> usize {
    world.webhooks.received[name].iter().filter(|body| body.to_string().contains(text)).count()
}

fn senders(world: &World) -> Vec<u64> {
    world.status(1).webhook_paths.iter().filter(|path| path.is_sender).map(|path| path.sentinel).collect()
}

fn test(world: &mut World, name: &str) {
    world.command(&Command::from_client(&[b"SENTINEL", b"WEBHOOKS", b"TEST", name.as_bytes()]).unwrap());
    world.run(2000);
}

/// The listed problems after this time, each with its severity.
fn problems_after(world: &mut World, ms: u64) -> Vec<String> {
    world.run(2000);
    world.skip(ms);
    world.run(5000);
    let status = world.status(1);
    let listed = problems::of(&status);
    // `make_leader` changes a setting, which then differs from the file.
    let others = listed.iter().filter(|it| it.kind.name() != "config-file");
    others.map(|it| format!("{} {}", it.key, it.severity.name())).collect()
}

/// Every kind with its usual severity. A notice comes also as a warning, because a rule may raise it.
fn every_problem(round: usize) -> Vec<Problem> {
    let kinds = catalogue::KINDS.iter().map(|kind| (kind.name, kind.severity));
    let conditions = catalogue::CONDITIONS.iter().map(|name| (*name, Severity::Warning));
    let all = kinds.chain(conditions).flat_map(|(kind, usual)| {
        BTreeSet::from([usual, usual.max(Severity::Warning)])
            .into_iter()
            .map(move |severity| (kind, severity))
    });
    let problems = all.enumerate().map(|(index, (kind, severity))| {
        let id = format!("r{round}p{index}x");
        json!({ "key": format!("{kind}/{id}"), "kind": kind, "severity": severity, "evidence": format!("Seen{id}") })
    });
    problems.map(|problem| serde_json::from_value(problem).unwrap()).collect()
}

/// Alertmanager gets several alerts in one request.
fn take_messages(world: &mut World, format: &str) -> Vec<Value> {
    let bodies = world.webhooks.received.get_mut(format).unwrap().drain(..);
    bodies.flat_map(|body| body.as_array().cloned().unwrap_or_else(|| vec![body])).collect()
}

/// The field that identifies an alert at a pager.
fn alert_id(message: &Value) -> Option<&Value> {
    message.get("dedup_key").or(message.get("labels"))
}

#[test]
fn every_problem_reaches_every_format_under_every_leader_while_one_host_cannot_deliver() {
    let webhooks = Vec::from_iter(FORMATS.iter().map(|it| (webhook(it.name, it.name), &IDS[..])));
    let mut world = fleet(&webhooks);
    for (round, (leader, refused)) in [(1, 1), (2, 2), (3, 3), (1, 2)].into_iter().enumerate() {
        world.webhooks.refused = [refused].into();
        world.make_leader(leader);
        world.run(DUE_MS);
        world.webhooks.received.values_mut().for_each(Vec::clear);
        let problems = every_problem(round);
        world.sentinels.values_mut().for_each(|sentinel| sentinel.inject_problems(problems.clone()));
        world.run(DUE_MS);
        let starts = Vec::from_iter(FORMATS.iter().map(|format| take_messages(&mut world, format.name)));
        world.sentinels.values_mut().for_each(|sentinel| sentinel.inject_problems(Vec::new()));
        world.run(DUE_MS);
        assert_eq!(world.leader(), leader);

        let now = world.wall_in(0).parse::<f64>().unwrap();
        let is_end = |message: &&Value| {
            let end = message["endsAt"].as_str().map(|at| chrono::DateTime::parse_from_rfc3339(at).unwrap());
            message["event_action"] == "resolve" || end.is_some_and(|end| end.timestamp() as f64 <= now)
        };
        for (format, starts) in FORMATS.iter().map(|format| format.name).zip(starts) {
            let ends = take_messages(&mut world, format);
            let texts = Vec::from_iter(starts.iter().map(Value::to_string));
            for problem in &problems {
                let place = format!("{} at {format} under leader {leader}", problem.key);
                let found = starts.iter().zip(&texts).filter(|(_, text)| text.contains(&problem.evidence));
                let found = Vec::from_iter(found);
                if !problem.is_unhealthy() {
                    assert!(found.is_empty(), "{place}: a notice alerts nobody");
                    continue;
                }
                let (start, text) = found.first().unwrap_or_else(|| panic!("{place}: no alert"));
                let severity = start.pointer("/payload/severity").or(start.pointer("/labels/severity"));
                let shown = severity.map_or_else(|| text.to_lowercase(), Value::to_string);
                assert!(shown.contains(problem.severity.name()), "{place}: {text}");
                match alert_id(start) {
                    Some(id) => {
                        assert!(ends.iter().filter(is_end).any(|it| alert_id(it) == Some(id)), "{place}")
                    }
                    None => assert_eq!(found.len(), 1, "{place}"),
                }
            }
            if alert_id(&starts[0]).is_none() {
                let alerts = problems.iter().filter(|problem| problem.is_unhealthy()).count();
                assert_eq!((starts.len(), ends.len()), (alerts, alerts), "{format} under leader {leader}");
            }
        }
    }
}

#[test]
fn the_only_sentinel_that_the_receiver_admits_delivers_once() {
    let mut world = with_chat();
    world.webhooks.refused = [1, 2].into();
    kill_replica(&mut world);
    assert_eq!((count(&world, "chat", "6381"), senders(&world)), (1, vec![3]));
    world.run(2 * DUE_MS);
    let status = world.status(1);
    assert!(
        status.problems.iter().all(|it| it.kind.name() != "webhook-unreachable"),
        "one refusal proves nothing"
    );
    world.make_leader(2);
    world.run(DUE_MS);
    assert_eq!((count(&world, "chat", "6381"), senders(&world)), (1, vec![3]));
}

#[test]
fn a_leader_that_cannot_connect_hands_over_beforehand_and_takes_back() {
    let mut world = with_chat();
    world.set_connect_error(1, "chat", Some("no answer"));
    assert_eq!(problems_after(&mut world, MINUTE_MS), ["webhook-unreachable/chat notice"]);
    assert_eq!(senders(&world), [2]);
    assert_eq!(problems_after(&mut world, 60 * MINUTE_MS), ["webhook-unreachable/chat notice"]);

    world.set_connect_error(2, "chat", Some("no answer"));
    assert_eq!(problems_after(&mut world, MINUTE_MS), ["webhook-unreachable/chat notice"]);
    assert_eq!(senders(&world), [3]);
    assert_eq!(problems_after(&mut world, 5 * MINUTE_MS), ["webhook-unreachable/chat warning"]);

    [1, 2].into_iter().for_each(|id| world.set_connect_error(id, "chat", None));
    assert_eq!(problems_after(&mut world, 0), [""; 0]);
    assert_eq!(senders(&world), [1]);
}

#[test]
fn the_loss_of_a_follower_that_delivers_passes_the_webhook_on() {
    for is_isolated in [false, true] {
        let mut world = with_chat();
        world.set_connect_error(1, "chat", Some("no answer"));
        world.run(1000);
        assert_eq!(senders(&world), [2]);
        if is_isolated {
            world.isolate(2);
        } else {
            world.sentinels.remove(&2);
        }
        kill_replica(&mut world);
        assert_eq!((count(&world, "chat", "6381"), senders(&world)), (1, vec![3]));
    }
}

#[test]
fn taking_turns_at_a_dead_receiver_keeps_the_backoff_and_finds_the_sentinel_that_it_admits() {
    let mut world = with_chat();
    (world.webhooks.failure, world.webhooks.refused) = (Some(500), [1, 2].into());
    kill_replica(&mut world);
    for _ in 0..MINUTE_MS / 100 {
        world.run(100);
        // The sender's own error comes from its daemon, which this world lacks.
        let fails =
            |id: &u64| world.status(*id).problems.iter().any(|it| it.kind.name() == "webhook-failing");
        assert!(IDS.iter().any(fails), "the problem lasts through each handover");
    }
    // The delays of one sentinel add up to at least a minute after 6 attempts.
    assert!((3..=3 * 7).contains(&world.webhooks.failed), "{}", world.webhooks.failed);
    world.webhooks.failure = None;
    // Each sentinel waits out its own delay, which is at most 5 minutes.
    for _ in 0..3 * 300 {
        if count(&world, "chat", "6381") > 0 {
            break;
        }
        world.run(1000);
    }
    assert_eq!(senders(&world), [3]);
    let alerts = count(&world, "chat", "6381");
    assert_eq!(alerts, 1, "{:#?}", world.webhooks.received);
}

#[test]
fn the_leader_reports_a_receiver_that_keeps_asking_a_follower_to_wait() {
    let mut world = with_chat();
    world.set_connect_error(1, "chat", Some("no answer"));
    world.webhooks.failure = Some(429);
    kill_replica(&mut world);
    world.run(DUE_MS);
    assert_eq!(senders(&world), [2]);
    let status = world.status(1);
    assert_eq!(status.webhooks[0].last_error.as_deref(), Some("the receiver answered 429"));
    assert!(status.problems.iter().any(|it| it.kind.name() == "webhook-failing"), "{:#?}", status.problems);
}

#[test]
fn a_refusal_is_a_problem_only_if_another_sentinel_could_deliver() {
    let mut world = fleet(&[(webhook("ops", "generic"), &IDS)]);
    world.webhooks.failure = Some(404);
    test(&mut world, "ops");
    world.webhooks.failure = None;
    assert_eq!(problems_after(&mut world, MINUTE_MS), [""; 0]);
    assert_eq!(problems_after(&mut world, 10 * MINUTE_MS), [""; 0]);

    world.webhooks.received.values_mut().for_each(Vec::clear);
    test(&mut world, "ops");
    let bodies = &world.webhooks.received["ops"];
    assert!(bodies.len() == 3 && bodies.iter().all(|body| *body == bodies[0]), "{bodies:#?}");
    world.webhooks.refused = [1, 2].into();
    test(&mut world, "ops");
    assert_eq!(problems_after(&mut world, 10 * MINUTE_MS), ["webhook-unreachable/ops warning"]);
}

#[test]
fn a_follower_delivers_a_webhook_that_the_leader_lacks() {
    let mut world = fleet(&[(webhook("chat", "slack"), &[2, 3])]);
    kill_replica(&mut world);
    assert_eq!(count(&world, "chat", "6381"), 1);
}

#[test]
fn one_receiver_under_a_name_for_each_host_gets_an_alert_once() {
    let names = ["one", "two", "three"];
    let mut world = fleet(&[0, 1, 2].map(|index| (webhook(names[index], "slack"), &IDS[index..=index])));
    kill_replica(&mut world);
    assert_eq!(names.map(|name| count(&world, name, "6381")), [1, 0, 0]);
    world.set_connect_error(1, "one", Some("no answer"));
    world.run(2000);
    assert_eq!(count(&world, "two", "6381") + count(&world, "three", "6381"), 1);
    let listed = problems_after(&mut world, 61 * MINUTE_MS);
    assert!(listed.iter().all(|problem| !problem.starts_with("sentinels-differ/")), "{listed:?}");
}

#[test]
fn a_missing_webhook_is_a_warning_only_if_one_sentinel_alone_has_it_for_an_hour() {
    let mut world = fleet(&[(webhook("spare", "slack"), &[1, 2]), (webhook("single", "generic"), &[3])]);
    assert_eq!(problems_after(&mut world, 30 * MINUTE_MS), [""; 0]);
    assert_eq!(problems_after(&mut world, 31 * MINUTE_MS), ["sentinels-differ/single warning"]);
}

#[test]
fn a_test_is_sent_by_every_sentinel_and_leaves_no_incident_open() {
    for refused in [0, 1, 2] {
        let names = ["slack", "pagerduty", "alertmanager"];
        let mut world = fleet(&names.map(|name| (webhook(name, name), &IDS[..])));
        world.webhooks.refused = [refused].into();
        names.into_iter().for_each(|name| test(&mut world, name));
        let paths = world.status(3).webhook_paths;
        assert_eq!(paths.len(), 9);
        for path in paths {
            assert_eq!(path.test.unwrap().error.is_some(), path.sentinel == refused, "{}", path.webhook);
        }
        assert_eq!(count(&world, "slack", "(slack)"), if refused == 0 { 3 } else { 2 });
        let incident = &world.webhooks.received["pagerduty"];
        assert_eq!(count(&world, "pagerduty", "\"trigger\""), 1);
        assert_eq!(incident.last().unwrap()["event_action"], "resolve");
        assert!(incident.iter().all(|body| body["dedup_key"] == incident[0]["dedup_key"]));
        let in_a_minute: f64 = world.wall_in(MINUTE_MS).parse().unwrap();
        let alerts = take_messages(&mut world, "alertmanager");
        let end = chrono::DateTime::parse_from_rfc3339(alerts.last().unwrap()["endsAt"].as_str().unwrap());
        assert!(end.unwrap().timestamp() as f64 <= in_a_minute);
    }
}

#[test]
fn a_url_file_that_differs_fails_the_status_at_once_and_alerts_after_an_hour() {
    let chat = |file: &str| WebhookConfig { url_file: Some(file.into()), ..webhook("chat", "slack") };
    assert_eq!(problems_after(&mut fleet(&[(chat("new"), &IDS)]), 0), [""; 0]);

    let mut world = fleet(&[(chat("new"), &[1]), (chat("old"), &[2, 3])]);
    assert_eq!(problems_after(&mut world, 0), ["sentinels-differ/chat/url-file notice"]);
    assert!(!problems::is_healthy(&world.status(2)));
    assert_eq!(problems_after(&mut world, 60 * MINUTE_MS), ["sentinels-differ/chat/url-file warning"]);
}
