//! Tests of receivers that keep alerts open, in virtual time.

use super::renewal::{ALERTS_PER_REQUEST, FIRST_AFTER, INTERVAL, STANDBY_FROM, STANDBY_UNTIL};
use super::*;
use crate::base::config::webhook::WebhookConfig;
use crate::base::model::Address;
use crate::base::model::alert::{Alert, NO_MAJORITY, OCCASION, OUTCOME, SharedKey};
use crate::base::model::event::EventKind;
use crate::base::model::problems::Severity;
use crate::base::stdx::time::Wall;
use crate::monitoring::alerts::Files;
use serde_json::Value;

const START_MS: u64 = 1_800_000_000_000;
const MINUTE: Duration = Duration::from_secs(60);

/// One webhook and a receiver that answers at once.
struct Harness {
    delivery: Delivery,
    elapsed_ms: u64,
    last_id: u64,
    status: u16,
    /// Request bodies with their time of arrival.
    received: Vec<(u64, Value)>,
}

fn select_all_events(config: &mut WebhookConfig) {
    config.events = vec!["*".into()];
}

impl Harness {
    fn new(format: &str, configure: impl Fn(&mut WebhookConfig)) -> Harness {
        let mut config = WebhookConfig::new("ops", "https://hook.example/");
        config.format = format.into();
        configure(&mut config);
        let files = Files { key: Some("k".repeat(32)), ..Files::default() };
        let delivery =
            Delivery::new("c".into(), vec![Target::new(&config, &files).unwrap()], Rng::with_seed(1));
        Harness { delivery, elapsed_ms: 0, last_id: 0, status: 200, received: Vec::new() }
    }

    fn leader(format: &str) -> Harness {
        let mut harness = Harness::new(format, |_| ());
        harness.own();
        harness
    }

    /// A leader whose filter makes events such as `+sdown` open alerts.
    fn of_all_events(format: &str) -> Harness {
        let mut harness = Harness::new(format, select_all_events);
        harness.own();
        harness
    }

    fn now(&self) -> Now {
        Now { mono: Instant::from_millis(self.elapsed_ms), wall: Wall(START_MS + self.elapsed_ms) }
    }

    fn own(&mut self) {
        let assignment = WebhookAssignment { from: self.last_id + 1, ..WebhookAssignment::default() };
        self.feed(Input::Own { webhook: "ops".into(), assignment });
    }

