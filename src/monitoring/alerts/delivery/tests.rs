//! Webhook delivery tests in virtual time.

use super::answer::REJECTED_ATTEMPTS_MAX;
use super::*;
use crate::base::config::webhook::WebhookConfig;
use crate::base::model::event::EventKind;
use crate::monitoring::alerts::Files;

struct Harness {
    delivery: Delivery,
    now_ms: u64,
    actions: Vec<Action>,
}

fn event(id: u64, kind: EventKind) -> Event {
    Event {
        id,
        at_ms: 0,
        kind,
        group: "m".into(),
        epoch: 1,
        instance: None,
        payload: String::new(),
        details: Vec::new(),
    }
}

impl Harness {
    fn with(webhooks: &[&str]) -> Harness {
        let targets = webhooks.iter().map(|name| {
            let config = WebhookConfig::new(name, "https://user:hunter2@hook.example/secret-path?k=v");
            Target::new(&config, &Files::default()).unwrap()
        });
        let delivery = Delivery::new("c".into(), targets.collect(), Rng::with_seed(7));
        Harness { delivery, now_ms: 0, actions: Vec::new() }
    }

    fn feed(&mut self, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        self.delivery.handle(Now::at_millis(self.now_ms), input, &mut actions);
        self.actions.extend(actions.iter().filter(|a| matches!(a, Action::Notice { .. })).map(|a| match a {
            Action::Notice { webhook, text } => {
                Action::Notice { webhook: webhook.clone(), text: text.clone() }
            }
            _ => unreachable!(),
        }));
        actions
    }

    fn event(&mut self, id: u64, kind: EventKind) -> Vec<Action> {
        self.feed(Input::Event(event(id, kind)))
    }

    fn own(&mut self, webhook: &str, from: u64) -> Vec<Action> {
        self.feed(Input::Own {
            webhook: webhook.into(),
            assignment: WebhookAssignment { from, ..WebhookAssignment::default() },
        })
    }

    fn answer(&mut self, webhook: &str, code: u16) -> Vec<Action> {
        self.feed(Input::Answered {
            webhook: webhook.into(),
            answer: Answer::Status { code, retry_after: None },
        })
    }

    /// Advances to the next wakeup and returns the elapsed time.
    fn sleep(&mut self) -> (u64, Vec<Action>) {
        let at = self.delivery.next_wakeup().expect("a wakeup is scheduled").as_micros().div_ceil(1000);
        let slept = at.saturating_sub(self.now_ms);
        self.now_ms = at.max(self.now_ms);
        (slept, self.feed(Input::Tick))
    }

    fn notices(&self) -> Vec<&str> {
        self.actions
            .iter()
            .filter_map(|a| if let Action::Notice { text, .. } = a { Some(text.as_str()) } else { None })
            .collect()
    }
}

/// The webhook and event id of each request.
fn sent(actions: &[Action]) -> Vec<(String, u64)> {
    let of = |action: &Action| {
        let Action::Send { webhook, request } = action else { return None };
        let (_, id) = request.headers.iter().find(|(name, _)| *name == "webhook-id")?;
        Some((webhook.clone(), id.rsplit('_').next()?.parse().ok()?))
    };
    actions.iter().filter_map(of).collect()
}

/// The cursor and the number of abandoned events in each progress report.
fn progress(actions: &[Action]) -> Vec<(u64, u64)> {
    reports(actions)
        .into_iter()
        .map(|report| (report.up_to, report.dead.len() as u64 + report.lost))
        .collect()
}

fn reports(actions: &[Action]) -> Vec<Progress> {
    let of = |action: &Action| match action {
        Action::Progress(progress) => Some(progress.clone()),
        _ => None,
    };
    actions.iter().filter_map(of).collect()
}

fn to(webhook: &str, id: u64) -> Vec<(String, u64)> {
    vec![(webhook.to_owned(), id)]
}

#[test]
fn events_go_out_one_at_a_time_and_in_order() {
    let mut harness = Harness::with(&["ops"]);
    assert!(
        harness.event(1, EventKind::Monitor).is_empty(),
        "a node that does not own the webhook sends nothing"
    );
    assert_eq!(sent(&harness.own("ops", 1)), to("ops", 1));
    assert!(sent(&harness.event(2, EventKind::ODown)).is_empty(), "one request in flight");
    let after = harness.answer("ops", 200);
    assert_eq!(progress(&after), [(1, 0)]);
    assert_eq!(sent(&after), to("ops", 2));
    assert_eq!(progress(&harness.answer("ops", 204)), [(2, 0)]);
    assert!(harness.sleep().1.is_empty(), "the comparison finds nothing to send");
    assert_eq!(harness.delivery.next_wakeup(), None);
}

