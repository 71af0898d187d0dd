//! The rules for the sentinels themselves: their majority, files, certificates and webhooks.

use super::archive::of_archive;
use super::drills::of_schedule;
use super::{Problem, ProblemKind};
use crate::base::model::NodeId;
use crate::base::model::certificate::{CertificateFile, Validity};
use crate::base::model::named::Name;
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::remedy::{Action, Step};
use crate::base::model::settings::{FileReport, LocalSetting, SentinelDifference};
use crate::base::model::status::{Status, WebhookStatus};
use crate::base::model::tolerance::enumerate;
use crate::base::model::upgrade::{OLDEST_RELEASE, UPGRADE_PATHS};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;

/// Receivers fail now and then, and the next attempt usually succeeds.
const WEBHOOK_FAILURES_MIN: u64 = 3;
const DIFFERENCES_SHOWN_MAX: usize = 4;
/// One network fault can affect a proxy beside every application.
const PROXY_PROBLEMS_MAX: usize = 20;

pub(crate) fn of_fleet(status: &Status) -> Vec<Problem> {
    let mut found = sentinels(status);
    found.extend(status.reached_client_limit.map(|limit| client_limit(status.node, limit as u64)));
    found.extend(status.held.iter().map(|held| {
        Problem::new(
            ProblemKind::FailoversHeld,
            "",
            format!("All automatic failovers have been on hold: {}.", held.reason),
        )
    }));
    found.extend(status.feature_level_held.then(|| {
        let evidence = format!(
            "The feature level is held at {}, so features and protections of higher levels are off.",
            status.feature_level
        );
        Problem::new(ProblemKind::UpgradeHeld, "", evidence)
    }));
    if !status.sentinel_differences.is_empty() {
        let shown = status.sentinel_differences.iter().take(DIFFERENCES_SHOWN_MAX);
        let evidence = Vec::from_iter(shown.map(SentinelDifference::sentence)).join(" ");
        let is_of_webhooks = status.sentinel_differences.iter().all(|it| it.setting == LocalSetting::Webhook);
        let effect =
            if is_of_webhooks { "" } else { " Only the leader's hooks, scripts and schedules apply." };
        found.push(Problem::new(ProblemKind::SentinelsDiffer, "", evidence + effect));
    }
    found.extend(status.webhooks.iter().filter_map(webhook));
    found.extend(status.archives.iter().flat_map(|archive| of_archive(archive, status)));
    found.extend(super::backup::problems(status));
    found.extend(status.drills.scheduled.iter().filter_map(|it| of_schedule(it, &status.drills)));
    found.extend(status.proxies.iter().filter_map(of_proxy).take(PROXY_PROBLEMS_MAX));
    for file in status.certificates.iter().filter(|file| file.validity.is_renewal_due(status.time_ms)) {
        let kind = if file.kind == CertificateFile::CA { "CA" } else { "certificate" };
        let what = format!("The {kind} in {} of sentinel {}", file.file, status.node);
        let subject = format!("{}/{}/{}", status.node, file.kind, file.file);
        found.push(certificate(&subject, &what, file.validity, status.time_ms));
    }
    let alike =
        status.config_files.chunk_by(|a, b| (a.invalid, &a.differences) == (b.invalid, &b.differences));
    found.extend(alike.filter_map(config_files));
    found.extend(status.config_files.iter().filter_map(pending_restart));
    found
}

pub(crate) fn of_proxy(proxy: &ProxyStatus) -> Option<Problem> {
    let (kind, predicate) = match &proxy.error {
        _ if proxy.hangs => (ProblemKind::ProxyHangs, "has stopped responding".to_owned()),
        Some(error) => (
            ProblemKind::ProxyWithoutMaster,
            format!("cannot reach a master: {}", error.trim_end_matches('.')),
        ),
        None => return None,
    };
    let ProxyStatus { name, host, listen, .. } = proxy;
    Some(Problem::new(kind, &proxy.id(), format!("The proxy of {name} on {host} ({listen}) {predicate}.")))
}

pub(crate) fn client_limit(node: NodeId, limit: u64) -> Problem {
    let evidence = format!(
        "Sentinel {node} is at its limit of {limit} connections, so new clients cannot ask it for a master."
    );
    Problem::new(ProblemKind::SentinelMaxClients, &node.to_string(), evidence)
}