    fn feed(&mut self, input: Input) {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let mut actions = Vec::new();
            self.delivery.handle(self.now(), input, &mut actions);
            for action in actions {
                let Action::Send { webhook, request } = action else { continue };
                self.received.push((self.now().wall.0, serde_json::from_slice(&request.body).unwrap()));
                let answer = Answer::Status { code: self.status, retry_after: None };
                assert!(
                    next.replace(Input::Answered { webhook, answer }).is_none(),
                    "two requests in flight"
                );
            }
        }
    }

    fn make(&self, kind: EventKind, group: &str, port: u16, payload: &str) -> Event {
        Event {
            id: self.last_id + 1,
            at_ms: self.now().wall.0,
            kind,
            group: group.into(),
            epoch: 1,
            instance: Some(Address::new("h", port)),
            payload: payload.into(),
            details: Vec::new(),
        }
    }

    fn emit(&mut self, event: Event) {
        self.last_id = event.id;
        self.feed(Input::Event(event));
    }

    fn event(&mut self, kind: EventKind, port: u16) {
        self.emit(self.make(kind, "g", port, ""));
    }

    /// Starts or ends a listed problem that shares the alert of `+odown`.
    fn problem(&mut self, kind: EventKind, key: &str, severity: Severity) {
        let shares = Some(SharedKey { event: EventKind::ODown, server: None, subject: None });
        let alert =
            Alert { severity, group: "g".into(), evidence: key.into(), shares, ..Alert::critical(key) };
        self.emit(alert.event(kind, self.last_id + 1, self.now().wall.0));
    }

    /// Starts or ends the uncommitted alert of a sentinel without a majority.
    fn no_majority(&mut self, kind: EventKind) {
        let now = self.now();
        let alert = Alert { evidence: "no majority".into(), ..Alert::critical(NO_MAJORITY) };
        self.delivery.webhooks[0].queue_local(now.mono, Origin::Fleet, &alert.local(kind, now, "1", false));
        self.feed(Input::Tick);
    }

    /// Slack's messages since the last call.
    fn messages(&mut self) -> Vec<String> {
        self.received.drain(..).map(|(_, body)| body["text"].as_str().unwrap().to_owned()).collect()
    }

    fn ledger_lists(&mut self, events: Vec<Event>) {
        let open = OpenProblems { as_of: self.last_id, events };
        self.delivery.set_open_problems(self.now(), open);
    }

    fn wait(&mut self, duration: Duration) {
        let until = self.now().mono + duration;
        while let Some(at) = self.delivery.next_wakeup().filter(|at| *at <= until) {
            self.elapsed_ms = self.elapsed_ms.max(at.as_micros().div_ceil(1000));
            self.feed(Input::Tick);
        }
        self.elapsed_ms = until.as_millis();
    }

    /// PagerDuty's requests since the last call.
    fn actions(&mut self) -> Vec<String> {
        let line = |(_, body): (u64, Value)| {
            let key = body["dedup_key"].as_str().unwrap().trim_start_matches("vedette/c/");
            format!("{} {key}", body["event_action"].as_str().unwrap())
        };
        self.received.drain(..).map(line).collect()
    }

    /// The labels of the alerts that fire now in an Alertmanager whose clock is `behind_ms` behind.
    fn firing(&self, behind_ms: u64) -> Vec<Value> {
        let time = |value: &Value| {
            chrono::DateTime::parse_from_rfc3339(value.as_str().unwrap()).unwrap().timestamp_millis() as u64
        };
        let mut ends: BTreeMap<String, u64> = BTreeMap::new();
        for (at, body) in &self.received {
            for alert in body.as_array().unwrap() {
                let end = time(&alert["endsAt"]);
                assert!(alert.get("startsAt").is_none_or(|start| time(start) <= end), "{alert}");
                let known = ends.entry(alert["labels"].to_string()).or_default();
                // An end in the future cannot shorten the alert.
                *known = if end <= at - behind_ms { end } else { end.max(*known) };
            }
        }
        let firing = ends.into_iter().filter(|(_, end)| *end > self.now().wall.0 - behind_ms);
        firing.map(|(labels, _)| serde_json::from_str(&labels).unwrap()).collect()
    }
}

#[test]
fn an_alert_fires_as_long_as_its_problem_and_ends_despite_clock_skew() {
    let mut am = Harness::of_all_events("alertmanager");
    am.event(EventKind::SDown, 1);
    am.wait(60 * MINUTE);
    assert_eq!(am.firing(0).len(), 1);
    am.received.clear();
    am.wait(INTERVAL);
    assert_eq!(am.firing(0).len(), 1, "it returns after a restart of Alertmanager");

    am.event(EventKind::SDownEnd, 1);
    assert!(am.firing(1000).is_empty());
    assert_eq!(am.firing(60_000).len(), 1);
    am.wait(2 * MINUTE);
    assert!(am.firing(60_000).is_empty(), "the end is repeated");
    am.wait(4 * MINUTE);
    am.received.clear();
    am.wait(60 * MINUTE);
    assert!(am.received.is_empty(), "but not forever");
}

#[test]
fn a_new_leader_renews_what_the_ledger_lists_and_ends_the_rest() {
    let mut am = Harness::new("alertmanager", select_all_events);
    am.event(EventKind::SDown, 1);
    let count = ALERTS_PER_REQUEST as u16 + 5;
    let listed = (2..2 + count).map(|port| am.make(EventKind::SDown, "g", port, "")).collect();
    am.ledger_lists(listed);
    am.wait(MINUTE);
    assert!(am.received.is_empty(), "a follower sends nothing");
    am.own();
    // The comparison sends each alert on its own.
    am.wait(FIRST_AFTER / 2);
    am.received.clear();
    am.wait(FIRST_AFTER / 2);
    assert_eq!(am.received.len(), 2);
    let firing = am.firing(0);
    assert_eq!(firing.len(), usize::from(count));
    assert!(firing.iter().all(|labels| labels["instance"] != "h:1"));
}