#[test]
fn filtered_events_are_skipped_and_cursor_commit_is_deferred() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    for id in 1..=40 {
        assert!(harness.event(id, EventKind::Replica).is_empty(), "a notice; the filter wants warnings");
    }
    assert!(harness.sleep().1.is_empty(), "the comparison finds nothing to send");
    let (_, actions) = harness.sleep();
    assert_eq!(harness.now_ms, 5_000);
    assert_eq!(progress(&actions), [(40, 0)], "one commit for all forty");
    assert_eq!(harness.delivery.next_wakeup(), None);
}

#[test]
fn retries_back_off_and_keep_the_id() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    assert_eq!(sent(&harness.event(1, EventKind::SwitchMaster)), to("ops", 1));
    let mut waits = Vec::new();
    for _ in 0..12 {
        assert!(progress(&harness.answer("ops", 503)).is_empty());
        let (slept, actions) = harness.sleep();
        assert_eq!(sent(&actions), to("ops", 1));
        waits.push(slept);
    }
    assert!((1_000..=2_000).contains(&waits[0]), "{waits:?}");
    assert!(waits.iter().all(|wait| (1_000..=300_000).contains(wait)), "{waits:?}");
    assert!(waits[11] >= 150_000, "{waits:?}");
    let status = harness.delivery.status();
    assert_eq!((status[0].pending, status[0].failures, status[0].delivered_up_to), (1, 12, 0));
    assert_eq!(progress(&harness.answer("ops", 200)), [(1, 0)]);
    assert_eq!(harness.delivery.status()[0].last_error, None);
}

#[test]
fn retry_after_is_capped_at_one_hour() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::SwitchMaster);
    let rate_limited = |s| Answer::Status { code: 429, retry_after: Some(Duration::from_secs(s)) };
    harness.feed(Input::Answered { webhook: "ops".into(), answer: rate_limited(60) });
    assert_eq!(harness.sleep().0, 60_000);
    harness.feed(Input::Answered { webhook: "ops".into(), answer: rate_limited(1_000_000) });
    assert_eq!(harness.sleep().0, 3_600_000);
}

#[test]
fn event_is_abandoned_after_24_hours_and_next_is_sent() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::SwitchMaster);
    let mut tries = 0;
    let given_up = loop {
        tries += 1;
        let actions = harness.answer("ops", 500);
        if !progress(&actions).is_empty() {
            break actions;
        }
        harness.sleep();
    };
    assert_eq!(progress(&given_up), [(1, 1)]);
    assert!(harness.now_ms >= 24 * 3_600_000 && harness.now_ms <= 24 * 3_600_000 + 300_000);
    assert!((288..600).contains(&tries), "{tries}");
    assert!(harness.notices().len() < 60, "the log is not flooded: {}", harness.notices().len());
    // The drop notice is subject to the same backoff as other events. With nothing left to send, no wakeup is
    // scheduled.
    harness.sleep();
    assert_eq!(harness.delivery.next_wakeup(), None);
    assert_eq!(sent(&harness.event(2, EventKind::WebhookDropped)), to("ops", 2));
}

#[test]
fn dropped_drop_notice_is_not_reported() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::WebhookDropped);
    harness.now_ms += 25 * 3_600_000;
    assert_eq!(progress(&harness.answer("ops", 500)), [(1, 0)]);
}

#[test]
fn status_410_disables_webhook_until_enabled() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::SwitchMaster);
    let reported = reports(&harness.answer("ops", 410));
    assert_eq!((reported.len(), reported[0].up_to), (1, 0), "the event itself still waits");
    assert!(reported[0].disabled.as_deref().unwrap().contains("410 (Gone)"));
    assert!(sent(&harness.event(2, EventKind::SwitchMaster)).is_empty());
    assert_eq!(harness.delivery.next_wakeup(), None);
    let disabled =
        WebhookAssignment { from: 1, disabled: reported[0].disabled.clone(), ..WebhookAssignment::default() };
    assert!(harness.feed(Input::Own { webhook: "ops".into(), assignment: disabled.clone() }).is_empty());
    let mut next = Harness::with(&["ops"]);
    next.event(1, EventKind::SwitchMaster);
    assert!(
        next.feed(Input::Own { webhook: "ops".into(), assignment: disabled }).is_empty(),
        "the next owner does not send either"
    );
    assert_eq!(sent(&next.own("ops", 1)), to("ops", 1), "enabled: it goes on where it stopped");
    assert_eq!(sent(&next.answer("ops", 200)), []);
}

