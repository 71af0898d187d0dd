//! What webhook receivers get for outages, in virtual time.

use super::world::World;
use serde_json::Value;
use std::collections::BTreeMap;
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::model::{Address, problems};
use vedette::sentinel::Command;

/// Down-after plus 10 s.
const DUE_MS: u64 = 11_000;
const FORMATS: [&str; 8] =
    ["pagerduty", "alertmanager", "generic", "cloudevents", "slack", "teams", "discord", "telegram"];
const NO_MAJORITY: &str = "no-majority/problem";

fn server(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn webhook(format: &str) -> WebhookConfig {
    let chat = (format == "telegram").then(|| "1".to_owned());
    WebhookConfig { format: format.to_owned(), chat, ..WebhookConfig::new(format, "http://127.0.0.1:1/") }
}

fn add_receivers(world: &mut World) {
    FORMATS.iter().for_each(|format| world.add_webhook(&webhook(format)));
    world.restart_fleet(&[1, 2, 3]);
    world.run(DUE_MS);
}

fn fleet() -> World {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    add_receivers(&mut world);
    world
}

fn pause(world: &mut World, port: u16, paused: bool) {
    world.nodes.get_mut(&server(port)).unwrap().paused = paused;
}

fn command(world: &mut World, line: &str) {
    let words: Vec<&[u8]> = ["SENTINEL"].into_iter().chain(line.split(' ')).map(str::as_bytes).collect();
    world.command(&Command::from_client(&words).unwrap());
}

/// The key of each incident that PagerDuty created, and the last payload of those that are open.
fn incidents(world: &World) -> (Vec<&str>, BTreeMap<&str, &Value>) {
    let (mut created, mut open) = (Vec::new(), BTreeMap::new());
    for body in &world.webhooks.received["pagerduty"] {
        // The alarms of single events have no end.
        let Some(key) = body["dedup_key"].as_str().unwrap().splitn(3, '/').nth(2) else { continue };
        if body["event_action"] == "resolve" {
            open.remove(key);
        } else if open.insert(key, &body["payload"]).is_none() {
            created.push(key);
        }
    }
    (created, open)
}

fn has_text(world: &World, format: &str, text: &str) -> bool {
    world.webhooks.received[format].iter().any(|body| body.to_string().contains(text))
}

fn chat(world: &World) -> Vec<&str> {
    world.webhooks.received["slack"].iter().map(|body| body["text"].as_str().unwrap()).collect()
}

/// Checks PagerDuty, Alertmanager and a program that pairs the events of problems.
#[track_caller]
fn assert_resolved(world: &World, part: &str) {
    let received = &world.webhooks.received;
    let open = incidents(world).1;
    assert!(open.keys().all(|key| !key.contains(part)), "{open:#?}");
    let alerts = received["alertmanager"].iter().flat_map(|body| body.as_array().unwrap());
    let last: BTreeMap<_, _> = alerts.map(|alert| (alert["labels"].to_string(), alert)).collect();
    for (labels, alert) in last.iter().filter(|(_, alert)| alert["annotations"]["problem"].is_string()) {
        let end = chrono::DateTime::parse_from_rfc3339(alert["endsAt"].as_str().unwrap()).unwrap();
        let has_ended = end.timestamp() as f64 <= world.wall_in(0).parse().unwrap();
        assert!(has_ended || !labels.contains(part), "{alert}");
    }
    let events = received["generic"].iter();
    let last: BTreeMap<_, _> =
        events.filter_map(|e| Some((e["details"]["problem"].as_str()?, &e["type"]))).collect();
    // Only its sender ends `no-majority` at a program, and these tests restart the sender.
    let mut committed = last.iter().filter(|(key, _)| **key != "no-majority");
    assert!(committed.all(|(key, kind)| *kind == "-problem" || !key.contains(part)), "{last:?}");
}

fn server_of_host(number: u16) -> Address {
    Address::new(format!("10.0.0.{number}"), 6378 + number)
}

/// Each host has a sentinel and, unless it is a witness, a stock server, which needs no lease to take writes.
fn three_hosts(replicas: u16) -> World {
    let mut world = World::new(3, replicas, false, "safe", 1, 0);
    world.spread_over_hosts();
    world.add_webhook(&WebhookConfig {
        name: "of-m".to_owned(),
        groups: vec!["m".to_owned()],
        ..webhook("slack")
    });
    add_receivers(&mut world);
    world
}

fn set_power(world: &mut World, host: u16, is_on: bool) {
    world.nodes.get_mut(&server_of_host(host)).into_iter().for_each(|node| node.paused = !is_on);
    if is_on {
        world.start_sentinel(host.into());
    } else {
        world.sentinels.remove(&host.into());
    }
}

#[test]
fn a_lost_host_is_one_alert_that_names_the_installation_the_effect_and_the_remedy() {
    let mut world = three_hosts(2);
    set_power(&mut world, 3, false);
    world.run(2 * DUE_MS);
    for format in FORMATS {
        for text in ["staging", "Clients can write. Host 10.0.0.3 is down", "First start host 10.0.0.3"] {
            assert!(has_text(&world, format, text), "{format} lacks {text}");
        }
    }
    // The sentinel is back long before its server.
    world.start_sentinel(3);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).1.len(), 1);
    world.nodes.get_mut(&server_of_host(3)).unwrap().paused = false;
    world.run(DUE_MS);
    assert_resolved(&world, "");
    assert_eq!(incidents(&world).0, ["sentinel/3/sdown"]);
    let messages = chat(&world);
    let [lost, back] = messages[..] else { panic!("{messages:#?}") };
    assert!(lost.starts_with("[staging] "), "{lost}");
    assert_eq!(
        back,
        "[staging] resolved: m: Clients can write. Host 10.0.0.3 is up, with sentinel 3 and its servers."
    );
    assert_eq!(world.webhooks.received["of-m"].len(), 2);
}

