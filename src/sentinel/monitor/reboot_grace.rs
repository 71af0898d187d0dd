//! Implements `master-reboot-down-after-period`: how long to wait for a restarted master to load its data set
//! before failing over. With 0, the default, loading counts as silence and down-after applies.

use super::instances::{Instance, PingError};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;

impl Instance {
    /// Tracks when loading began, from the error in the last PING reply.
    pub(crate) fn note_loading(&mut self, ping_error: Option<PingError>, now: Instant) {
        match ping_error {
            Some(PingError::Loading) => {
                self.loading_since.get_or_insert(now);
            }
            _ => self.loading_since = None,
        }
    }
}

/// Whether `LOADING` still counts as a valid reply. It counts only until the period minus down-after has
/// elapsed, so that the master is marked down exactly when the period ends.
pub(crate) fn counts_as_answer(instance: &Instance, group: &Group, now: Instant) -> bool {
    let period = Duration::from_millis(group.settings.reboot_down_after_ms);
    loading_duration(instance, now).is_some_and(|elapsed| elapsed + group.settings.down_after() < period)
}

/// Whether the master is loading after a restart and its grace period is still running.
pub(crate) fn in_reboot_grace(instance: &Instance, group: &Group, now: Instant) -> bool {
    let period = Duration::from_millis(group.settings.reboot_down_after_ms);
    let loads = instance.up() && instance.complaint == Some(PingError::Loading);
    loads && loading_duration(instance, now).is_some_and(|elapsed| elapsed < period)
}

fn loading_duration(instance: &Instance, now: Instant) -> Option<Duration> {
    instance.loading_since.map(|since| now.since(since))
}
