//! Golden tests of the webhook body in each format, kept in `tests/system/alerting/golden`. `VEDETTE_BLESS=1`
//! rewrites them; review the result.

use serde_json::Value;
use std::path::Path;
use vedette::base::config::webhook::MinimumSeverity;
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::model::Address;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::stdx::calendar::rfc3339;
use vedette::base::stdx::time::Wall;
use vedette::monitoring::alerts::{FORMATS, Files, Target, request};

const KEY: &str = "R0123456789abcdefghijklmnopqrstu";

fn target(format: &str) -> Target {
    let mut config = WebhookConfig::new("ops", "https://hook.example/x");
    config.format = format.into();
    let mut files = Files::default();
    match format {
        "pagerduty" => files.key = Some(KEY.into()),
        "telegram" => config.chat = Some("-1001234567890".into()),
        "template" => {
            config.template = Some(
                "{\"text\": {{ headline|tojson }}, \"ids\": [{{ id }}, {{ message_id|tojson }}], \
                 \"why\": {{ details.reason|default('-')|tojson }}}"
                    .into(),
            );
        }
        _ => {}
    }
    Target::new(&config, &files).unwrap()
}

fn event(id: u64, kind: EventKind, payload: &str, details: &[(&str, &str)]) -> Event {
    Event {
        id,
        at_ms: 1_795_300_000_000 + id % 1_000_000,
        kind,
        group: "orders".into(),
        epoch: 41,
        instance: Some(Address::new("10.0.0.1", 6379)),
        payload: payload.into(),
        details: details.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
    }
}

fn sample_events() -> Vec<Event> {
    let mut switch = event(
        104,
        EventKind::SwitchMaster,
        "orders 10.0.0.1 6379 10.0.0.2 6379",
        &[("from", "10.0.0.1:6379"), ("to", "10.0.0.2:6379"), ("cause", "crashed")],
    );
    switch.instance = Some(Address::new("10.0.0.2", 6379));
    let mut test = event(106, EventKind::WebhookTest, "ops", &[]);
    (test.group, test.instance, test.epoch) = (String::new(), None, 0);
    vec![
        event(101, EventKind::SDown, "slave 10.0.0.1:6379 10.0.0.1 6379 @ orders 10.0.0.2 6379", &[]),
        event(102, EventKind::ODown, "master orders 10.0.0.1 6379 #quorum 2/2", &[]),
        event(
            103,
            EventKind::AbortNoGoodReplica,
            "master orders 10.0.0.1 6379",
            &[("reason", "2 < 3 & *no* `replica` <!channel> @everyone [x](http://e.example)")],
        ),
        switch,
        event(105, EventKind::ODownEnd, "master orders 10.0.0.1 6379", &[]),
        event(107, EventKind::ReplicaGone, "slave 10.0.0.1:6379 10.0.0.1 6379 @ orders 10.0.0.2 6379", &[]),
        test,
    ]
}

fn render_body(format: &str, event: &Event) -> Vec<u8> {
    request(event, &target(format), "c.1", Wall(event.at_ms)).unwrap().body
}

#[test]
fn every_format_matches_its_golden_file() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/alerting/golden");
    let bless = std::env::var_os("VEDETTE_BLESS").is_some();
    let mut wrong = Vec::new();
    for format in FORMATS {
        let mut rendered = String::new();
        for event in sample_events() {
            let body: Value = serde_json::from_slice(&render_body(format.name, &event)).unwrap();
            rendered.push_str(&format!(
                "== {}\n{}\n",
                event.kind.name(),
                serde_json::to_string_pretty(&body).unwrap()
            ));
        }
        let path = folder.join(format!("{}.txt", format.name));
        if bless {
            std::fs::write(&path, rendered).unwrap();
        } else if std::fs::read_to_string(&path).unwrap_or_default() != rendered {
            wrong.push(format.name);
        }
    }
    assert!(
        wrong.is_empty(),
        "output differs from tests/system/alerting/golden: {wrong:?}; VEDETTE_BLESS=1 rewrites the golden files"
    );
}

fn utf16_len(text: &str) -> usize {
    text.encode_utf16().count()
}

fn collect_strings<'a>(value: &'a Value, out: &mut Vec<&'a str>) {
    match value {
        Value::String(text) => out.push(text),
        Value::Array(items) => items.iter().for_each(|item| collect_strings(item, out)),
        Value::Object(map) => map.values().for_each(|item| collect_strings(item, out)),
        _ => {}
    }
}

