//! `vedette webhooks`: shows delivery status, and tests, replays or re-enables webhooks.

use crate::base::model::NodeId;
use crate::base::model::event::EventKind;
use crate::base::model::settings::{LocalSetting, SentinelDifference};
use crate::base::model::status::{Status, WebhookStatus};
use crate::base::model::webhook_path::WebhookPathStatus;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::output::render;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, duration, print, print_json, print_result};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Delays the progress notice, because most deliveries finish sooner.
const NOTICE_AFTER: Duration = Duration::from_secs(2);
/// How long a test waits for the other sentinels once it is delivered. A request times out after 10 s.
const RESULTS_WAIT: Duration = Duration::from_secs(12);

#[derive(clap::Subcommand, Clone, Debug)]
pub(in crate::cli) enum WebhookAction {
    /// List all webhooks with their state and their pending and failed deliveries
    List {
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Send a test event from every sentinel, and wait until the receiver accepts it
    Test {
        /// Webhook name
        name: String,
        /// Stop waiting after this long
        #[arg(long, default_value_t = 30, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
        timeout: u64,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// List the events whose delivery failed permanently, with the reasons
    Dead {
        /// List only the events of this webhook
        name: Option<String>,
        /// Print the webhooks and their failed events as JSON
        #[arg(long)]
        json: bool,
    },
    /// Resend the events whose delivery failed permanently, with their original IDs
    Replay {
        /// Webhook name
        name: String,
        /// Resend all retained events from this ID on, including delivered ones
        #[arg(long, value_name = "EVENT-ID")]
        from: Option<u64>,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Re-enable a webhook whose receiver answered 410 Gone (Discord: 404)
    Enable {
        /// Webhook name
        name: String,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

pub(in crate::cli) fn run(options: &SentinelOptions, action: &WebhookAction) -> Result<(), Failure> {
    let status = || Client::connect(options)?.status();
    let open = || FleetClient::open(options, None, Interrupt::default());
    match action {
        WebhookAction::List { json: true } => print_json(&status()?.webhooks),
        WebhookAction::List { json: false } => list(&status()?),
        WebhookAction::Dead { name, json } => dead(&status()?, name.as_deref(), *json),
        WebhookAction::Test { name, timeout, json } => {
            test(&mut open()?, name, Duration::from_secs(*timeout), *json)
        }
        WebhookAction::Enable { name, json } => {
            open()?.request(&["SENTINEL", "WEBHOOKS", "ENABLE", name])?;
            print_result(
                *json,
                &json!({ "webhook": name, "enabled": true }),
                format!("{name}: enabled; delivery resumes with the oldest pending event\n"),
            )
        }
        WebhookAction::Replay { name, from, json } => {
            let mut session = open()?;
            let before = find(&session.status()?, name)?.pending;
            let from = from.map(|id| id.to_string());
            let mut args = vec!["SENTINEL", "WEBHOOKS", "REPLAY", name];
            if let Some(id) = &from {
                args.extend(["FROM", id]);
            }
            session.request_once(&args)?;
            let after = find(&session.status()?, name)?.pending;
            let queued = after.saturating_sub(before);
            let text = format!("{name}: {queued} events queued again, {after} pending in total\n");
            print_result(*json, &json!({ "webhook": name, "queued": queued, "pending": after }), text)
        }
    }
}

fn find<'a>(status: &'a Status, name: &str) -> Result<&'a WebhookStatus, Failure> {
    status.webhooks.iter().find(|webhook| webhook.name == name).ok_or_else(|| {
        let known: Vec<&str> = status.webhooks.iter().map(|webhook| webhook.name.as_str()).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Failure::usage(format!(
            "no webhook is named '{name}' (configured webhooks: {known}); a webhook added to sentinel.yaml \
             takes effect after a restart of the sentinels"
        ))
    })
}

fn list(status: &Status) -> Result<(), Failure> {
    let differences = status.sentinel_differences.iter().filter(|it| it.setting == LocalSetting::Webhook);
    let differences = SentinelDifference::lines(differences);
    if status.webhooks.is_empty() {
        return print(format!("no webhooks are configured; add them to sentinel.yaml\n{differences}"));
    }
    let mut table = render::table(&["NAME", "FORMAT", "STATE", "PENDING", "FAILED", "LAST EVENT"]);
    for webhook in &status.webhooks {
        table.add_row([
            webhook.name.clone(),
            webhook.format.clone(),
            state_with_checks(webhook, &status.webhook_paths),
            webhook.pending.to_string(),
            webhook.dead.len().to_string(),
            webhook.delivered_up_to.to_string(),
        ]);
    }
    let mut text = table.to_string();
    text.push('\n');
    text.push_str(&differences);
    for path in &status.webhook_paths {
        let WebhookPathStatus { webhook, sentinel, .. } = path;
        if let Some(error) = &path.error {
            text.push_str(&format!("{webhook}: the last attempt of sentinel {sentinel} failed: {error}\n"));
        }
        if path.is_sender && Some(*sentinel) != status.raft_leader {
            text.push_str(&format!("{webhook}: sentinel {sentinel} delivers in place of the leader\n"));
        }
    }
    print(text)
}

fn state(webhook: &WebhookStatus) -> String {
    match (&webhook.disabled, &webhook.last_error) {
        (Some(why), _) => format!("disabled: {why}"),
        (None, Some(error)) => format!("failing: {error}"),
        (None, None) => "ok".to_owned(),
    }
}

/// A connection check can fail before any delivery has. Its error follows the table.
fn state_with_checks(webhook: &WebhookStatus, paths: &[WebhookPathStatus]) -> String {
    let fails =
        |path: &WebhookPathStatus| path.webhook == webhook.name && path.is_sender && path.error.is_some();
    if webhook.disabled.is_none() && webhook.last_error.is_none() && paths.iter().any(fails) {
        return "failing: see below".to_owned();
    }
    state(webhook)
}

fn dead(status: &Status, name: Option<&str>, json: bool) -> Result<(), Failure> {
    if let Some(name) = name {
        find(status, name)?;
    }
    let wanted = |webhook: &&WebhookStatus| name.is_none_or(|name| webhook.name == name);
    if json {
        return print_json(&status.webhooks.iter().filter(wanted).collect::<Vec<_>>());
    }
    let mut text = String::new();
    for webhook in status.webhooks.iter().filter(wanted) {
        for dead_letter in &webhook.dead {
            let at = rfc3339(Wall(dead_letter.at_ms));
            let (id, kind, group, why) =
                (dead_letter.id, dead_letter.kind.name(), &dead_letter.group, &dead_letter.why);
            text.push_str(&format!("{} {id} {at} {kind} {group}: {why}\n", webhook.name));
        }
    }
    print(if text.is_empty() { "no failed deliveries\n".to_owned() } else { text })
}

/// The test event takes the normal path, so it also exercises the Raft log, the delivering sentinel and
/// ordering. It succeeds if any sentinel delivers it, as an alert would.
fn test(session: &mut FleetClient, name: &str, timeout: Duration, json: bool) -> Result<(), Failure> {
    let before = session.status()?;
    find(&before, name)?;
    let known = before.events.last().map_or(0, |event| event.id);
    session.request_once(&["SENTINEL", "WEBHOOKS", "TEST", name])?;
    let started = Instant::now();
    let (mut notified, mut test) = (false, None);
    loop {
        let status = session.status()?;
        let webhook = find(&status, name)?;
        let tests = status.events.iter().filter(|it| it.kind == EventKind::WebhookTest && it.payload == name);
        test = test.or(tests.map(|event| event.id).filter(|id| *id > known).min());
        let dead_letter = webhook.dead.iter().find(|dead_letter| Some(dead_letter.id) == test);
        let delivered = test.filter(|id| webhook.delivered_up_to >= *id && dead_letter.is_none());
        let outcomes = outcomes(&status, name, test);
        let lines =
            String::from_iter(outcomes.iter().map(|(id, outcome)| format!("\n  sentinel {id}: {outcome}")));
        if let Some(dead_letter) = dead_letter {
            let why = &dead_letter.why;
            return Err(Failure::new(format!(
                "{name}: delivery of the test event failed permanently: {why}{lines}"
            )));
        }
        if let Some(id) = delivered {
            let is_complete = outcomes.iter().all(|(_, outcome)| *outcome != Outcome::NoResult);
            if is_complete || started.elapsed() > timeout.min(RESULTS_WAIT) {
                let sentinels = Vec::from_iter(outcomes.iter().map(|(id, outcome)| {
                    json!({ "id": id, "delivered": *outcome == Outcome::Delivered, "result": outcome.to_string() })
                }));
                let result = json!({ "webhook": name, "delivered_event": id, "sentinels": sentinels });
                return print_result(json, &result, format!("{name}: delivered (event {id}){lines}\n"));
            }
        } else if webhook.disabled.is_some() || started.elapsed() > timeout {
            return Err(Failure::new(format!(
                "{name}: not delivered after {} s ({}; {} pending); the event stays in the queue{lines}",
                started.elapsed().as_secs(),
                state(webhook),
                webhook.pending,
            )));
        } else if started.elapsed() > NOTICE_AFTER && !std::mem::replace(&mut notified, true) {
            let (state, left) = (state(webhook), timeout.saturating_sub(started.elapsed()).as_secs());
            eprintln!(
                "{name}: not delivered yet ({state}); waiting {left} s more, Ctrl-C ends only this command"
            );
        }
        session.pause(started)?;
    }
}

/// What a test has shown about one sentinel.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Delivered,
    Failed(String),
    NoResult,
    NotTested(&'static str),
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Outcome::Delivered => f.write_str("delivered"),
            Outcome::Failed(why) => write!(f, "FAILED: {why}"),
            Outcome::NoResult => f.write_str("no result yet"),
            Outcome::NotTested(why) => write!(f, "not tested: {why}"),
        }
    }
}

fn outcomes(status: &Status, name: &str, test: Option<u64>) -> Vec<(NodeId, Outcome)> {
    let outcome = |id: NodeId| {
        let Some(path) = status.webhook_paths.iter().find(|path| path.sentinel == id && path.webhook == name)
        else {
            let mut differences =
                status.sentinel_differences.iter().filter(|it| it.setting == LocalSetting::Webhook);
            let is_missing = differences.any(|it| it.name == name && it.missing.contains(&id));
            return Outcome::NotTested(if is_missing {
                "its file lacks this webhook"
            } else {
                "it sends no reports"
            });
        };
        match path.test.as_ref().filter(|result| test.is_some_and(|id| result.event >= id)) {
            Some(result) => result.error.clone().map_or(Outcome::Delivered, Outcome::Failed),
            None => Outcome::NoResult,
        }
    };
    let ids = BTreeSet::from_iter(status.peers.iter().map(|peer| peer.id).chain([status.node]));
    ids.into_iter().map(|id| (id, outcome(id))).collect()
}