/// An operator's request must not wait up to 5 minutes for the backoff to end.
#[test]
fn operator_request_skips_backoff() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::SwitchMaster);
    for _ in 0..12 {
        assert!(sent(&harness.answer("ops", 500)).is_empty());
        assert_eq!(sent(&harness.sleep().1), to("ops", 1));
    }
    harness.answer("ops", 500);
    assert!(sent(&harness.event(2, EventKind::SwitchMaster)).is_empty(), "the backoff still applies");
    assert!(sent(&harness.own("ops", 1)).is_empty(), "there was no operator request");
    let assignment = WebhookAssignment { from: 1, wake: true, ..WebhookAssignment::default() };
    assert_eq!(sent(&harness.feed(Input::Own { webhook: "ops".into(), assignment })), to("ops", 1));
    assert_eq!(sent(&harness.answer("ops", 200)), to("ops", 2));
}

#[test]
fn rejected_message_becomes_dead_letter() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::ODown);
    harness.event(2, EventKind::ODownEnd);
    let mut actions = harness.answer("ops", 400);
    for _ in 1..REJECTED_ATTEMPTS_MAX {
        assert!(reports(&actions).is_empty());
        assert_eq!(sent(&harness.sleep().1), to("ops", 1));
        actions = harness.answer("ops", 400);
    }
    let reported = reports(&actions);
    assert_eq!((reported[0].up_to, reported[0].dead[0].event.id), (1, 1));
    assert!(reported[0].dead[0].why.contains("400"), "{:?}", reported[0].dead);
    assert!(harness.now_ms < 60_000, "not for a day");
    assert_eq!(sent(&harness.sleep().1), to("ops", 2));
}

#[test]
fn replay_follows_new_events_and_is_reported_once() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    let old = Event {
        id: 1,
        at_ms: 0,
        kind: EventKind::ODown,
        group: "m".into(),
        epoch: 1,
        instance: None,
        payload: String::new(),
        details: Vec::new(),
    };
    harness.event(1, EventKind::ODown);
    harness.answer("ops", 200);
    assert_eq!(sent(&harness.event(2, EventKind::ODown)), to("ops", 2));
    let assignment = WebhookAssignment { from: 2, replay: vec![old], ..WebhookAssignment::default() };
    let again =
        |assignment: &WebhookAssignment| Input::Own { webhook: "ops".into(), assignment: assignment.clone() };
    assert!(harness.feed(again(&assignment)).is_empty(), "one request in flight");
    assert_eq!(sent(&harness.answer("ops", 200)), to("ops", 1));
    assert_eq!(harness.delivery.status()[0].pending, 1);
    let done = harness.answer("ops", 200);
    assert_eq!(reports(&done)[0].replayed, [1]);
    assert!(harness.feed(again(&assignment)).is_empty(), "a finished but uncommitted replay is not resent");
    assert!(harness.feed(again(&WebhookAssignment { from: 3, ..WebhookAssignment::default() })).is_empty());
    assert_eq!(sent(&harness.feed(again(&assignment))), to("ops", 1), "asked for a second time");
}

/// The pending count excludes filtered events.
#[test]
fn a_replay_counts_what_the_filter_lets_through() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 3);
    harness.event(3, EventKind::ODown);
    let replay = vec![event(1, EventKind::RoleChange), event(2, EventKind::ODown)];
    harness.feed(Input::Own {
        webhook: "ops".into(),
        assignment: WebhookAssignment { from: 3, replay, ..WebhookAssignment::default() },
    });
    assert_eq!(harness.delivery.status()[0].pending, 2, "the event in flight, and one of the two replays");
}

#[test]
fn dead_receiver_does_not_delay_others() {
    let mut harness = Harness::with(&["dead", "alive"]);
    harness.own("dead", 1);
    harness.own("alive", 1);
    let first = harness.event(1, EventKind::ODown);
    assert_eq!(sent(&first), [("dead".to_owned(), 1), ("alive".to_owned(), 1)]);
    for id in 2..=100 {
        harness.event(id, EventKind::ODown);
        let actions = harness.answer("alive", 200);
        assert_eq!(progress(&actions), [(id - 1, 0)]);
        assert_eq!(sent(&actions), to("alive", id));
    }
    assert_eq!(harness.delivery.status()[0].pending, 100);
}

#[test]
fn new_owner_resumes_at_committed_cursor() {
    let mut old = Harness::with(&["ops"]);
    let mut new = Harness::with(&["ops"]);
    old.own("ops", 1);
    for id in 1..=3 {
        old.event(id, EventKind::ODown);
        new.event(id, EventKind::ODown);
    }
    let committed = progress(&old.answer("ops", 200))[0].0;
    // Event 2 is delivered too, but the old owner loses leadership before committing that.
    old.feed(Input::Disown { webhook: "ops".into() });
    let late = old.answer("ops", 200);
    assert_eq!((progress(&late), sent(&late).len()), (vec![(2, 0)], 0), "a former owner only reports it");
    assert!(old.event(4, EventKind::ODown).is_empty());
    assert_eq!(sent(&new.own("ops", committed + 1)), to("ops", 2), "at least once, same id");
    // On regaining leadership, delivery restarts from the cursor.
    assert_eq!(sent(&old.own("ops", 4)), to("ops", 4));
    assert!(old.own("ops", 4).is_empty(), "taking ownership is idempotent");
}