/// Very long events with unusual characters stay within every vendor's limits.
#[test]
fn oversized_event_stays_within_every_limit() {
    let long = |c: &str, n: usize| c.repeat(n);
    let mut oversized = event(9_000_000_000_000, EventKind::ODown, &long("&<`*𝄞\n\u{202e}", 4000), &[]);
    oversized.group = long("g", 128);
    oversized.details = (0..40).map(|i| (format!("{i}{}", long("k", 300)), long("<&*\"\\", 2000))).collect();
    let body = |format: &str| -> Value { serde_json::from_slice(&render_body(format, &oversized)).unwrap() };
    let within = |value: &Value, most: usize| {
        let text = value.as_str().unwrap();
        assert!(utf16_len(text) <= most, "{} > {most}", utf16_len(text));
    };

    let slack = body("slack");
    within(&slack["text"], 40_000);
    within(&slack["blocks"][0]["text"]["text"], 150);
    assert!(slack["blocks"][1]["fields"].as_array().unwrap().len() <= 10);
    slack["blocks"][1]["fields"].as_array().unwrap().iter().for_each(|field| within(&field["text"], 2000));
    within(&slack["blocks"][2]["text"]["text"], 3000);

    assert!(
        render_body("teams", &oversized).len() <= 28 * 1024,
        "{}",
        render_body("teams", &oversized).len()
    );

    let discord = body("discord");
    let embed = &discord["embeds"][0];
    within(&embed["title"], 256);
    within(&embed["description"], 4096);
    let fields = embed["fields"].as_array().unwrap();
    assert!(fields.len() <= 25);
    for field in fields {
        within(&field["name"], 256);
        within(&field["value"], 1024);
        assert!(!field["value"].as_str().unwrap().is_empty());
    }
    let mut all = Vec::new();
    collect_strings(embed, &mut all);
    assert!(all.iter().map(|text| utf16_len(text)).sum::<usize>() <= 6000);

    let pagerduty = body("pagerduty");
    within(&pagerduty["dedup_key"], 255);
    within(&pagerduty["payload"]["summary"], 1024);
    assert!(render_body("pagerduty", &oversized).len() <= 512 * 1024);

    within(&body("telegram")["text"], 4096);
}

#[test]
fn trigger_and_resolve_share_key_and_failover_resolves_master_alerts() {
    let pagerduty = |kind| -> (String, String) {
        let body: Value =
            serde_json::from_slice(&render_body("pagerduty", &event(7, kind, "", &[]))).unwrap();
        let field = |name: &str| body[name].as_str().unwrap().to_owned();
        (field("event_action"), field("dedup_key"))
    };
    let labels = |kind| -> Vec<(Value, bool)> {
        let body: Value =
            serde_json::from_slice(&render_body("alertmanager", &event(7, kind, "", &[]))).unwrap();
        let at = rfc3339_of(7);
        let ended = |alert: &Value| alert["endsAt"].as_str().unwrap() < at.as_str();
        body.as_array().unwrap().iter().map(|alert| (alert["labels"].clone(), ended(alert))).collect()
    };
    for (begins, ends) in [
        (EventKind::ODown, EventKind::ODownEnd),
        (EventKind::SDown, EventKind::SDownEnd),
        (EventKind::LeaseLost, EventKind::LeaseBack),
        (EventKind::Unreachable, EventKind::UnreachableEnd),
        (EventKind::ODown, EventKind::SwitchMaster),
    ] {
        let (opened, closed) = (pagerduty(begins), pagerduty(ends));
        assert_eq!((opened.0.as_str(), closed.0.as_str()), ("trigger", "resolve"));
        assert_eq!(opened.1, closed.1);
        let opened = labels(begins);
        assert_eq!((opened.len(), opened[0].1), (1, false));
        assert!(
            labels(ends).iter().any(|(labels, ended)| *ended && *labels == opened[0].0),
            "{}",
            ends.name()
        );
    }
    assert_eq!(pagerduty(EventKind::AbortNoGoodReplica), pagerduty(EventKind::ODown), "the same incident");
}