#[test]
fn a_server_that_does_not_return_with_its_host_gets_its_own_alert() {
    const KEY: &str = "m/10.0.0.3:6381/sdown";
    let mut world = three_hosts(2);
    set_power(&mut world, 3, false);
    world.run(DUE_MS);
    world.start_sentinel(3);
    world.run(DUE_MS);
    let summary = incidents(&world).1["sentinel/3/sdown"]["summary"].to_string();
    assert!(summary.contains("6381") && !summary.contains("Host 10.0.0.3"), "{summary}");
    world.run(3 * DUE_MS);
    assert_eq!(Vec::from_iter(incidents(&world).1.into_keys()), [KEY]);
    command(&mut world, "PAUSE m INSTANCE 10.0.0.3:6381");
    world.run(DUE_MS);
    let messages = chat(&world);
    let [_, host, server, _, paused] = messages[..] else { panic!("{messages:#?}") };
    assert!(host.ends_with("is up again, but a server on its host is down."), "{host}");
    assert!(server.contains("10.0.0.3:6381"), "{server}");
    assert!(paused.ends_with("10.0.0.3:6381 is still down, but in maintenance."), "{paused}");

    // This pause has no end, so it does not cover the sentinel.
    world.sentinels.remove(&3);
    world.run(DUE_MS);
    assert_eq!(Vec::from_iter(incidents(&world).1.into_keys()), ["sentinel/3/sdown"]);
}

#[test]
fn a_server_that_fails_long_after_its_sentinel_pages_again() {
    let mut world = three_hosts(2);
    world.sentinels.remove(&3);
    world.run(4 * DUE_MS);
    set_power(&mut world, 3, false);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, ["sentinel/3/sdown", "m/10.0.0.3:6381/sdown"]);
}

#[test]
fn maintenance_covers_the_sentinel_of_its_host_until_it_ends() {
    for (replicas, subject, message) in [
        (2, "m", "m is in maintenance for 1 min, without automatic failovers"),
        (2, "m INSTANCE 10.0.0.3:6381", "m: 10.0.0.3:6381 is in maintenance for 1 min"),
        (1, "m INSTANCE 10.0.0.3:26381", "m: 10.0.0.3:26381 is in maintenance for 1 min"),
    ] {
        let mut world = three_hosts(replicas);
        command(&mut world, &format!("PAUSE {subject} FOR 60 REASON new kernel"));
        world.run(1000);
        set_power(&mut world, 3, false);
        world.run(2 * DUE_MS);
        assert_eq!(incidents(&world).0, [""; 0], "{subject}");
        assert_eq!(chat(&world), [format!("[staging] {message}: new kernel")]);
        assert!(!problems::is_healthy(&world.status(1)), "scripts wait for the sentinel");
        command(&mut world, &format!("RESUME {subject}"));
        world.run(DUE_MS);
        assert_eq!(incidents(&world).0, ["sentinel/3/sdown"], "{subject}");
    }
}

