//! The rules for the sentinels themselves: their majority, files, certificates and webhooks.

use super::Problem;
use super::archive::of_archive;
use crate::base::model::NodeId;
use crate::base::model::certificate::{CertificateFile, Validity};
use crate::base::model::settings::FileReport;
use crate::base::model::status::{Status, WebhookStatus};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;

/// Receivers fail now and then, and the next attempt usually succeeds.
const WEBHOOK_FAILURES_MIN: u64 = 3;

pub(crate) fn of_fleet(status: &Status) -> Vec<Problem> {
    let mut found = sentinels(status);
    found.extend(status.reached_client_limit.map(|limit| {
        let evidence = format!(
            "Sentinel {} is at its limit of {limit} connections, so new clients cannot ask it for a master.",
            status.node
        );
        Problem::new("sentinel-max-clients", &status.node.to_string(), evidence)
    }));
    found.extend(status.held.iter().map(|held| {
        Problem::new(
            "failovers-held",
            "",
            format!("All automatic failovers have been on hold: {}.", held.reason),
        )
    }));
    found.extend(status.feature_level_held.then(|| {
        let evidence = format!(
            "The feature level is held at {}, so features and protections of higher levels are off.",
            status.feature_level
        );
        Problem::new("upgrade-held", "", evidence)
    }));
    found.extend(status.webhooks.iter().filter_map(webhook));
    found.extend(status.archives.iter().flat_map(|archive| of_archive(archive, status.time_ms)));
    for file in status.certificates.iter().filter(|file| file.validity.is_renewal_due(status.time_ms)) {
        let kind = if file.kind == CertificateFile::CA { "CA" } else { "certificate" };
        let what = format!("The {kind} in {} of sentinel {}", file.file, status.node);
        let subject = format!("{}/{}/{}", status.node, file.kind, file.file);
        found.push(certificate(&subject, &what, file.validity, status.time_ms));
    }
    let alike =
        status.config_files.chunk_by(|a, b| (a.invalid, &a.differences) == (b.invalid, &b.differences));
    found.extend(alike.filter_map(config_files));
    found
}

/// Whether the sentinel `node` cannot see a problem for itself, unless it is the leader.
pub(crate) fn is_seen_only_by_leader(kind: &str, key: &str, node: NodeId) -> bool {
    kind == "webhook-failing" || (kind == "sentinel-max-clients" && key != format!("{kind}/{node}"))
}

fn sentinels(status: &Status) -> Vec<Problem> {
    if status.removed {
        let evidence = "This sentinel was removed from the fleet and receives no updates.";
        return vec![Problem::new("sentinel-removed", &status.node.to_string(), evidence).silence()];
    }
    let lost = status.lost_sentinels().unwrap_or_default();
    if !status.fresh {
        let evidence = format!(
            "Sentinel {} has no contact with a majority, so it cannot fail over and its details may be stale. {lost}",
            status.node
        );
        let problem = Problem::new("no-majority", "", evidence.trim_end());
        // `vedette recover` needs a log, and this sentinel has none yet.
        if status.cluster_id.is_empty() {
            return vec![problem.with_remedy(
                "Start the missing sentinels, or repair the network. If all of them are lost for good, start new ones \
                 with empty directories.",
            )];
        }
        return vec![problem];
    }
    let down = status.peers.iter().filter(|peer| peer.down).map(|peer| {
        let problem = Problem::new("sentinel-down", &peer.id.to_string(), &lost);
        Problem { servers: vec![peer.address.clone()], ..problem }.append_remedy(&format!(
            "If its host is gone, run `vedette peer remove {}` and add another.",
            peer.id
        ))
    });
    down.collect()
}

fn webhook(webhook: &WebhookStatus) -> Option<Problem> {
    let WebhookStatus { name, pending, .. } = webhook;
    let (kind, state) = match (&webhook.disabled, &webhook.last_error) {
        (Some(reason), _) => ("webhook-disabled", format!("is disabled: {reason}")),
        (None, Some(error)) if *pending > 0 && webhook.failures >= WEBHOOK_FAILURES_MIN => {
            ("webhook-failing", format!("fails: {error}"))
        }
        _ if webhook.dead.is_empty() => return None,
        _ => ("webhook-dead-letters", format!("has undelivered events: {}", webhook.dead.len())),
    };
    Some(Problem::new(kind, name, format!("The webhook {name} {state}.")))
}

/// One problem for files that differ from the replicated settings in the same way.
fn config_files(alike: &[FileReport]) -> Option<Problem> {
    let first = alike.first()?;
    let mut message = first.warning()?;
    if alike.len() > 1 {
        let ids = Vec::from_iter(alike.iter().map(|report| report.sentinel.to_string()));
        message = first.warning_about(&format!("the files of sentinels {}", ids.join(", ")))?;
    }
    let remedy = if first.invalid {
        "See the errors with `vedette check FILE`."
    } else {
        "Compare them with `vedette config diff`, then edit the files or apply them."
    };
    Some(Problem::from_message("config-file", &first.sentinel.to_string(), &message).with_remedy(remedy))
}

/// The problem of a certificate that is due for renewal.
pub(super) fn certificate(subject: &str, what: &str, validity: Validity, now_ms: u64) -> Problem {
    let date = calendar::date(Wall(validity.not_after_ms));
    let left_ms = validity.not_after_ms.saturating_sub(now_ms);
    let left = match left_ms / 3_600_000 {
        _ if left_ms == 0 => {
            return Problem::new("certificate-invalid", subject, format!("{what} expired on {date}."));
        }
        0..2 => format!("{} min", left_ms / 60_000),
        hours @ 2..48 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    };
    Problem::new("certificate-expiring", subject, format!("{what} expires in {left} ({date})."))
}
