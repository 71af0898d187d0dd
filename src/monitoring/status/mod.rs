//! Renders a status snapshot as metrics, JSON, the status page and health responses. Performs no I/O and
//! reads no clock.

pub(crate) mod durability;
pub mod health;
pub(crate) mod holds;
pub mod json;
pub(crate) mod overview;
pub mod prometheus;
pub mod status_page;
pub(crate) mod usage;
pub(crate) mod view;

use crate::base::model::status::Status;

/// A snapshot older than this is shown as stale. The sentinel publishes one at least every second, so an
/// older one means that its event loop is blocked.
pub(crate) const STALE_AFTER_MS: u64 = 3_000;

/// Returns a copy marked as not fresh if the snapshot is too old, otherwise `None`.
pub(crate) fn aged(status: &Status, age_ms: u64) -> Option<Status> {
    (status.fresh && age_ms > STALE_AFTER_MS).then(|| {
        let mut stale = Status { fresh: false, ..status.clone() };
        crate::base::model::problems::refresh(&mut stale);
        stale
    })
}

#[cfg(test)]
pub(crate) mod sample;
#[cfg(test)]
pub(crate) mod sample_clusters;
#[cfg(test)]
mod sample_incidents;