#[test]
fn without_a_majority_a_sentinel_renews_alerts_for_a_limited_time() {
    let mut am = Harness::of_all_events("alertmanager");
    am.event(EventKind::ODown, 1);
    am.wait(MINUTE);
    am.feed(Input::Disown { webhook: "ops".into() });
    am.delivery.set_majority_lost(Some(am.now().mono));
    let before = am.received.len();
    am.wait(STANDBY_FROM - INTERVAL);
    assert_eq!(am.received.len(), before);
    for _ in 0..55 {
        am.wait(MINUTE);
        assert_eq!(am.firing(0).len(), 1);
    }
    am.wait(STANDBY_UNTIL);
    assert!(am.firing(0).is_empty() && am.delivery.next_wakeup().is_none());
}

#[test]
fn a_failed_renewal_is_reported_and_does_not_delay_events() {
    let mut am = Harness::of_all_events("alertmanager");
    am.event(EventKind::SDown, 1);
    am.status = 503;
    am.wait(10 * MINUTE);
    assert!(am.delivery.status()[0].last_error.as_ref().unwrap().starts_with("cannot renew alerts"));
    am.status = 200;
    am.event(EventKind::SDown, 2);
    let status = am.delivery.status().remove(0);
    assert_eq!((status.delivered, status.last_error), (2, None));
}

#[test]
fn a_late_single_event_still_fires() {
    let mut am = Harness::of_all_events("alertmanager");
    let event = am.make(EventKind::DataLossRisk, "g", 1, "");
    am.wait(60 * MINUTE);
    am.emit(event);
    am.wait(14 * MINUTE);
    assert_eq!(am.firing(0).len(), 1);
}

#[test]
fn each_server_has_its_own_alert() {
    let mut pager = Harness::of_all_events("pagerduty");
    pager.event(EventKind::ForeignData, 1);
    pager.event(EventKind::ForeignData, 2);
    pager.event(EventKind::ForeignDataEnd, 1);
    let expected = ["trigger g/h:1/foreign-data", "trigger g/h:2/foreign-data", "resolve g/h:1/foreign-data"];
    assert_eq!(pager.actions(), expected);
    pager.event(EventKind::ForeignDataEnd, 2);
    assert_eq!(pager.actions(), ["resolve g/h:2/foreign-data"]);

    let mut am = Harness::of_all_events("alertmanager");
    am.emit(Event { instance: None, ..am.make(EventKind::WebhookEnabled, "", 0, "chat") });
    let alerts = am.received[0].1.as_array().unwrap();
    assert_eq!(alerts[0]["labels"]["webhook"], "chat");
    assert_eq!(alerts.len(), 1);
}

#[test]
fn removing_a_group_or_a_replica_resolves_its_alerts() {
    let mut pager =
        Harness::new("pagerduty", |config| config.events = vec!["+sdown".into(), "+foreign-data".into()]);
    pager.own();
    pager.event(EventKind::SDown, 1);
    pager.event(EventKind::SDown, 2);
    pager.event(EventKind::ForeignData, 3);
    pager.event(EventKind::OtherSentinels, 1);
    pager.emit(pager.make(EventKind::SDown, "other", 4, ""));
    assert_eq!(pager.actions().len(), 4);
    pager.event(EventKind::ReplicaGone, 3);
    assert_eq!(pager.actions(), ["resolve g/h:3/foreign-data", "resolve g/h:3/sdown"]);

    pager.status = 500;
    pager.event(EventKind::MonitorEnd, 1);
    pager.status = 200;
    pager.wait(MINUTE);
    let expected = ["resolve g/h:1/sdown", "resolve g/h:1/sdown", "resolve g/h:2/sdown", "resolve g/odown"];
    assert_eq!(pager.actions(), expected);
}

#[test]
fn the_alert_of_a_sentinel_ends_with_the_last_group_that_reported_it() {
    let mut am = Harness::of_all_events("alertmanager");
    for group in ["a", "b"] {
        let details = vec![("sentinel".to_owned(), "3".to_owned())];
        am.emit(Event { details, ..am.make(EventKind::SDown, group, 9, "") });
    }
    for (group, expected) in [("a", 1), ("b", 0)] {
        am.emit(am.make(EventKind::MonitorEnd, group, 1, ""));
        for _ in 0..2 {
            assert_eq!(am.firing(0).iter().filter(|labels| labels["sentinel"] == "3").count(), expected);
            am.wait(MINUTE);
        }
    }
}