#[test]
fn maintenance_covers_neither_another_host_nor_the_loss_of_the_majority() {
    let mut world = three_hosts(2);
    command(&mut world, "PAUSE m INSTANCE 10.0.0.3:6381 FOR 600");
    world.run(1000);
    world.sentinels.remove(&2);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, ["sentinel/2/sdown"]);
    set_power(&mut world, 3, false);
    world.run(DUE_MS);
    let summary = |world: &World| incidents(world).1[NO_MAJORITY]["summary"].as_str().unwrap().to_owned();
    assert!(summary(&world).starts_with("[staging] Connected clients can write, but"), "{}", summary(&world));
    world.kill(&server_of_host(1));
    world.run(DUE_MS);
    assert!(
        summary(&world).starts_with("[staging] Clients cannot write to m, unless"),
        "{}",
        summary(&world)
    );
}

#[test]
fn receivers_that_are_limited_to_critical_problems_get_no_warning() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    for format in FORMATS {
        let mut text = serde_json::to_value(webhook(format)).unwrap();
        text["severity"] = "critical".into();
        let limited: WebhookConfig = serde_json::from_value(text.clone()).unwrap();
        assert_eq!(serde_json::to_value(&limited).unwrap(), text);
        world.add_webhook(&limited);
    }
    world.restart_fleet(&[1, 2, 3]);
    world.run(DUE_MS);
    world.kill(&server(6381));
    world.run(2 * DUE_MS);
    assert!(FORMATS.iter().all(|format| !has_text(&world, format, "6381")));
    [6379, 6380].into_iter().for_each(|port| world.kill(&server(port)));
    world.run(DUE_MS);
    assert!(FORMATS.iter().all(|format| has_text(&world, format, "m: Clients cannot write.")));
    assert_eq!(incidents(&world).0, ["m/odown"]);
    command(&mut world, "REMOVE m");
    world.run(3000);
    assert_resolved(&world, "");
    assert!(matches!(chat(&world)[..], [_, end] if end.starts_with("resolved: ")), "{:#?}", chat(&world));
}

#[test]
fn a_start_a_stall_a_switchover_and_a_rolling_restart_page_nobody() {
    let mut world = fleet();
    for _ in 0..4 {
        pause(&mut world, 6381, true);
        world.run(2000);
        pause(&mut world, 6381, false);
        world.run(4000);
    }
    command(&mut world, "FAILOVER m");
    world.run(3000);
    for id in 1..=3 {
        world.sentinels.remove(&id);
        world.run(3000);
        world.start_sentinel(id);
        world.run(1000);
    }
    world.run(DUE_MS);
    assert!(has_text(&world, "generic", "+sdown") && has_text(&world, "generic", "+switch-master"));
    assert_eq!(incidents(&world).0, [""; 0]);
    assert!(!has_text(&world, "generic", "+problem") && !has_text(&world, "generic", "-problem"));
    let messages = chat(&world);
    assert!(
        matches!(messages[..], [only] if only.starts_with("m (planned): switched over")),
        "{messages:#?}"
    );
    assert!(messages[0].ends_with("data loss: none"), "{messages:#?}");
}

#[test]
fn a_chat_gets_one_message_for_a_failover_and_two_for_the_lost_server() {
    let mut world = fleet();
    world.kill(&server(6379));
    world.run(2 * DUE_MS);
    command(&mut world, "REMOVE m");
    world.run(3000);
    let mut messages = chat(&world);
    messages.retain(|text| !text.contains("no longer watched"));
    let [failover, start, end] = messages[..] else { panic!("{messages:#?}") };
    assert!(
        failover.starts_with("m: 127.0.0.1:6379 ") && failover.contains(" took over after "),
        "{failover}"
    );
    assert!(failover.contains("but nothing that WAIT confirmed"), "{failover}");
    assert!(start.contains("6379") && end.starts_with("resolved: "), "{messages:#?}");
}

