//! The status page, one self-contained document. It is rendered on the server, so it works without scripts.
//! With scripts, the [`view`](super::view) tree arrives over `/events?view=page` and only changed nodes are
//! patched.

mod actions;
mod cluster;
mod drills;
mod fleet;
mod group;
mod incidents;
mod instance;
mod policy;
mod slot_bar;
mod topology;
mod usage;

pub use actions::Viewer;

use crate::model::status::{GroupStatus, InstanceStatus, Status, Vouched};
use crate::observe::view::{Element, el};
use crate::stdx::markup::escape;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(include_str!("page.js"), include_str!("actions.js"));
const DIALOG: &str = include_str!("dialog.html");
/// In a fleet with more groups than this, each healthy group is shown as one line.
const DRAWN_MAX: usize = 8;
/// Maximum number of unhealthy groups that get a full card. The rest are shown as one line each.
const UNHEALTHY_DRAWN_MAX: usize = 24;
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 32 32'%3E%3Crect width='32' height='32' rx='8' fill='%234f46e5'/%3E%3Cpath d='M8 10l8 13 8-13' fill='none' stroke='white' stroke-width='3.4' stroke-linecap='round' stroke-linejoin='round'/%3E%3Ccircle cx='16' cy='9.5' r='2.6' fill='white'/%3E%3C/svg%3E";

/// The `Content-Security-Policy` value. It allows only this document's own style and script, and connections
/// only to the sentinel that served it.
pub fn content_security_policy() -> String {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(STYLE),
        hash(SCRIPT)
    )
}

