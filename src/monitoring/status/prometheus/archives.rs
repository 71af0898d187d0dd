//! The metrics of archives and backups.

use super::Metrics;
use crate::base::model::archive_status::{ArchiveState, ArchiveStatus};
use crate::base::model::status::Status;

pub(super) fn archives(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    m.gauge(
        "vedette_last_backup_timestamp_seconds",
        "When the last backup of a group or cluster ended.",
        ["name"],
        status.backups.iter().map(|it| ([it.name.clone()], it.at_ms as f64 / 1000.0)),
    )?;
    let gauge = |name: &str, help: &str, value: fn(&ArchiveStatus) -> Option<f64>| {
        let rows = status
            .archives
            .iter()
            .filter_map(|it| Some(([it.name.clone(), it.destination.clone()], value(it)?)));
        m.gauge(name, help, ["name", "destination"], rows)
    };
    gauge("vedette_archive_ok", "1 if the archive is up to date and has no lasting error.", |it| {
        Some(f64::from(it.state == ArchiveState::Ok))
    })?;
    gauge("vedette_archive_age_seconds", "Age of the newest moment that can be restored.", |it| {
        it.age_ms.map(|ms| ms as f64 / 1000.0)
    })?;
    gauge("vedette_archive_archivers", "Archivers that report, including standbys.", |it| {
        Some((it.archivers.len() + it.standbys.len()) as f64)
    })
}
