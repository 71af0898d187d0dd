//! Fleet-wide cards: sentinels, webhooks and events.

use super::{ago, ago_or_none, fold, plural};
use crate::base::model::NodeId;
use crate::base::model::event::{Event, EventKind, Severity};
use crate::base::model::problems::Problem;
use crate::base::model::status::{PeerStatus, Status, WebhookStatus};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::overview::has_webhook_problem;
use crate::monitoring::status::view::{Element, el};

const EVENTS_SHOWN: usize = 3;
/// Including the folded ones.
const EVENTS_MAX: usize = 24;
/// Followers rarely message each other, so an idle link older than this is shown only as connected.
const LAST_SEEN_SHOWN_MS: u64 = 3_000;

pub(super) fn side(status: &Status, problems: &[Problem]) -> Element {
    let mut side = el("div", "side").child(sentinels(status)).children(super::usage::certificates(status));
    side = side.children(super::proxies::card(status));
    side = side.children(super::archives::card(status)).children(super::archives::backups_card(status));
    if let Some(card) = super::drills::card(status) {
        side = side.child(card);
    }
    if status.webhooks.is_empty() { side } else { side.child(webhooks(status, problems)) }
}

/// Summarizes how many sentinels are connected to this one.
pub(super) fn connectivity_summary(status: &Status) -> String {
    let others = || status.peers.iter().filter(|peer| peer.id != status.node);
    let (all, connected) = (others().count() + 1, others().filter(|peer| peer.connected).count() + 1);
    if all == connected {
        format!("{all} sentinel{} connected.", plural(all))
    } else {
        format!("Only {connected} of {all} sentinels connected.")
    }
}

fn sentinels(status: &Status) -> Element {
    let others = status.peers.iter().filter(|peer| peer.id != status.node).map(|peer| {
        let role = if status.raft_leader == Some(peer.id) { "leader" } else { "follower" };
        (peer.id, peer_row(status, peer, role))
    });
    let me = status.peers.iter().find(|peer| peer.id == status.node);
    let mut rows: Vec<(u64, Element)> = others.collect();
    let address = me.map_or("this sentinel".to_owned(), |peer| format!("{} (this one)", peer.address));
    let (tone, contact) = if status.fresh { ("ok", "has a majority") } else { ("bad", "no majority") };
    rows.push((status.node, row(status, status.node, &status.raft_role, address, tone, contact.to_owned())));
    rows.sort_by_key(|(id, _)| *id);
    el("section", "card sentinels")
        .child(el("h3", "").text("Sentinels"))
        .child(el("ul", "rows").children(rows.into_iter().map(|(_, row)| row)))
}

fn peer_row(status: &Status, peer: &PeerStatus, role: &str) -> Element {
    let last_seen = ago_or_none(peer.last_heard_ms);
    let (tone, text) = match (peer.connected, peer.last_heard_ms) {
        _ if peer.down => ("bad", "down".to_owned()),
        (true, Some(0..=LAST_SEEN_SHOWN_MS)) => ("ok", format!("last seen {last_seen} ago")),
        (true, _) => ("ok", "connected".to_owned()),
        (false, Some(_)) => ("bad", format!("no contact for {last_seen}")),
        (false, None) => ("bad", "never seen".to_owned()),
    };
    row(status, peer.id, role, peer.address.to_string(), tone, text)
}

fn row(status: &Status, id: u64, role: &str, address: String, tone: &str, text: String) -> Element {
    let first = el("div", "line")
        .child(el("strong", "").text(format!("sentinel {id}")))
        .children(
            status
                .sentinel_version(id)
                .map(|version| el("span", "tag version").text(format!("vedette {version}"))),
        )
        .child(el("span", if role == "leader" { "tag busy" } else { "tag" }).text(role));
    let second =
        el("div", "line dim").child(el("span", "mono").text(address)).child(el("span", "").text(text));
    el("li", &format!("dot {tone}")).child(first).child(second)
}

fn webhooks(status: &Status, problems: &[Problem]) -> Element {
    let rows = status.webhooks.iter().map(|hook| {
        let sender = status.webhook_paths.iter().find(|path| path.is_sender && path.webhook == hook.name);
        let deliverer = sender.map(|path| path.sentinel).or(status.raft_leader);
        webhook(hook, deliverer.filter(|id| *id != status.node), problems)
    });
    el("section", "card").child(el("h3", "").text("Webhooks")).child(el("ul", "rows").children(rows))
}