pub fn html(status: &Status, viewer: &Viewer) -> String {
    let mut page = String::with_capacity(32 * 1024);
    page.push_str("<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">");
    page.push_str("<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">");
    page.push_str("<meta name=\"color-scheme\" content=\"light dark\"><title>Vedette</title>");
    page.push_str(&format!("<link rel=\"icon\" href=\"{ICON}\">"));
    page.push_str("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript>");
    page.push_str(&meta("user", viewer.user.as_deref().unwrap_or("")));
    page.push_str(&meta("token", &viewer.token));
    let acts = if viewer.can_act { " class=\"acts\"" } else { "" };
    page.push_str(&format!("<style>{STYLE}</style></head><body{acts}>"));
    page.push_str("<p id=\"lost\" role=\"status\" hidden></p>");
    tree(status).html(&mut page);
    page.push_str(DIALOG);
    page.push_str(&format!("<script>{SCRIPT}</script></body></html>"));
    page
}

fn meta(name: &str, content: &str) -> String {
    let mut out = format!("<meta name=\"vedette-{name}\" content=\"");
    escape(content, &mut out);
    out.push_str("\">");
    out
}

/// The dynamic part of the page.
pub fn tree(status: &Status) -> Element {
    // Unhealthy groups come first. The sort is stable so that cards do not jump.
    let mut groups: Vec<_> = status.groups.iter().enumerate().collect();
    groups.sort_by_key(|(_, group)| group::is_healthy(group));
    let (drawn, lines): (Vec<_>, Vec<_>) = groups.into_iter().enumerate().partition(|(at, (_, group))| {
        !group::is_healthy(group) && *at < UNHEALTHY_DRAWN_MAX || status.groups.len() <= DRAWN_MAX
    });
    let drawn = drawn.into_iter().map(|(_, (key, group))| group::card(group, status, key));
    let warnings = crate::observe::warnings::of(status);
    let mut page = el("div", "page").attr("id", "page").child(header(status));
    page = page.child(verdict(status, !warnings.is_empty())).children(usage::warnings(&warnings));
    page = page.children(policy::fleet(status)).children(cluster::cards(status));
    if status.groups.is_empty() {
        let hint = "No group is monitored yet. Add one with: vedette group add NAME HOST:PORT";
        page = page.child(el("section", "card empty").text(hint));
    }
    let warnings = status.config_files.iter().filter_map(|file| file.warning());
    page = page.children(warnings.map(|text| el("section", "card group warn").child(el("p", "").text(text))));
    let mut main = el("main", "groups").children(drawn);
    if !lines.is_empty() {
        let lines = lines.into_iter().map(|(_, (key, group))| group::line(group, key));
        main = main.child(el("section", "card").child(el("ul", "rows").children(lines)));
    }
    page = page.child(main);
    if let Some(card) = incidents::card(status) {
        page = page.child(card);
    }
    page.child(el("div", "columns").child(fleet::events(status)).child(fleet::side(status)))
        .child(footer(status))
}

fn header(status: &Status) -> Element {
    let logo = el("svg", "logo")
        .attr("viewBox", "0 0 32 32")
        .attr("aria-hidden", "true")
        .child(el("rect", "").attr("width", "32").attr("height", "32").attr("rx", "8"))
        .child(el("path", "").attr("d", "M8 10l8 13 8-13"))
        .child(el("circle", "").attr("cx", "16").attr("cy", "9.5").attr("r", "2.6"));
    let quorum = if status.fresh {
        el("span", "pill ok").attr("title", "in contact with a majority of the sentinels").text("has quorum")
    } else {
        el("span", "pill bad").attr("title", "no contact with a majority of the sentinels").text("no quorum")
    };
    el("header", "top").child(el("div", "brand").child(logo).child(el("strong", "").text("Vedette"))).child(
        el("div", "whoami")
            .child(el("span", "").text(format!("sentinel {}", status.node)))
            .child(el("span", "dim").text(&*status.raft_role))
            .child(quorum)
            .child(el("span", "live").attr("title", "this page updates automatically").text("live")),
    )
}

/// The headline that summarizes the state of the fleet.
fn verdict(status: &Status, has_warnings: bool) -> Element {
    let unhealthy =
        status.groups.iter().filter(|group| !group::is_healthy(group) && !group::lacks_a_replica(group));
    let unhealthy: Vec<&str> = unhealthy.map(|group| group.name.as_str()).collect();
    let total = status.groups.len();
    let failing_clusters = status.clusters.iter().filter(|cluster| !cluster.serving);
    let failing_clusters: Vec<&str> = failing_clusters.map(|cluster| cluster.name.as_str()).collect();
    let (class, title, text) = if status.removed {
        let text = "This page shows the last state it received. Stop it and use another sentinel.".to_owned();
        ("bad", "This sentinel was removed from the fleet".to_owned(), text)
    } else if !status.fresh {
        let lost = status.lost_sentinels().map_or(String::new(), |lost| format!("{lost} "));
        let text = format!(
            "{lost}This page shows the last committed state, which may be outdated. Start the missing \
             sentinels or use another sentinel. If the majority is permanently lost, use `vedette recover`."
        );
        ("bad", "This sentinel has lost contact with the majority".to_owned(), text)
    } else if total == 0 {
        (
            "idle",
            "No groups to monitor".to_owned(),
            "The sentinels have a quorum; no group is configured.".to_owned(),
        )
    } else if unhealthy.is_empty() && !failing_clusters.is_empty() {
        let (failing, all) = (failing_clusters.len(), status.clusters.len());
        let verb = if failing == 1 { "is" } else { "are" };
        let title = format!("{failing} of {all} cluster{} {verb} not serving all slots", plural(all));
        ("bad", title, failing_clusters.join(", "))
    } else if unhealthy.is_empty() {
        let replicas: usize = status.groups.iter().map(|group| group.replicas.len()).sum();
        let monitored = || {
            let all = status.groups.iter().flat_map(|group| &group.replicas);
            all.filter(|replica| replica.paused.is_none())
        };
        let is_down = |replica: &&InstanceStatus| replica.sdown || !replica.reachable;
        let is_behind = |replica: &&InstanceStatus| replica.link_up == Some(false) || !replica.in_sync_set;
        let (down, behind) = (monitored().filter(is_down).count(), monitored().filter(is_behind).count());
        let text = format!(
            "{total} group{}, {replicas} replica{}. {}",
            plural(total),
            plural(replicas),
            fleet::connectivity_summary(status)
        );
        let lacks_lease = |group: &GroupStatus| group.master.vouched() == Vouched::ByNobody;
        match (down, behind) {
            _ if status.groups.iter().any(lacks_lease) => {
                ("warn", "A master has no write lease".to_owned(), text)
            }
            (0, 0) => ("ok", "The fleet is healthy".to_owned(), text),
            (0, 1) => ("warn", "All masters are up, but 1 replica is not in sync".to_owned(), text),
            (0, _) => ("warn", format!("All masters are up, but {behind} replicas are not in sync"), text),
            (1, _) => ("warn", "All masters are up, but 1 replica is down".to_owned(), text),
            _ => ("warn", format!("All masters are up, but {down} replicas are down"), text),
        }
    } else {
        let worst =
            if status.groups.iter().any(|group| group::tone(group) == "bad") { "bad" } else { "warn" };
        let verb = if unhealthy.len() == 1 { "needs" } else { "need" };
        (
            worst,
            format!("{} of {total} group{} {verb} attention", unhealthy.len(), plural(total)),
            unhealthy.join(", "),
        )
    };
    let down = status.peers.iter().filter(|peer| peer.down).count();
    let (class, title) = match (class, down) {
        ("ok", 1) => ("warn", "All masters are up, but 1 sentinel is down".to_owned()),
        ("ok", 2..) => ("warn", format!("All masters are up, but {down} sentinels are down")),
        ("ok", 0) if has_warnings => ("warn", "All masters are up, but there are warnings".to_owned()),
        _ => (class, title),
    };
    el("section", &format!("verdict {class}"))
        .attr("role", "status")
        .child(el("span", "beacon"))
        .child(el("div", "").child(el("h1", "").text(title)).child(el("p", "").text(text)))
}

fn footer(status: &Status) -> Element {
    let up = ago(status.uptime_ms);
    el("footer", "dim")
        .child(el("span", "").text(format!("Vedette {}", status.version)))
        .child(el("span", "").text(format!("fleet {}", status.cluster_id)))
        .child(el("span", "").text(format!("term {}, index {}", status.raft_term, status.raft_applied)))
        .child(el("span", "").text(format!("up for {up}")))
        .child(el("span", "").text("times are UTC"))
        .child(el("a", "").attr("href", "/status.json").text("JSON"))
        .child(el("a", "").attr("href", "/metrics").text("metrics"))
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Formats a duration with its two largest units.
fn ago(ms: u64) -> String {
    let s = ms / 1000;
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{s} s"),
        60_000..3_600_000 => format!("{} min {} s", s / 60, s % 60),
        3_600_000..86_400_000 => format!("{} h {} min", s / 3600, s / 60 % 60),
        _ => format!("{} d {} h", s / 86_400, s / 3600 % 24),
    }
}

/// Formats a short duration, with tenths of a second.
fn span(ms: u64) -> String {
    if (1_000..60_000).contains(&ms) { format!("{}.{} s", ms / 1000, ms / 100 % 10) } else { ago(ms) }
}

fn ago_or_none(ms: Option<u64>) -> String {
    ms.map_or("never".to_owned(), ago)
}

/// `1 234 567` with thin spaces.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() * 2);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push('\u{202f}');
        }
        out.push(digit);
    }
    out
}

fn bytes(count: u64) -> String {
    match count {
        0..1_000 => format!("{count} B"),
        1_000..1_000_000 => format!("{:.1} kB", count as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", count as f64 / 1e6),
        _ => format!("{:.1} GB", count as f64 / 1e9),
    }
}

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;