/// Whether the sentinel `node` may not see a problem for itself, unless it is the leader.
pub(crate) fn is_seen_only_by_leader(kind: &str, key: &str, node: NodeId) -> bool {
    match ProblemKind::named(kind) {
        Some(ProblemKind::WebhookFailing) => true,
        Some(ProblemKind::SentinelMaxClients) => key != format!("{kind}/{node}"),
        _ => false,
    }
}

fn sentinels(status: &Status) -> Vec<Problem> {
    if status.removed {
        let evidence = "This sentinel was removed from the fleet and receives no updates.";
        return vec![
            Problem::new(ProblemKind::SentinelRemoved, &status.node.to_string(), evidence).silence(),
        ];
    }
    let lost = status.lost_sentinels().unwrap_or_default();
    if !status.fresh && status.hears_majority() {
        let evidence = format!(
            "Sentinel {} is connected to a majority, but no leader is confirmed in time, so it cannot fail over and its \
             details may be stale. {lost}",
            status.node
        );
        let steps = [
            Step::new(Action::Wait, "Wait for the election"),
            Step::new(
                Action::Inspect,
                "If this lasts, check the load, the disks and the network of the sentinels' hosts",
            ),
        ];
        let start = (!lost.is_empty()).then(|| ProblemKind::NoMajority.steps("")).into_iter().flatten();
        return vec![
            Problem::new(ProblemKind::NoMajority, "", evidence.trim_end())
                .with_steps(steps.into_iter().chain(start)),
        ];
    }
    // The refused sentinels may be a working majority, so this remedy must not lead to `vedette recover`.
    if !status.fresh && !status.too_old_sentinels.is_empty() {
        let evidence = format!(
            "Sentinel {} has no contact with a majority, because it refuses the sentinels that run a release before \
             {OLDEST_RELEASE}: {}.",
            status.node,
            enumerate(&status.too_old_sentinels, "and")
        );
        let upgrade = Step::new(Action::Configure, UPGRADE_PATHS);
        return vec![Problem::new(ProblemKind::NoMajority, "", evidence).with_step(upgrade)];
    }
    if !status.fresh {
        let evidence = format!(
            "Sentinel {} has no contact with a majority, so it cannot fail over and its details may be stale. {lost}",
            status.node
        );
        let problem = Problem::new(ProblemKind::NoMajority, "", evidence.trim_end());
        return vec![problem.append(rebuild(status))];
    }
    let down = status.peers.iter().filter(|peer| peer.down).map(|peer| {
        let (id, evidence) = (peer.id.to_string(), status.describe_missing(&[peer]).unwrap_or_default());
        let remove = Step::new(Action::Configure, "If its host is gone, run")
            .command(&["peer", "remove", &id])
            .then(" and add another");
        let problem = Problem {
            servers: vec![peer.address.clone()],
            ..Problem::new(ProblemKind::SentinelDown, &id, evidence)
        };
        if status.too_old_sentinels.contains(&peer.id) {
            let evidence = format!(
                "{} It is refused, because it runs a release before {OLDEST_RELEASE}.",
                problem.evidence
            );
            // The majority has this release already, so the sentinel can follow at once.
            let restart = Step::new(Action::Configure, "Restart it with this release");
            return Problem { evidence, ..problem }.with_step(restart);
        }
        // Without a majority the problem is `no-majority`, which maintenance never silences.
        if status.sentinels_in_maintenance.contains(&peer.id) {
            let evidence = format!("{} Its host is in maintenance.", problem.evidence);
            return Problem { evidence, ..problem }.append(remove).silence();
        }
        problem.append(remove)
    });
    down.chain(unreplaced(status)).collect()
}

fn unreplaced(status: &Status) -> Option<Problem> {
    if status.unreplaced_sentinels.is_empty() {
        return None;
    }
    let evidence = format!(
        "The fleet has fewer sentinels than before its recovery. Missing: {}.",
        enumerate(&status.unreplaced_sentinels, "and")
    );
    let give_up = status.unreplaced_sentinels.iter().map(|id| {
        Step::new(Action::Configure, format!("To continue without sentinel {id}, run")).command(&[
            "peer",
            "remove",
            &id.to_string(),
        ])
    });
    Some(give_up.fold(Problem::new(ProblemKind::SentinelsNotReplaced, "", evidence), Problem::append))
}

