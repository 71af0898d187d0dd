//! The recent reports about one archive: which archiver should work, and the state that they show.

use crate::base::model::archive_status::{ArchiveGap, ArchiveState};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::command::archive::{ArchiveReport, ArchiverRole};
use std::collections::{BTreeMap, BTreeSet};

/// An archiver reports every second. A standby takes over after this long a silence.
const TAKEOVER_AFTER: Duration = Duration::from_millis(2500);
/// An archiver that has restarted or was cut off counts as new until the takeover from it is over.
const NEW_FOR: Duration = Duration::from_secs(5);
/// Leaves time for a restart.
pub(super) const STOPPED_AFTER: Duration = Duration::from_secs(15);
/// Stores fail now and then, and the next attempt usually succeeds.
const FAILING_AFTER: Duration = Duration::from_secs(10);
const CURRENT_LAG_MS: u64 = 5_000;
const LATE_LAG_MS: u64 = 30_000;
const ARCHIVERS_MAX: usize = 32;

#[derive(Debug)]
struct Archiver {
    report: ArchiveReport,
    /// The first of the reports that have followed each other without a silence.
    heard_since: Instant,
    heard_at: Instant,
    error_since: Option<Instant>,
}

impl Archiver {
    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard_at) >= TAKEOVER_AFTER
    }

    /// The writes of stock servers get their times from polls. A new archiver may lack recent ones, and would leave a gap.
    fn is_new(&self, now: Instant) -> bool {
        self.is_silent(now) || now.since(self.heard_since) < NEW_FOR
    }

    fn is_failing(&self) -> bool {
        self.error_since.is_some_and(|since| self.heard_at.since(since) >= FAILING_AFTER)
    }

    fn is_healthy(&self) -> bool {
        is_current(&self.report) && self.report.error.is_none()
    }

    /// Whether this active archiver makes the sender of `other` unnecessary.
    fn replaces(&self, now: Instant, other: &ArchiveReport, is_other_new: bool) -> bool {
        let own = &self.report;
        if other.role != ArchiverRole::Active {
            return is_current(own)
                || (!self.is_failing() && own.lag_ms.is_none_or(|lag| lag <= LATE_LAG_MS));
        }
        // While the store is down, none is current, so each keeps the writes that it has buffered.
        let is_starting = |report: &ArchiveReport| report.lag_ms.is_none() && report.error.is_none();
        let wins_tie = (self.is_new(now), &own.archiver) < (is_other_new, &other.archiver);
        (is_current(own) && (wins_tie || !is_current(other)))
            || (wins_tie && is_starting(own) && is_starting(other))
    }
}

fn is_current(report: &ArchiveReport) -> bool {
    report.lag_ms.is_some_and(|lag| lag <= CURRENT_LAG_MS)
}

#[derive(Debug, Default)]
pub(super) struct Archivers {
    by_id: BTreeMap<String, Archiver>,
    /// The arrival and the lag of the report with the newest restorable moment.
    newest: Option<(Instant, u64)>,
    gap: Option<ArchiveGap>,
    /// When the archive was last known to fail.
    failed_at: Option<Instant>,
}

impl Archivers {
    /// Two archivers may be active for a while, which only costs work.
    pub(super) fn role_for(&self, now: Instant, report: &ArchiveReport) -> ArchiverRole {
        let is_new = self.by_id.get(&report.archiver).is_none_or(|known| known.is_new(now));
        let is_replaced = self.with_role(ArchiverRole::Active).any(|other| {
            other.report.archiver != report.archiver
                && other.report.host == report.host
                && !other.is_silent(now)
                && other.replaces(now, report, is_new)
        });
        match report.role {
            ArchiverRole::Stopped => ArchiverRole::Stopped,
            _ if is_replaced => ArchiverRole::Standby,
            ArchiverRole::Standby if is_new && self.has_older_standby(now, report) => ArchiverRole::Standby,
            _ => ArchiverRole::Active,
        }
    }