#[test]
fn a_lasting_problem_pages_once_across_elections_and_restarts() {
    const KEY: &str = "m/127.0.0.1:6381/sdown";
    let mut world = fleet();
    pause(&mut world, 6381, true);
    world.run(6000);
    let leader = world.leader();
    world.stop_leader();
    world.run(2000);
    world.start_sentinel(leader);
    world.run(DUE_MS - 8000);
    let details = &incidents(&world).1[KEY]["custom_details"];
    assert!(details["evidence"].as_str().unwrap().contains("6381"), "{details}");
    let remedy = details["remedy"].as_str().unwrap().split('`').next().unwrap();
    for format in FORMATS {
        assert!(has_text(&world, format, remedy), "{format} lacks {remedy}");
    }
    world.restart_fleet(&[1, 2, 3]);
    world.run(15_000);
    assert!(incidents(&world).1.contains_key(KEY));
    pause(&mut world, 6381, false);
    world.restart_fleet(&[1, 2, 3]);
    world.run(15_000);
    assert_resolved(&world, "");
    assert_eq!(incidents(&world).0, [KEY]);
}

#[test]
fn a_replica_that_is_down_pages_only_after_the_maintenance() {
    let mut world = fleet();
    command(&mut world, "PAUSE m");
    pause(&mut world, 6381, true);
    world.run(2 * DUE_MS);
    assert_eq!(incidents(&world).0, [""; 0]);
    command(&mut world, "RESUME m");
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, ["m/127.0.0.1:6381/sdown"]);
}

#[test]
fn replicas_that_are_briefly_down_in_turn_page_nobody() {
    let mut world = World::new(3, 4, true, "safe", 1, 0);
    add_receivers(&mut world);
    for port in 6380..=6383 {
        pause(&mut world, port, true);
        world.run(5000);
        pause(&mut world, port, false);
        world.run(500);
    }
    assert!(has_text(&world, "generic", "+sdown"));
    assert_eq!(incidents(&world).0, [""; 0]);
}

#[test]
fn a_flapping_problem_stops_paging() {
    let mut world = fleet();
    for paused in [true, false].repeat(4) {
        pause(&mut world, 6381, paused);
        world.run(DUE_MS);
    }
    assert_eq!(incidents(&world).0.len(), 2);
    world.run(25_000);
    assert_resolved(&world, "");
}

#[test]
fn a_refused_failover_uses_the_key_of_odown_and_ends_with_its_group() {
    let mut world = fleet();
    (6379..=6381).for_each(|port| world.kill(&server(port)));
    world.run(DUE_MS);
    let (created, open) = incidents(&world);
    assert_eq!(open["m/odown"]["class"], "failover-refused");
    assert_eq!(created, ["m/odown"]);
    let alerts = world.webhooks.received["alertmanager"].iter().flat_map(|body| body.as_array().unwrap());
    let mut firing = alerts.filter(|alert| alert["labels"]["group"] == "m" && alert["startsAt"].is_string());
    assert!(firing.all(|alert| alert["labels"]["alertname"] == "VedetteOdown"));
    command(&mut world, "REMOVE m");
    world.run(3000);
    assert_resolved(&world, "");
}

#[test]
fn a_sentinel_without_a_majority_alerts_and_others_resolve_it() {
    let mut world = fleet();
    world.sentinels.retain(|id, _| *id == 1);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, [NO_MAJORITY]);
    world.kill(&server(6379));
    world.run(3000);
    for format in FORMATS {
        assert!(has_text(&world, format, "1 of 1 masters down: m (127.0.0.1:6379)"), "{format}");
    }
    world.restart_fleet(&[2, 3]);
    // It stays open until the dead server has an alert of its own.
    world.run(5000);
    assert_eq!(incidents(&world).0, [NO_MAJORITY]);
    world.run(7000);
    assert_resolved(&world, "no-majority");
}

#[test]
fn a_start_without_a_majority_alerts_until_the_fleet_is_recovered() {
    let mut world = fleet();
    world.restart_fleet(&[1]);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, [NO_MAJORITY]);
    world.recover(false);
    world.run(DUE_MS + 5000);
    assert_resolved(&world, "no-majority");
    assert!(incidents(&world).1.contains_key("sentinels-not-replaced/problem"));
}

