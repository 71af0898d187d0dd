//! The status page, one self-contained document. It is rendered on the server, so it works without scripts.
//! With scripts, the page polls for the [`view`](super::view) tree and patches only the changed nodes.

mod actions;
mod archives;
mod cluster;
mod confirmation;
mod drills;
mod fleet;
mod fold;
mod group;
mod incidents;
mod instance;
mod policy;
mod problems;
mod proxies;
mod slot_bar;
mod usage;
mod zones;

pub(crate) use actions::Viewer;
pub(crate) use confirmation::{Action, Confirmation};

use crate::base::model::problems::{Problem, Severity};
use crate::base::model::status::Status;
use crate::base::stdx::markup::escape;
use crate::monitoring::status::view::{Element, el};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(include_str!("page.js"), include_str!("updates.js"), include_str!("actions.js"));
const DIALOG: &str = include_str!("dialog.html");
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 32 32'%3E%3Crect width='32' height='32' rx='8' fill='%234f46e5'/%3E%3Cpath d='M8 10l8 13 8-13' fill='none' stroke='white' stroke-width='3.4' stroke-linecap='round' stroke-linejoin='round'/%3E%3Ccircle cx='16' cy='9.5' r='2.6' fill='white'/%3E%3C/svg%3E";

/// The `Content-Security-Policy` value. It allows only this document's own style and script, and connections
/// only to the sentinel that served it.
pub(crate) fn content_security_policy() -> String {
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
    page.push_str("<meta name=\"color-scheme\" content=\"light dark\">");
    page.push_str(&format!("<title>{}</title>", title(&crate::base::model::problems::of(status))));
    page.push_str(&format!("<link rel=\"icon\" href=\"{ICON}\">"));
    page.push_str("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript>");
    page.push_str(&meta("user", viewer.user.as_deref().unwrap_or("")));
    let acts = if viewer.can_act { " class=\"acts\"" } else { "" };
    page.push_str(&format!("<style>{STYLE}</style></head><body{acts}>"));
    page.push_str("<p id=\"lost\" role=\"status\" hidden></p>");
    tree(status).html(&mut page);
    if !viewer.can_act {
        actions::hint().html(&mut page);
    }
    page.push_str(DIALOG);
    page.push_str(&format!("<script>{SCRIPT}</script></body></html>"));
    page
}

/// The state comes first, because a narrow tab shows only the start.
fn title(open: &[Problem]) -> &'static str {
    match problems::worst(open) {
        None => "Vedette",
        Some(Severity::Critical) => "Critical problem - Vedette",
        Some(_) => "Needs attention - Vedette",
    }
}

fn meta(name: &str, content: &str) -> String {
    let mut out = format!("<meta name=\"vedette-{name}\" content=\"");
    escape(content, &mut out);
    out.push_str("\">");
    out
}

/// The dynamic part of the page.
pub(crate) fn tree(status: &Status) -> Element {
    let open = crate::base::model::problems::of(status);
    let groups = group::Groups::new(status, &open);
    let clusters = status.clusters.iter().map(|cluster| cluster::card(cluster, &groups, &open));
    // Optional cards have a parent that is always present, so that a live update does not shift the others.
    let main = el("main", "")
        .child(problems::verdict(status, &open))
        .child(el("div", "").children(problems::card(status, &open)))
        .child(el("div", "").children(zones::card(&groups)))
        .child(el("div", "").children(clusters))
        .child(el("div", "").children(groups_outside_clusters(status, &groups)))
        .child(el("div", "columns").child(fleet::side(status, &open)).child(history(status)));
    el("div", if status.fresh { "page" } else { "page old" })
        .attr("id", "page")
        .attr("data-title", title(&open))
        .child(header(status))
        .child(main)
        .child(footer(status))
}

fn groups_outside_clusters(status: &Status, groups: &group::Groups<'_>) -> Option<Element> {
    if status.groups.is_empty() && status.fresh {
        let hint = "No group is monitored yet. Add one with: vedette group add NAME HOST:PORT";
        return Some(el("section", "card empty").text(hint));
    }
    let shards: BTreeSet<&String> =
        status.clusters.iter().flat_map(|cluster| &cluster.shards).map(|shard| &shard.name).collect();
    let others = status.groups.iter().filter(|group| !shards.contains(&group.name));
    let others: Vec<_> = others.map(|group| (group, None)).collect();
    let card = el("section", "card groups").attr("aria-label", "Groups");
    (!others.is_empty()).then(|| card.child(groups.list("groups", "group", others)))
}

fn history(status: &Status) -> Element {
    el("div", "").child(el("div", "").children(incidents::card(status))).child(fleet::events(status))
}

fn header(status: &Status) -> Element {
    let logo = el("svg", "logo")
        .attr("viewBox", "0 0 32 32")
        .attr("aria-hidden", "true")
        .child(el("rect", "").attr("width", "32").attr("height", "32").attr("rx", "8"))
        .child(el("path", "").attr("d", "M8 10l8 13 8-13"))
        .child(el("circle", "").attr("cx", "16").attr("cy", "9.5").attr("r", "2.6"));
    let no_majority = (!status.fresh).then(|| {
        el("span", "pill bad")
            .attr("title", "no contact with a majority of the sentinels")
            .text("no majority")
    });
    el("header", "top").child(el("div", "brand").child(logo).child(el("strong", "").text("Vedette"))).child(
        el("div", "whoami")
            .child(el("span", "").text(format!("sentinel {}", status.node)))
            .child(el("span", "dim").text(&*status.raft_role))
            .children(no_majority)
            .child(el("span", "live").attr("title", "this page updates automatically").text("live")),
    )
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

fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", thousands(count), if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;