    fn has_older_standby(&self, now: Instant, report: &ArchiveReport) -> bool {
        self.with_role(ArchiverRole::Standby)
            .any(|other| other.report.host == report.host && !other.is_new(now))
    }

    pub(super) fn record(&mut self, now: Instant, report: ArchiveReport) {
        if let Some(lag) = report.lag_ms.filter(|lag| self.age_ms(now).is_none_or(|age| *lag < age)) {
            self.newest = Some((now, lag));
        }
        self.gap = self.gap.max(report.gap);
        let known = self.by_id.remove(&report.archiver);
        let earlier_error = known.as_ref().and_then(|known| known.error_since);
        let heard_since = known.filter(|known| !known.is_silent(now)).map_or(now, |known| known.heard_since);
        if self.by_id.len() >= ARCHIVERS_MAX {
            let oldest = self.by_id.values().map(|archiver| archiver.heard_at).min();
            self.by_id.retain(|_, archiver| Some(archiver.heard_at) != oldest);
        }
        let is_active = report.role == ArchiverRole::Active;
        // A takeover does not help against a cause in the data, so it must not restart the wait.
        let continues = is_active && self.failed_at.is_some_and(|at| now.since(at) < FAILING_AFTER);
        let began = if continues { now.earlier_by(FAILING_AFTER) } else { now };
        let error_since = report.error.is_some().then_some(earlier_error.unwrap_or(began));
        self.by_id
            .insert(report.archiver.clone(), Archiver { report, heard_since, heard_at: now, error_since });
        if is_active && error_since.is_some() && self.error().is_some() {
            self.failed_at = Some(now);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.by_id.retain(|_, archiver| now.since(archiver.heard_at) < STOPPED_AFTER);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether the reports show health, however few of them this sentinel has seen.
    pub(super) fn are_healthy(&self) -> bool {
        let active = || self.with_role(ArchiverRole::Active);
        active().next().is_some() && active().all(Archiver::is_healthy)
    }

    pub(super) fn state(&self, now: Instant, has_data: bool) -> ArchiveState {
        match self.age_ms(now) {
            _ if self.is_empty() => ArchiveState::Stopped,
            _ if self.error().is_some() => ArchiveState::Failing,
            Some(..=LATE_LAG_MS) => ArchiveState::Ok,
            _ if has_data => ArchiveState::Late,
            _ => ArchiveState::Starting,
        }
    }

    /// A lasting error of an archiver whose work no other one does.
    pub(super) fn error(&self) -> Option<String> {
        let active = || self.with_role(ArchiverRole::Active);
        let is_covered = |failing: &Archiver| {
            active().any(|other| other.report.host == failing.report.host && other.is_healthy())
        };
        active().find(|archiver| archiver.is_failing() && !is_covered(archiver))?.report.error.clone()
    }

    pub(super) fn age_ms(&self, now: Instant) -> Option<u64> {
        self.newest.map(|(at, lag)| lag + now.since(at).as_millis() as u64)
    }

    pub(super) fn gap(&self) -> Option<ArchiveGap> {
        self.gap
    }

    pub(super) fn ids(&self, now: Instant, role: ArchiverRole) -> Vec<String> {
        let running = self.with_role(role).filter(|archiver| !archiver.is_silent(now));
        running.map(|archiver| archiver.report.archiver.clone()).collect()
    }

    pub(super) fn notices(&self) -> Vec<String> {
        let running = self.by_id.values().filter(|archiver| archiver.report.role != ArchiverRole::Stopped);
        BTreeSet::from_iter(running.flat_map(|archiver| &archiver.report.notices))
            .into_iter()
            .cloned()
            .collect()
    }

    fn with_role(&self, role: ArchiverRole) -> impl Iterator<Item = &Archiver> {
        self.by_id.values().filter(move |archiver| archiver.report.role == role)
    }
}