#[test]
fn only_a_refused_command_that_a_failover_needs_is_critical() {
    for (command, severity) in [
        ("CONFIG GET", "warning"),
        ("CLIENT PAUSE", "warning"),
        ("PUBLISH", "warning"),
        ("SLAVEOF", "critical"),
        ("PING", "critical"),
        ("VEDETTE LEASE", "critical"),
    ] {
        let payload =
            format!("master g h 1 #command {command} not permitted: the sentinel's ACL user needs +x");
        let (mut pager, mut am) =
            (Harness::of_all_events("pagerduty"), Harness::of_all_events("alertmanager"));
        pager.emit(pager.make(EventKind::CommandRefused, "g", 1, &payload));
        am.emit(am.make(EventKind::CommandRefused, "g", 1, &payload));
        assert_eq!(pager.received[0].1["payload"]["severity"], severity, "{command}");
        assert_eq!(pager.actions(), [format!("trigger g/h:1/{}/command-refused", command.replace(' ', "-"))]);
        let labels = am.firing(0).remove(0);
        assert_eq!(
            (labels["severity"].as_str(), labels["command"].as_str()),
            (Some(severity), Some(command))
        );
        am.emit(am.make(EventKind::CommandObeyed, "g", 1, &payload));
        assert!(am.firing(0).is_empty());
    }
}

#[test]
fn long_keys_stay_distinct() {
    let mut pager = Harness::of_all_events("pagerduty");
    for port in [1, 2] {
        let instance = Some(Address::new("h".repeat(200), port));
        pager.emit(Event { instance, ..pager.make(EventKind::ForeignData, &"g".repeat(128), port, "") });
    }
    let keys: Vec<_> = pager.received.iter().map(|(_, body)| body["dedup_key"].as_str().unwrap()).collect();
    assert!(keys[0] != keys[1] && keys[0].chars().count() <= 255, "{keys:?}");
}

#[test]
fn discord_gets_a_pause_when_its_limit_is_used_up_and_is_disabled_by_404() {
    let mut discord = Harness::of_all_events("discord");
    for port in [1, 2] {
        let event = discord.make(EventKind::ODown, "g", port, "");
        discord.last_id += 1;
        discord.delivery.handle(discord.now(), Input::Event(event), &mut Vec::new());
    }
    let answer = Answer::Status { code: 204, retry_after: Some(Duration::from_secs(2)) };
    discord.feed(Input::Answered { webhook: "ops".into(), answer });
    discord.status = 404;
    discord.wait(60 * MINUTE);
    assert_eq!(discord.received.iter().map(|(at, _)| at - START_MS).collect::<Vec<_>>(), [2000]);
    assert!(discord.delivery.status()[0].disabled.as_ref().unwrap().contains("404"));
}

/// The events of a failover that is refused.
const OUTAGE: [EventKind; 4] =
    [EventKind::SDown, EventKind::LeaseLost, EventKind::ODown, EventKind::AbortNoGoodReplica];

#[test]
fn an_outage_pages_once_with_the_severity_of_its_problem() {
    for severity in [Severity::Warning, Severity::Critical] {
        let [mut pager, mut am] = ["pagerduty", "alertmanager"].map(Harness::leader);
        for harness in [&mut pager, &mut am] {
            OUTAGE.into_iter().for_each(|kind| harness.event(kind, 1));
            harness.problem(EventKind::Problem, "outage", severity);
            harness.wait(MINUTE);
        }
        assert_eq!(pager.received[0].1["payload"]["severity"], severity.name());
        assert_eq!(pager.actions(), ["trigger g/odown"]);
        let firing = am.firing(0);
        assert!(firing.len() == 1 && firing[0]["severity"] == severity.name(), "{firing:?}");
    }
}

#[test]
fn an_alert_that_becomes_critical_fires_once_and_ends() {
    let mut am = Harness::leader("alertmanager");
    am.problem(EventKind::Problem, "suspect", Severity::Warning);
    am.problem(EventKind::Problem, "down", Severity::Critical);
    let firing = am.firing(0);
    assert!(firing.len() == 1 && firing[0]["severity"] == "critical", "{firing:?}");
    am.problem(EventKind::ProblemEnd, "down", Severity::Critical);
    am.wait(INTERVAL);
    let firing = am.firing(0);
    assert!(firing.len() == 1 && firing[0]["severity"] == "warning", "{firing:?}");
    am.problem(EventKind::ProblemEnd, "suspect", Severity::Warning);
    assert!(am.firing(0).is_empty());
}

