//! The rules for archives.

use super::{Problem, ProblemKind, Severity};
use crate::base::model::archive_status::{ArchiveState, ArchiveStatus};
use crate::base::model::remedy::{Action, Step};
use crate::base::model::status::Status;
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;

/// The archiver of a new fleet may start after the sentinels.
const MISSING_ALERTS_AFTER_MS: u64 = 60_000;
/// The first snapshot of a large data set takes minutes.
const STARTING_ALERTS_AFTER_MS: u64 = 15 * 60_000;
/// A gap cannot be repaired, so it is a warning only for long enough to raise an alert. A rollout that waits for a
/// healthy fleet can then continue.
const GAP_WARNS_FOR_MS: u64 = 5 * 60_000;
const GAP_LISTED_FOR_MS: u64 = 24 * 60 * 60_000;

pub(super) fn of_archive(archive: &ArchiveStatus, status: &Status) -> impl Iterator<Item = Problem> {
    let now_ms = status.time_ms;
    let gap = archive.gap.filter(|gap| now_ms.saturating_sub(gap.to_ms) < GAP_LISTED_FOR_MS).map(|gap| {
        let (from, to) = (time(gap.from_ms), time(gap.to_ms));
        let found = problem(
            ProblemKind::ArchiveGap,
            archive,
            &format!("cannot restore the period from {from} to {to}"),
        );
        let is_recent = now_ms.saturating_sub(gap.to_ms) < GAP_WARNS_FOR_MS;
        if is_recent { found } else { Problem { severity: Severity::Notice, ..found } }
    });
    // Only bundled servers form a cluster.
    let group = status.groups.iter().find(|group| group.name == archive.name);
    let unrestorable = group.filter(|group| group.is_too_old_for_restore()).map(|_| {
        let predicate = "cannot be restored into its own servers, because a restore needs Redis 7.0";
        problem(ProblemKind::ArchiveUnrestorable, archive, predicate)
    });
    let options = (!archive.notices.is_empty()).then(|| {
        let predicate = format!("has options to check: {}", archive.notices.join("; "));
        problem(ProblemKind::ArchiveOptions, archive, &predicate)
    });
    of_state(archive, now_ms).into_iter().chain(gap).chain(unrestorable).chain(options)
}

fn of_state(archive: &ArchiveStatus, now_ms: u64) -> Option<Problem> {
    let alert_after = |delay_ms: u64, problem: Problem| {
        if now_ms.saturating_sub(archive.since_ms) < delay_ms { problem.silence() } else { problem }
    };
    let mut found = match archive.state {
        ArchiveState::Ok => return None,
        ArchiveState::Missing => alert_after(
            MISSING_ALERTS_AFTER_MS,
            problem(ProblemKind::ArchiveMissing, archive, "is expected, but no archiver has reported"),
        ),
        ArchiveState::Starting => alert_after(
            STARTING_ALERTS_AFTER_MS,
            problem(ProblemKind::ArchiveStarting, archive, "has no snapshot yet"),
        ),
        ArchiveState::Late => problem(ProblemKind::ArchiveLate, archive, "lacks the latest writes"),
        ArchiveState::Failing => {
            let error = archive.error.as_deref().unwrap_or_default().trim_end_matches('.');
            problem(ProblemKind::ArchiveFailing, archive, &format!("fails: {error}"))
        }
        ArchiveState::Stopped => problem(ProblemKind::ArchiveStopped, archive, "has no running archiver")
            .append(Step::new(Action::Configure, "If the archive is no longer wanted, run").command(&[
                "archive",
                "forget",
                &archive.name,
                "--to",
                &archive.destination,
            ])),
    };
    if let Some(age_ms) = archive.age_ms {
        found.evidence += &format!(" It ends at {}.", time(now_ms.saturating_sub(age_ms)));
    }
    if !archive.archivers.is_empty() {
        found.evidence += &format!(" Archiver: {}.", archive.archivers.join(", "));
    }
    Some(found)
}

fn problem(kind: ProblemKind, archive: &ArchiveStatus, predicate: &str) -> Problem {
    let ArchiveStatus { name, is_cluster, destination, .. } = archive;
    let (subject, title) = match destination.as_str() {
        "" => (name.clone(), "An archive".to_owned()),
        _ => (format!("{name}/{destination}"), format!("The archive {destination}")),
    };
    Problem {
        group: (!is_cluster).then(|| name.clone()),
        cluster: is_cluster.then(|| name.clone()),
        ..Problem::new(kind, &subject, format!("{title} {predicate}."))
    }
}

/// In the form that `--at` accepts.
fn time(ms: u64) -> String {
    format!("{:.19}Z", calendar::rfc3339(Wall(ms)))
}
