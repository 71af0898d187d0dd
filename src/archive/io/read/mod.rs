//! Reads an archive: selects an installation, resolves a moment and replays it. All calls block.

pub(super) mod listing;
mod losses;
mod moment;
mod objects;
mod source;
mod verify;

use super::shared_records;
use super::store::StoreError;
use crate::archive::moment::Target;
use crate::archive::timeline::{Period, Plan, PlanError, SEGMENT_DELAY_MS_MAX, Timeline};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::data::backup::SharedCounts;
pub(crate) use moment::Moment;
use objects::Objects;
pub(crate) use source::Source;

/// An error names this many periods, those nearest to the requested time.
const PERIODS_NAMED: usize = 4;
/// An installation that is younger than this may be the empty replacement of a lost one.
const NEW_INSTALLATION_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Usage(String),
    #[error("{0} is missing; retention may have just deleted it")]
    Deleted(String),
    /// An object is damaged or cannot be replayed.
    #[error("{0}")]
    Object(String),
    #[error("{0}")]
    Failed(String),
}

impl ReadError {
    pub(crate) fn is_usage(&self) -> bool {
        matches!(self, ReadError::Usage(_))
    }
}

impl From<StoreError> for ReadError {
    fn from(error: StoreError) -> Self {
        ReadError::Failed(error.to_string())
    }
}

/// The listed objects of all installations of one name.
pub(crate) struct Archive {
    objects: Objects,
    /// Oldest first, and never empty.
    timelines: Vec<Timeline>,
}

impl Archive {
    pub(crate) fn name(&self) -> &str {
        self.timelines[0].name()
    }

    pub(crate) fn timelines(&self) -> &[Timeline] {
        &self.timelines
    }

    pub(crate) fn periods(&self, timeline: &Timeline) -> Vec<Period> {
        timeline.periods(&mut self.objects.headers())
    }

    /// The time of the last change of the shared users and settings, and their numbers. It needs no key.
    pub(crate) fn newest_shared(
        &self,
        timeline: &Timeline,
    ) -> Result<Option<(u64, SharedCounts)>, ReadError> {
        let copies = shared_records::at(self.objects.store(), &timeline.directory(), u64::MAX)?;
        Ok(copies.first().map(|name| (name.revision, name.counts)))
    }

    fn resolve(&self, target: Target, now_ms: u64) -> Result<Moment, ReadError> {
        let (timeline, plan) = self.plan(target)?;
        let plan = plan.map_err(|error| {
            let (what, near_ms) = match target {
                Target::Latest => ("the latest state".to_owned(), now_ms),
                Target::Time(unix_ms) => (rfc3339(Wall(unix_ms)), unix_ms),
                Target::BeforeFlush(id) => ("that position".to_owned(), id.time_ms),
            };
            let message = format!("cannot restore {what} of {}: {error}", self.name());
            match error {
                PlanError::Outside(_) => ReadError::Usage(message + &self.restorable(near_ms)),
                PlanError::Gap(_) => ReadError::Failed(message + &self.restorable(near_ms)),
                PlanError::Unreadable(_) => ReadError::Failed(message),
            }
        })?;
        Ok(self.moment(timeline, plan, target, now_ms))
    }

    fn moment(&self, timeline: &Timeline, mut plan: Plan, target: Target, now_ms: u64) -> Moment {
        let warnings = self.recent_loss_warnings(timeline, &plan);
        plan.warnings.extend(warnings);
        // Nothing in an archive shows that its last objects were deleted.
        if target == Target::Latest && plan.unix_ms + SEGMENT_DELAY_MS_MAX < now_ms {
            plan.warnings
                .push(format!("the archive ends at {}; it has no later writes", rfc3339(Wall(plan.unix_ms))));
        }
        let mut choices = Vec::new();
        if let [.., earlier, newest] = &self.timelines[..]
            && newest.directory() == timeline.directory()
        {
            let is_new = newest.written().from_ms.saturating_add(NEW_INSTALLATION_MS) > plan.unix_ms;
            if is_new || target == Target::Latest {
                plan.warnings.push(format!(
                    "this is the newest installation, {}; for the one that ended at {}, use the archive name {}",
                    newest.directory(),
                    rfc3339(Wall(earlier.written().to_ms)),
                    earlier.directory()
                ));
            }
            if is_new && target == Target::Latest {
                choices.extend(self.timelines.iter().map(|it| (it.directory(), it.written())));
            }
        }
        Moment::new(self.objects.clone(), self.name(), plan, choices, target == Target::Latest)
    }

    fn plan(&self, target: Target) -> Result<(&Timeline, Result<Plan, PlanError>), ReadError> {
        Timeline::choose(&self.timelines, target, &mut self.objects.headers()).map_err(|directories| {
            let names = directories.join(", ");
            ReadError::Usage(format!(
                "several installations wrote to this archive; as the archive name, give one of: {names}"
            ))
        })
    }

    /// The end of an error message.
    fn restorable(&self, near_ms: u64) -> String {
        let mut periods = Vec::from_iter(self.timelines.iter().flat_map(|timeline| self.periods(timeline)));
        let raw = match self.timelines.iter().any(|timeline| timeline.raw_snapshots().next().is_some()) {
            true => {
                "\nSnapshots with unsupported types are stored; `vedette archive export --snapshot` writes one."
            }
            false => "",
        };
        if periods.is_empty() {
            return format!("\nNo period can be restored.{raw}");
        }
        periods.sort_by_key(|period| near_ms.clamp(period.from_ms, period.to_ms).abs_diff(near_ms));
        let more = if periods.len() > PERIODS_NAMED { "\n`vedette archive list` shows more." } else { "" };
        periods.truncate(PERIODS_NAMED);
        periods.sort();
        let lines = Vec::from_iter(periods.iter().map(Period::to_string)).join("\n  ");
        format!("\nThese periods can be restored with --at:\n  {lines}{more}{raw}")
    }
}