#[test]
fn a_pager_gets_the_alarms_that_leave_no_problem_open() {
    let mut pager = Harness::leader("pagerduty");
    for kind in [EventKind::MoveFailed, EventKind::SentinelDisk, EventKind::FailoverEndTimeout] {
        pager.event(kind, 1);
    }
    assert_eq!(pager.actions(), ["trigger evt_c_1", "trigger evt_c_2", "trigger evt_c_3"]);
}

#[test]
fn a_pager_gets_other_events_only_if_they_are_alarms_or_its_filter_names_them() {
    let mut pager = Harness::leader("pagerduty");
    for kind in [EventKind::SDown, EventKind::SDownEnd, EventKind::SwitchMaster, EventKind::DataLossRisk] {
        pager.event(kind, 1);
        pager.wait(MINUTE);
    }
    assert_eq!(pager.actions(), ["trigger evt_c_4"]);

    let mut pager = Harness::new("pagerduty", |config| config.events = vec!["+sdown".into()]);
    pager.own();
    pager.event(EventKind::SDown, 1);
    pager.event(EventKind::SDownEnd, 1);
    assert_eq!(pager.actions(), ["trigger g/h:1/sdown", "resolve g/h:1/sdown"]);
}

#[test]
fn a_new_leader_resolves_what_an_earlier_one_may_have_opened() {
    let mut pager = Harness::new("pagerduty", |_| ());
    pager.event(EventKind::SDown, 1);
    pager.problem(EventKind::Problem, "outage", Severity::Critical);
    pager.own();
    pager.status = 503;
    pager.problem(EventKind::ProblemEnd, "outage", Severity::Critical);
    pager.event(EventKind::SDownEnd, 1);
    pager.status = 200;
    pager.received.clear();
    pager.wait(MINUTE);
    assert_eq!(pager.actions(), ["resolve g/odown"]);
}

#[test]
fn a_problem_that_ends_before_it_is_sent_is_not_resolved() {
    let mut pager = Harness::leader("pagerduty");
    pager.status = 503;
    pager.event(EventKind::DataLossRisk, 1);
    pager.problem(EventKind::Problem, "outage", Severity::Critical);
    pager.problem(EventKind::ProblemEnd, "outage", Severity::Critical);
    pager.status = 200;
    pager.wait(MINUTE);
    assert_eq!(pager.actions(), ["trigger evt_c_1"; 2]);
}

#[test]
fn only_a_pager_gets_the_end_of_no_majority_without_its_start() {
    for (format, expected) in [("pagerduty", 2), ("slack", 0), ("generic", 0)] {
        let mut harness = Harness::leader(format);
        harness.no_majority(EventKind::ProblemEnd);
        harness.emit(Alert::critical(NO_MAJORITY).event(EventKind::ProblemEnd, 1, START_MS));
        assert_eq!(harness.received.len(), expected, "{format}");
    }
    let mut chat = Harness::leader("slack");
    for kind in [EventKind::Problem, EventKind::ProblemEnd, EventKind::ProblemEnd] {
        chat.no_majority(kind);
    }
    assert_eq!(chat.messages(), ["no majority", "resolved: The sentinels have a majority again."]);
    chat.status = 503;
    chat.no_majority(EventKind::Problem);
    chat.status = 200;
    chat.no_majority(EventKind::ProblemEnd);
    chat.wait(MINUTE);
    assert_eq!(chat.messages(), ["no majority"], "the start was refused");
}

#[test]
fn a_chat_gets_the_start_and_the_end_of_an_outage_and_the_summary_of_a_failover() {
    let mut chat = Harness::leader("slack");
    OUTAGE.into_iter().for_each(|kind| chat.event(kind, 1));
    chat.problem(EventKind::Problem, "down", Severity::Critical);
    chat.problem(EventKind::Problem, "refused", Severity::Critical);
    chat.problem(EventKind::ProblemEnd, "down", Severity::Critical);
    let details = [(OUTCOME, "h:1 died; h:2 took over"), (OCCASION, "drill")];
    let details = details.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    chat.emit(Event { details, ..chat.make(EventKind::SwitchMaster, "g", 2, "") });
    chat.event(EventKind::SDownEnd, 1);
    chat.problem(EventKind::ProblemEnd, "refused", Severity::Critical);
    chat.wait(MINUTE);
    assert_eq!(
        chat.messages(),
        ["g: down", "g (drill): h:1 died; h:2 took over", "resolved: g: The problem refused has ended."]
    );
}