#[test]
fn a_sentinel_that_cannot_join_alerts_until_it_has_joined() {
    for restarts in [false, true] {
        let mut world = World::new(3, 2, true, "safe", 1, 0);
        FORMATS.iter().for_each(|format| world.add_webhook(&webhook(format)));
        world.restart_fleet(&[1]);
        world.run(DUE_MS);
        assert_eq!(incidents(&world).0, [NO_MAJORITY]);
        for format in FORMATS {
            assert!(has_text(&world, format, "has not joined a fleet"), "{format}");
        }
        if restarts {
            world.restart_fleet(&[1]);
        }
        [2, 3].into_iter().for_each(|id| world.start_sentinel(id));
        world.run(DUE_MS);
        let of_first = |body: &&Value| body["dedup_key"] == format!("vedette/host-1/{NO_MAJORITY}");
        let requests = world.webhooks.received["pagerduty"].iter().filter(of_first);
        assert_eq!(Vec::from_iter(requests.map(|body| &body["event_action"])), ["trigger", "resolve"]);
        assert_eq!(incidents(&world).0.len(), 1);
        assert_eq!(has_text(&world, "generic", "-problem"), !restarts);
    }
}

#[test]
fn the_alert_of_an_isolated_sentinel_ends_although_it_has_restarted() {
    let mut world = fleet();
    let lost = world.leader();
    world.isolate(lost);
    world.run(DUE_MS);
    assert_eq!(incidents(&world).0, [NO_MAJORITY, &format!("sentinel/{lost}/sdown")]);
    world.sentinels.remove(&lost);
    world.heal_partitions();
    world.start_sentinel(lost);
    world.run(DUE_MS);
    assert_resolved(&world, "");
}

/// One replica is down for a while, and then the other for good.
fn one_ended_and_one_open_outage(world: &mut World) {
    pause(world, 6380, true);
    world.run(DUE_MS);
    pause(world, 6380, false);
    world.run(DUE_MS);
    pause(world, 6381, true);
    world.run(DUE_MS);
}

#[test]
fn a_new_receiver_gets_only_what_is_open() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.add_webhook(&WebhookConfig { name: "first".to_owned(), ..webhook("generic") });
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    one_ended_and_one_open_outage(&mut world);
    add_receivers(&mut world);
    assert_eq!(incidents(&world).0, ["m/127.0.0.1:6381/sdown"]);
    assert!(has_text(&world, "slack", "6381") && !has_text(&world, "slack", "6380"));
}

#[test]
fn a_returning_pager_gets_only_what_is_open() {
    for status in [503, 410, 400] {
        let mut world = fleet();
        world.webhooks.failure = Some(status);
        one_ended_and_one_open_outage(&mut world);
        world.webhooks.failure = None;
        FORMATS.iter().for_each(|name| command(&mut world, &format!("WEBHOOKS ENABLE {name}")));
        world.run(if status == 400 { 61_000 } else { 3000 });
        let created = incidents(&world).0.into_iter().filter(|key| !key.contains("webhook"));
        assert_eq!(created.collect::<Vec<_>>(), ["m/127.0.0.1:6381/sdown"], "{status}");
    }
}

#[test]
fn a_pager_whose_events_were_dropped_is_brought_up_to_date() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    // Only events that wait for a webhook fill the ring.
    world.add_webhook(&WebhookConfig { name: "all".into(), events: vec!["*".into()], ..webhook("generic") });
    add_receivers(&mut world);
    pause(&mut world, 6380, true);
    world.run(DUE_MS);
    world.webhooks.failure = Some(503);
    one_ended_and_one_open_outage(&mut world);
    // The leader takes an identical command for a retry.
    for value in 1..=vedette::monitoring::alerts::delivery::RING / 16 + 1 {
        command(&mut world, &format!("SET m{}", format!(" parallel-syncs {value}").repeat(16)));
        world.run(10);
    }
    world.run(1000);
    world.webhooks.failure = None;
    world.stop_leader();
    world.run(3000);
    assert!(has_text(&world, "pagerduty", "-webhook-dropped"));
    let open = incidents(&world).1.into_keys().filter(|key| key.starts_with("m/"));
    assert_eq!(open.collect::<Vec<_>>(), ["m/127.0.0.1:6381/sdown"]);
    assert!(has_text(&world, "slack", "6381"));
}

#[test]
fn heartbeats_outlive_a_leader_and_stop_without_a_majority() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.add_webhook(&WebhookConfig { heartbeat_seconds: Some(2), ..webhook("generic") });
    world.restart_fleet(&[1, 2, 3]);
    for expected in [5, 5, 0] {
        world.run(2000);
        let before = world.webhooks.received["generic"].len();
        world.run(10_000);
        assert_eq!(world.webhooks.received["generic"].len() - before, expected);
        world.stop_leader();
    }
    assert!(world.webhooks.received["generic"].iter().all(|body| body["type"] == "+heartbeat"));
}