#[test]
fn urls_are_code_quoted_in_chats_that_autolink() {
    let reason = [("reason", "see `http://e.example/x\n</code> http://e.example/y")];
    let event = event(7, EventKind::AbortVetoed, "master orders 10.0.0.1 6379 #http://e.example/z", &reason);
    for (format, open, close) in [("discord", "`", "`"), ("telegram", "<code>", "</code>")] {
        let body: Value = serde_json::from_slice(&render_body(format, &event)).unwrap();
        let mut all = Vec::new();
        collect_strings(&body, &mut all);
        assert!(all.iter().any(|text| text.contains("e.example")));
        for text in all {
            let text = text.replace(close, open);
            assert!(text.split(open).step_by(2).all(|outside| !outside.contains("e.example")), "{text}");
        }
    }
}

/// A dead sentinel is reported in every group but is one alert. A receiver of all groups gets it once, and it
/// resolves even if the sentinel returns at another address.
#[test]
fn down_sentinel_is_one_alert_for_all_groups() {
    let reported = |kind, group: &str, port, same: bool| {
        let mut event = event(7, kind, "", &[("sentinel", "3")]);
        (event.group, event.instance) = (group.into(), Some(Address::new("10.0.0.3", port)));
        event.details.extend(same.then(|| ("same_as".to_owned(), "6".to_owned())));
        event
    };
    let opened = reported(EventKind::SDown, "orders", 26379, false);
    let closed = reported(EventKind::SDownEnd, "cart", 26380, false);
    let body = |format: &str, event: &Event| -> Value {
        serde_json::from_slice(&render_body(format, event)).unwrap()
    };
    let key = |event: &Event| body("pagerduty", event)["dedup_key"].clone();
    assert_eq!(key(&opened), key(&closed));
    assert_ne!(key(&opened), key(&event(7, EventKind::SDown, "", &[])));
    let labels = |event: &Event| body("alertmanager", event)[0]["labels"].clone();
    assert_eq!(labels(&opened), labels(&closed));
    assert_eq!(labels(&opened)["sentinel"], "3");
    assert_eq!(body("pagerduty", &opened)["payload"]["summary"], "sentinel 3 (10.0.0.3:26379) is down");

    let mut config = WebhookConfig::new("ops", "https://hook.example/");
    let again = reported(EventKind::SDown, "cart", 26379, true);
    assert!(config.filter().wants(&opened) && !config.filter().wants(&again));
    config.groups = vec!["cart".into()];
    assert!(config.filter().wants(&again) && !config.filter().wants(&opened));
}

fn rfc3339_of(id: u64) -> String {
    rfc3339(Wall(1_795_300_000_000 + id))
}

#[test]
fn filters_match_name_severity_and_group_and_pass_resolves() {
    let wants = |change: &dyn Fn(&mut WebhookConfig), kind: EventKind, group: &str| {
        let mut config = WebhookConfig::new("ops", "https://hook.example/");
        change(&mut config);
        let mut event = event(1, kind, "ops", &[]);
        event.group = group.into();
        config.filter().wants(&event)
    };
    let all = |_: &mut WebhookConfig| {};
    assert!(wants(&all, EventKind::ODown, "m") && !wants(&all, EventKind::Replica, "m"));
    assert!(
        wants(&all, EventKind::WebhookTest, ""),
        "a webhook receives its test event regardless of the filter"
    );
    let downs = |c: &mut WebhookConfig| c.events = vec!["*down".into()];
    assert!(wants(&downs, EventKind::SDownEnd, "m") && !wants(&downs, EventKind::SwitchMaster, "m"));
    let verbose = |c: &mut WebhookConfig| c.severity = Some(MinimumSeverity::Verbose);
    assert!(wants(&verbose, EventKind::RoleChange, "m"));
    let orders = |c: &mut WebhookConfig| c.groups = vec!["orders-*".into()];
    assert!(wants(&orders, EventKind::ODown, "orders-1") && !wants(&orders, EventKind::ODown, "cart"));
    assert!(!wants(&orders, EventKind::WebhookDropped, ""), "a group filter excludes fleet-wide events");
    let pager = |c: &mut WebhookConfig| c.format = "pagerduty".into();
    assert!(wants(&pager, EventKind::ODown, "m") && wants(&pager, EventKind::LeaseBack, "m"));
    assert!(!wants(&pager, EventKind::TryFailover, "m") && !wants(&pager, EventKind::Monitor, "m"));
    let only = |c: &mut WebhookConfig| (c.format, c.events) = ("pagerduty".into(), vec!["+odown".into()]);
    for (kind, wanted) in [
        (EventKind::ODownEnd, true),
        (EventKind::SwitchMaster, true),
        (EventKind::SDown, false),
        (EventKind::SDownEnd, false),
    ] {
        assert_eq!(wants(&only, kind, "m"), wanted, "{}", kind.name());
    }
}

