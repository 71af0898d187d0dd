//! A server's memory, clients, commands, keys, persistence, offset, lease and certificate, and this sentinel's certificates.

use super::{ago, fold, thousands};
use crate::base::model::certificate::{CertificateFile, Validity};
use crate::base::model::server_stats::{PersistenceStats, ServerStats};
use crate::base::model::status::{InstanceStatus, LeaseStatus, Status};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::usage;
use crate::monitoring::status::view::{Element, el};

/// The main figures in one line. With `has_figures`, the line opens to all of them.
pub(super) fn of_server(server: &InstanceStatus, now_ms: u64, has_figures: bool) -> Option<Element> {
    let line = server.stats.as_deref().and_then(usage::summary);
    if !has_figures {
        return line.map(|line| el("p", "dim").text(line));
    }
    let label = line.unwrap_or_else(|| "details".to_owned());
    Some(fold::closed(&format!("server {}", server.address), label).child(figures(server, now_ms)?))
}

fn figures(server: &InstanceStatus, now_ms: u64) -> Option<Element> {
    let mut figures = server.stats.as_deref().map_or_else(Vec::new, |stats| resources(stats, now_ms));
    figures.extend(server.offset.map(|offset| figure("offset", "", thousands(offset), [])));
    figures.extend(lease(server));
    if let Some(certificate) = &server.certificate {
        let (class, details) = match &certificate.handshake_error {
            Some(_) => ("poor", Some("handshakes fail".to_owned())),
            None => (certificate_class(certificate.validity, now_ms), None),
        };
        figures.push(figure("certificate until", class, end_date(certificate.validity), [details]));
    }
    (!figures.is_empty()).then(|| el("dl", "usage").children(figures))
}

fn lease(server: &InstanceStatus) -> Option<Element> {
    let (class, text) = match server.lease_status() {
        LeaseStatus::ByReplicas => ("good", "replicas".to_owned()),
        LeaseStatus::ByLease { left_ms } => ("good", format!("sentinels, {left_ms} ms")),
        LeaseStatus::NoLease => ("poor", "no lease".to_owned()),
        // Only the leader queries the lease, and "unknown" would look like a fault on a follower's page.
        LeaseStatus::Unknown => return None,
    };
    server.bundled.then(|| figure("lease from", class, text, []))
}

fn figure<const N: usize>(name: &str, class: &str, value: String, details: [Option<String>; N]) -> Element {
    let details = details.into_iter().flatten().map(|text| el("dd", "detail").text(text));
    el("div", class).child(el("dt", "").text(name)).child(el("dd", "").text(value)).children(details)
}

/// `12 blocked`. A count of zero is left out.
fn nonzero(count: Option<u64>, label: &str) -> Option<String> {
    count.filter(|count| *count > 0).map(|count| format!("{} {label}", thousands(count)))
}

fn resources(stats: &ServerStats, now_ms: u64) -> Vec<Element> {
    let ServerStats { memory, clients, commands, keys, persistence, .. } = stats;
    let resident = memory.resident_bytes.map(|bytes| format!("{} resident", usage::size(bytes)));
    // The policy has no effect without a limit.
    let policy = memory.policy.clone().filter(|_| memory.limit_bytes.is_some());
    let hit_rate = commands.hits_total.zip(commands.misses_total).filter(|counts| *counts != (0, 0));
    let hit_rate = hit_rate
        .map(|(hits, misses)| format!("{:.0}% hits", 100.0 * hits as f64 / (hits as f64 + misses as f64)));
    let figures = [
        usage::memory(memory).map(|text| figure("memory", "", text, [resident, policy])),
        clients.connected.map(|connected| {
            let limit = clients.limit.map_or(String::new(), |limit| format!(" of {}", thousands(limit)));
            let details = [nonzero(clients.blocked, "blocked"), nonzero(clients.rejected_total, "rejected")];
            figure("clients", "", format!("{}{limit}", thousands(connected)), details)
        }),
        commands.shown_rate().map(|rate| {
            let errors = nonzero(
                commands.errors_total,
                if commands.errors_total == Some(1) { "error" } else { "errors" },
            );
            let details = [nonzero(commands.total, "in total"), errors, hit_rate];
            figure("commands", "", format!("{}/s", thousands(rate)), details)
        }),
        Some(figure(
            "keys",
            "",
            thousands(keys.count),
            [nonzero(keys.evicted_total, "evicted"), nonzero(keys.expired_total, "expired")],
        )),
        persistence_figure(persistence, now_ms),
    ];
    figures.into_iter().flatten().collect()
}

fn persistence_figure(persistence: &PersistenceStats, now_ms: u64) -> Option<Element> {
    let failures = persistence.failures();
    let (class, state) = match persistence.aof_enabled? {
        _ if !failures.is_empty() => ("poor", format!("{} failed", failures.join(", "))),
        _ if persistence.loading == Some(true) => ("due", "loading".to_owned()),
        true => ("", "AOF on".to_owned()),
        false => ("", "AOF off".to_owned()),
    };
    // INFO does not tell a save from the server's start, so the text does not claim that there was a save.
    let unsaved = persistence.changes_since_save.filter(|changes| *changes > 0);
    let age = persistence.last_save_ms.filter(|_| unsaved.is_some());
    let age = age.map(|at_ms| format!("no RDB for {}", ago(now_ms.saturating_sub(at_ms))));
    let unsaved = nonzero(unsaved, if unsaved == Some(1) { "change" } else { "changes" });
    Some(figure("persistence", class, state, [unsaved, age]))
}

fn certificate_class(validity: Validity, now_ms: u64) -> &'static str {
    match validity {
        _ if validity.not_after_ms <= now_ms => "poor",
        _ if validity.is_renewal_due(now_ms) => "due",
        _ => "",
    }
}

fn end_date(validity: Validity) -> String {
    calendar::date(Wall(validity.not_after_ms))
}

/// The card of this sentinel's certificate files.
pub(super) fn certificates(status: &Status) -> Option<Element> {
    let rows = status.certificates.iter().map(|file| {
        let tone = match certificate_class(file.validity, status.time_ms) {
            "poor" => "bad",
            "due" => "warn",
            _ => "ok",
        };
        let name = if file.kind == CertificateFile::CA { "CA" } else { "this sentinel" };
        let head = el("div", "line")
            .child(el("strong", "").text(name))
            .child(el("span", "dim").text(format!("until {}", end_date(file.validity))));
        el("li", &format!("dot {tone}")).child(head).child(el("div", "payload mono dim").text(&*file.file))
    });
    let card = el("section", "card").child(el("h3", "").text("Certificates"));
    (!status.certificates.is_empty()).then(|| card.child(el("ul", "rows").children(rows)))
}