/// The step for a majority that will not return.
fn rebuild(status: &Status) -> Step {
    // `vedette recover` needs a log, and this sentinel has none yet.
    if status.cluster_id.is_empty() {
        let text = "If all of them are lost for good, start new ones with empty directories";
        return Step::new(Action::Reinstall, text);
    }
    let reaches_standby =
        status.peers.iter().any(|peer| peer.connected && status.is_standby_sentinel(peer.id));
    if status.is_standby_sentinel(status.node) || reaches_standby {
        return Step::new(Action::Recover, "If the main site is down, run")
            .command(&["takeover", "--main-site-is-down"])
            .losing("the writes that have not reached the standby site");
    }
    let recover = Step::new(Action::Recover, "If they are lost for good, stop this one and run")
        .losing("the decisions that only the lost sentinels have");
    match &status.config_path {
        Some(path) => {
            recover.command(&["recover", path]).then(" on its host, with the flags that it is started with")
        }
        None => recover
            .command(&["recover"])
            .then(" on its host, with the file and flags that it is started with"),
    }
}

fn webhook(webhook: &WebhookStatus) -> Option<Problem> {
    let WebhookStatus { name, pending, .. } = webhook;
    let (kind, state) = match (&webhook.disabled, &webhook.last_error) {
        (Some(reason), _) => (ProblemKind::WebhookDisabled, format!("is disabled: {reason}")),
        (None, Some(error)) if *pending > 0 && webhook.failures >= WEBHOOK_FAILURES_MIN => {
            (ProblemKind::WebhookFailing, format!("fails: {error}"))
        }
        _ if webhook.dead.is_empty() => return None,
        _ => (ProblemKind::WebhookDeadLetters, format!("has undelivered events: {}", webhook.dead.len())),
    };
    Some(Problem::new(kind, name, format!("The webhook {name} {state}.")))
}

/// One problem for files that differ from the replicated settings in the same way.
fn config_files(alike: &[FileReport]) -> Option<Problem> {
    let first = alike.first()?;
    let ids = Vec::from_iter(alike.iter().map(|report| report.sentinel.to_string()));
    let files =
        if alike.len() > 1 { format!("the files of sentinels {}", ids.join(", ")) } else { first.label() };
    let evidence = format!("{}.", first.fault_of(&files)?);
    let step = match first.path.as_str() {
        _ if !first.invalid => Step::new(Action::Inspect, "Compare them with")
            .command(&["config", "diff"])
            .then(", then edit the files or apply them"),
        path => Step::new(Action::Inspect, "On its host, see the errors with").command(&["check", path]),
    };
    Some(Problem::new(ProblemKind::ConfigFile, &first.sentinel.to_string(), evidence).with_step(step))
}

fn pending_restart(file: &FileReport) -> Option<Problem> {
    if file.invalid || file.restart_keys.is_empty() {
        return None;
    }
    let evidence =
        format!("Edits in {} are not in force: {}.", file.label(), enumerate(&file.restart_keys, "and"));
    let step = Step::new(Action::Configure, format!("Restart sentinel {}, or undo the edits", file.sentinel));
    Some(
        Problem::new(ProblemKind::ConfigFile, &format!("{}/restart", file.sentinel), evidence)
            .with_step(step),
    )
}

/// The problem of a certificate that is due for renewal.
pub(super) fn certificate(subject: &str, what: &str, validity: Validity, now_ms: u64) -> Problem {
    let date = calendar::date(Wall(validity.not_after_ms));
    let left_ms = validity.not_after_ms.saturating_sub(now_ms);
    let left = match left_ms / 3_600_000 {
        _ if left_ms == 0 => {
            return Problem::new(
                ProblemKind::CertificateInvalid,
                subject,
                format!("{what} expired on {date}."),
            );
        }
        0..2 => format!("{} min", left_ms / 60_000),
        hours @ 2..48 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    };
    Problem::new(ProblemKind::CertificateExpiring, subject, format!("{what} expires in {left} ({date})."))
}