#[test]
fn problems_beyond_the_limit_share_one_alert() {
    let groups: Vec<_> = (0..1030).map(|index| (format!("m{index}"), 7000 + index, 0)).collect();
    let mut world = World::with_groups(1, &groups, true, "safe", 0);
    world.nodes.values_mut().for_each(|node| node.alive = false);
    world.add_webhook(&WebhookConfig { events: vec!["+problem".to_owned()], ..webhook("pagerduty") });
    world.restart_fleet(&[1]);
    world.run(DUE_MS);
    let open = incidents(&world).1;
    assert_eq!(open.len(), 1025);
    assert!(open.contains_key("too-many-problems/problem"));
}

#[test]
fn the_alert_of_a_dead_replica_stays_open_when_the_other_one_dies_too() {
    let mut world = fleet();
    let is_open = |world: &World| incidents(world).1.keys().any(|key| key.contains("6381"));
    world.kill(&server(6381));
    world.run(DUE_MS);
    assert!(is_open(&world), "{:?}", incidents(&world));
    world.kill(&server(6380));
    world.run(3 * DUE_MS);
    assert!(is_open(&world), "{:?}", incidents(&world));
    assert!(chat(&world).iter().all(|text| !text.contains("resolved")), "{:?}", chat(&world));
}

#[test]
fn a_follower_at_its_client_limit_alerts() {
    let mut world = fleet();
    let follower = world.leader() % 3 + 1;
    let key = format!("sentinel-max-clients/{follower}");
    world.sentinels.get_mut(&follower).unwrap().note_client_limit(Some(99));
    world.run(DUE_MS);
    assert_eq!(Vec::from_iter(incidents(&world).1.into_keys()), [format!("{key}/problem")]);
    for id in 1..=3 {
        assert_eq!(world.status(id).problems.iter().filter(|problem| problem.key == key).count(), 1);
    }
    world.sentinels.get_mut(&follower).unwrap().note_client_limit(None);
    world.run(DUE_MS);
    assert_resolved(&world, &key);
}

#[test]
fn the_pause_of_a_stock_master_that_refuses_publish_alerts() {
    for is_valkey in [false, true] {
        let mut world = World::new(3, 2, false, "safe", 1, 0);
        add_receivers(&mut world);
        for is_paused in [false, true, false] {
            let master = world.nodes.get_mut(&server(6379)).unwrap();
            master.forbidden = vec!["PUBLISH".to_owned()];
            master.blocked = vec!["brpop", "xreadgroup", "wait", "FT.SEARCH"];
            master.blocked.extend((is_paused && !is_valkey).then_some("set"));
            master.paused_actions = is_valkey.then_some(if is_paused { "write" } else { "none" });
            world.run(DUE_MS);
            let open = incidents(&world).1;
            assert_eq!(open.keys().any(|key| key.contains("writes-paused")), is_paused, "{open:#?}");
        }
    }
}

#[test]
fn differing_webhooks_are_a_notice_while_two_sentinels_can_deliver() {
    const HALF_HOUR_MS: u64 = 1_800_000;
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.add_webhook(&webhook("generic"));
    world.restart_fleet(&[1, 2, 3]);
    world.run(5000);
    let failing_after = |world: &mut World, ms: u64| {
        world.run(1000);
        world.skip(ms);
        world.run(5000);
        let status = world.status(1);
        let listed = problems::of(&status);
        assert!(listed.iter().any(|problem| problem.key == "sentinels-differ"), "{listed:?}");
        Vec::from_iter(listed.iter().filter(|it| it.fails_status()).map(|it| it.key.clone()))
    };
    // Each host has its own receiver, and one of them has another name.
    world.report_webhooks(2, &["generic"]);
    world.report_webhooks(3, &["relay"]);
    assert_eq!(failing_after(&mut world, 2 * HALF_HOUR_MS), [""; 0]);

    world.report_webhooks(3, &[]);
    assert_eq!(failing_after(&mut world, 2 * HALF_HOUR_MS), [""; 0]);
    world.report_webhooks(3, &["generic"]);
    assert_eq!(failing_after(&mut world, 0), [""; 0]);
}