/// Uses the recorded events of a master crash. A chat gets only the important ones, unless its filter selects
/// all.
#[test]
fn chat_gets_few_messages_per_failover() {
    let script = include_str!("../../quick/sentinel/golden/crash_stock.txt");
    let (_, failover) = script.split_once("> kill 6379").unwrap();
    let reported = |format: &str, severity: Option<MinimumSeverity>| -> Vec<&str> {
        let mut config = WebhookConfig::new("ops", "https://hook.example/");
        (config.format, config.severity) = (format.into(), severity);
        let filter = config.filter();
        let wanted = |line: &&str| {
            let (name, payload) = line.split_once(' ').unwrap_or((*line, ""));
            EventKind::parse(name).is_some_and(|kind| filter.wants(&event(1, kind, payload, &[])))
        };
        failover.lines().filter(wanted).map(|line| line.split(' ').next().unwrap()).collect()
    };
    for format in ["slack", "teams", "discord", "telegram"] {
        let names = reported(format, None);
        assert_eq!(names[..2], ["+odown", "+switch-master"], "{format}: {names:?}");
        assert!(names.len() <= 5 && names.contains(&"-sdown"), "{format}: {names:?}");
        assert_eq!(
            reported(format, Some(MinimumSeverity::Warning)),
            reported("generic", None),
            "an explicit severity overrides the chat default"
        );
    }
    assert!(reported("generic", None).len() > 10);
}

#[test]
fn template_is_validated_at_start_with_line_numbers() {
    let validate = |text: &str| {
        let mut config = WebhookConfig::new("ops", "https://hook.example/");
        (config.format, config.template) = ("template".into(), Some(text.into()));
        Target::new(&config, &Files::default()).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(validate("{{ headline }}"), Ok(()));
    for (text, part) in [
        ("one\n{{ headline", "line 2: "),
        ("one\ntwo\n{{ no_such_name }}", "line 3: undefined value"),
        ("{% for i in range(10000) %}{% for j in range(10000) %}x{% endfor %}{% endfor %}", "fuel"),
    ] {
        let reported = validate(text).unwrap_err();
        assert!(reported.starts_with("webhook 'ops': template: ") && reported.contains(part), "{reported}");
    }
}

#[test]
fn custom_headers_are_sent_and_only_standard_formats_are_signed() {
    let mut config = WebhookConfig::new("ops", "https://hook.example/");
    config.headers.insert("X-Team".into(), "blue".into());
    config.headers.insert("Content-Type".into(), "text/x-own".into());
    let mut files = Files { secret: Some("a secret of the test".into()), ..Files::default() };
    files.headers.insert("Authorization".into(), "Bearer hunter2\n".into());
    for format in ["generic", "cloudevents", "slack"] {
        config.format = format.into();
        let target = Target::new(&config, &files).unwrap();
        let request = request(&sample_events()[0], &target, "c", Wall(0)).unwrap();
        let header = |name: &str| {
            let found: Vec<&str> =
                request.headers.iter().filter(|(n, _)| n == name).map(|(_, v)| v.as_str()).collect();
            assert!(found.len() <= 1, "{name} twice");
            found.first().copied()
        };
        assert_eq!(header("x-team"), Some("blue"));
        assert_eq!(header("content-type"), Some("text/x-own"));
        assert_eq!(header("authorization"), Some("Bearer hunter2"));
        assert_eq!(header("webhook-signature").is_some(), format != "slack");
        assert_eq!(header("webhook-id").is_some(), format != "slack");
        assert!(!format!("{request:?}").contains("hunter2"));
    }
    for (name, value) in
        [("Host", "x"), ("Webhook-Id", "x"), ("a b", "x"), ("X-A", "a\r\nX-B: c"), ("X-A", "")]
    {
        let mut config = WebhookConfig::new("ops", "https://hook.example/");
        config.headers.insert(name.into(), value.into());
        assert!(Target::new(&config, &Files::default()).is_err(), "{name}: {value}");
    }
}