#[test]
fn late_response_after_owner_change_unblocks_delivery() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::ODown);
    harness.event(2, EventKind::ODown);
    harness.feed(Input::Disown { webhook: "ops".into() });
    assert!(sent(&harness.own("ops", 2)).is_empty(), "the old request is still in flight");
    let actions = harness.answer("ops", 200);
    assert!(progress(&actions).is_empty(), "the other owner committed event 1");
    assert_eq!(sent(&actions), to("ops", 2));
}

#[test]
fn overflow_is_one_notice_and_memory_stays_bounded() {
    let mut harness = Harness::with(&["dead"]);
    harness.own("dead", 1);
    let mut reported = Vec::new();
    for id in 1..=3 * RING as u64 {
        reported.extend(progress(&harness.event(id, EventKind::ODown)));
    }
    assert!(harness.delivery.ring.len() <= RING);
    assert!((1..=6).contains(&reported.len()), "{reported:?}");
    let dropped: u64 = reported.iter().map(|(_, dropped)| *dropped).sum();
    assert_eq!(dropped, reported.last().unwrap().0, "every event given up is counted, once");
    // The request in flight carried an evicted event. Its response must not move the cursor back.
    let last = reported.last().unwrap().0;
    assert_eq!(sent(&harness.answer("dead", 200)), to("dead", last + 1));
}

#[test]
fn unwanted_events_push_out_no_waiting_one() {
    for is_owner in [true, false] {
        let mut harness = Harness::with(&["slow"]);
        let mut actions = if is_owner { harness.own("slow", 2) } else { Vec::new() };
        let wanted = Vec::from_iter((1..=300).map(|group| group * 30));
        for id in 1..=9000 {
            let kind = if wanted.contains(&id) { EventKind::SwitchMaster } else { EventKind::Replica };
            actions.extend(harness.event(id, kind));
            assert!(harness.delivery.ring.len() <= RING);
        }
        actions.extend(harness.own("slow", 2));
        wanted.iter().for_each(|_| actions.extend(harness.answer("slow", 200)));
        assert_eq!(Vec::from_iter(sent(&actions).into_iter().map(|(_, id)| id)), wanted);
        assert!(harness.notices().is_empty(), "{:?}", harness.notices());
    }
}

#[test]
fn a_new_chat_commits_its_first_cursor_at_once() {
    let config =
        WebhookConfig { format: "slack".into(), ..WebhookConfig::new("chat", "https://hook.example/") };
    let targets = vec![Target::new(&config, &Files::default()).unwrap()];
    let mut harness = Harness {
        delivery: Delivery::new("c".into(), targets, Rng::with_seed(7)),
        now_ms: 0,
        actions: Vec::new(),
    };
    harness.own("chat", 1);
    assert_eq!(progress(&harness.event(1, EventKind::Replica)), [(1, 0)]);
    assert!(harness.event(2, EventKind::Replica).is_empty());
}

#[test]
fn only_existing_webhooks_count_missing_events_as_lost() {
    let mut new = Harness::with(&["new"]);
    new.event(900, EventKind::ODown);
    assert_eq!(sent(&new.own("new", 1)), to("new", 900));
    assert!(new.notices().is_empty(), "a new webhook has not lost any events");
    let mut old = Harness::with(&["old"]);
    old.event(900, EventKind::ODown);
    let actions = old.own("old", 880);
    assert_eq!(progress(&actions), [(899, 20)]);
    assert_eq!(sent(&actions), to("old", 900));
}

#[test]
fn nothing_private_is_in_any_notice_or_status() {
    let mut harness = Harness::with(&["ops"]);
    harness.own("ops", 1);
    harness.event(1, EventKind::ODown);
    harness.answer("ops", 302);
    let status = format!("{:?}", harness.delivery.status());
    let notices = harness.notices().join("\n");
    assert!(notices.contains("https://hook.example: the receiver answered 302; redirects are not followed"));
    for text in [status, notices] {
        assert!(
            !text.contains("hunter2") && !text.contains("secret-path") && !text.contains("k=v"),
            "{text}"
        );
    }
}

#[test]
fn delivery_waits_for_cluster_name_used_in_id() {
    let mut harness = Harness::with(&["ops"]);
    harness.delivery.cluster.clear();
    harness.own("ops", 1);
    assert!(sent(&harness.event(1, EventKind::SwitchMaster)).is_empty());
    let actions = harness.feed(Input::Named { cluster: "c9".into() });
    let Some(Action::Send { request, .. }) = actions.iter().find(|a| matches!(a, Action::Send { .. })) else {
        panic!("nothing was sent");
    };
    assert!(request.headers.iter().any(|(_, value)| value == "evt_c9_1"), "{:?}", request.headers);
}