/// `deliverer` is the sentinel that delivers the webhook, if it is not this one.
fn webhook(hook: &WebhookStatus, deliverer: Option<NodeId>, problems: &[Problem]) -> Element {
    let tone = match hook {
        _ if hook.disabled.is_some() => "bad",
        _ if hook.last_error.is_some() || !hook.dead.is_empty() => "warn",
        // Only the deliverer knows whether pending events are in flight or failing.
        _ if hook.pending > 0 && deliverer.is_some() => "idle",
        _ => "ok",
    };
    let (label, class) = match hook.pending {
        _ if hook.disabled.is_some() => ("disabled".to_owned(), "tag bad"),
        0 => ("none pending".to_owned(), "tag"),
        pending => (format!("{pending} pending"), "tag warn"),
    };
    let first =
        el("div", "line").child(el("strong", "").text(&*hook.name)).child(el("span", class).text(label));
    let failures = match (deliverer, hook.failures) {
        (Some(leader), _) => format!("sentinel {leader} delivers; see its page for details"),
        (None, 0) => String::new(),
        (None, failures) => format!("{failures} failures"),
    };
    let second = el("div", "line dim")
        .child(el("span", "").text(format!("delivered up to event {}", hook.delivered_up_to)))
        .child(el("span", "").text(failures));
    let destination = [hook.format.as_str(), hook.endpoint.as_str()];
    let destination: Vec<&str> = destination.into_iter().filter(|part| !part.is_empty()).collect();
    let mut item = el("li", &format!("dot {tone}")).child(first).child(second);
    if !destination.is_empty() {
        item = item.child(el("div", "dim payload").text(destination.join(" to ")));
    }
    let error = hook.last_error.as_deref().filter(|_| !has_webhook_problem(problems, &hook.name));
    item.children(error.map(|error| el("div", "error").text(error)))
}

pub(super) fn events(status: &Status) -> Element {
    let newest = status.events.iter().rev().take(EVENTS_MAX);
    let list: Vec<Element> = newest.map(|event| entry(event, status.time_ms)).collect();
    let card = el("section", "card events").child(el("h3", "").text("Events"));
    if list.is_empty() {
        return card.child(el("p", "dim").text(format!("No events in the last {}.", ago(status.uptime_ms))));
    }
    card.child(fold::list("events", "older event", list, EVENTS_SHOWN))
}

/// In the names of these events, `+` begins a problem and `-` ends it. In most others, `-` marks a failure.
const FAILURES: [EventKind; 3] = [EventKind::SDown, EventKind::ODown, EventKind::Unreachable];
const RECOVERIES: [EventKind; 7] = [
    EventKind::SDownEnd,
    EventKind::ODownEnd,
    EventKind::UnreachableEnd,
    EventKind::PauseEnd,
    EventKind::FailoverReleased,
    EventKind::FailoversReleased,
    EventKind::WebhookEnabled,
];

/// The catalogue's summary may refer to the payload for the reason, but not every payload has it.
fn summary(event: &Event) -> String {
    match (event.durability_summary(), event.kind.short_summary(), event.detail("reason")) {
        (Some(specific), ..) => specific,
        (_, Some(short), Some(reason)) if !event.payload.contains(reason) => format!("{short}: {reason}"),
        (_, short, _) => short.unwrap_or(event.kind.row().summary).to_owned(),
    }
}

fn entry(event: &Event, now_ms: u64) -> Element {
    let date = calendar::date(Wall(event.at_ms));
    let date = if date == calendar::date(Wall(now_ms)) { String::new() } else { date + " " };
    let row = event.kind.row();
    let tone = match (row.severity, row.name.as_bytes().first()) {
        _ if RECOVERIES.contains(&event.kind) => "good",
        _ if FAILURES.contains(&event.kind) => "warn",
        (Severity::Warning, Some(b'-')) => "warn",
        (Severity::Warning, _) => "loud",
        _ => "quiet",
    };
    let head = el("div", "line")
        .child(el("code", "").text(row.name))
        .child(el("span", "dim").text(&*event.group))
        .child(el("span", "id dim").text(format!("#{}", event.id)));
    el("li", &format!("event {tone}"))
        .child(
            el("time", "mono")
                .attr("datetime", calendar::rfc3339(Wall(event.at_ms)))
                .text(date + &calendar::time_of_day(Wall(event.at_ms))),
        )
        .child(
            el("div", "")
                .child(head)
                .child(el("div", "what").text(summary(event)))
                .child(el("div", "payload mono dim").text(&*event.payload)),
        )
}
