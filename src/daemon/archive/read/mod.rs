//! Reads an archive: selects an installation, resolves a moment and replays it. All calls block.

pub(super) mod listing;
mod moment;
mod objects;
mod verify;

use super::store::{Identities, Store, StoreError};
use crate::archive::moment::{At, Target};
use crate::archive::timeline::{FlushEvent, Period, Plan, PlanError, Timeline};
use crate::net::clock;
use crate::stdx::calendar::rfc3339;
use crate::stdx::time::Wall;
pub(crate) use moment::Moment;
use objects::Objects;
use std::time::Duration;

/// An error names this many periods, those nearest to the requested time.
const PERIODS_NAMED: usize = 4;
/// Nothing in an archive shows that its last objects were deleted, so a latest state older than this gets a warning.
const LATEST_AGE_MS_MAX: u64 = 30_000;
/// An idle shard stores a segment only every 5 s, so a moment as recent as this may still arrive.
const PENDING_MS_MAX: u64 = 8000;
const RELIST_INTERVAL: Duration = Duration::from_secs(1);
/// Whoever restores a moment this soon after a flush probably wants the state before it.
const RECENT_FLUSH_MS: u64 = 3_600_000;
/// Each costs a request, and an application may flush a database all day.
const FLUSH_SEGMENTS_LISTED: usize = 1000;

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

/// All installations of one name.
pub(crate) struct Archive {
    objects: Objects,
    /// Oldest first, and never empty.
    timelines: Vec<Timeline>,
}

impl Archive {
    /// `name` is a group, a cluster, or the directory of one installation. It is optional if there is only one name.
    pub(crate) fn open(
        store: Store,
        identities: Identities,
        name: Option<&str>,
    ) -> Result<Archive, ReadError> {
        let installations = listing::installations(&store, name)?;
        if installations.len() > 1 {
            let names = Vec::from_iter(installations.into_keys()).join(", ");
            return Err(ReadError::Usage(format!(
                "{} holds several archives; name one of: {names}",
                store.location()
            )));
        }
        Archive::load(Objects::new(store, identities), &Vec::from_iter(installations.into_values().flatten()))
    }

    /// Without a name, opens every archive of the destination.
    pub(crate) fn open_all(
        store: Store,
        identities: Identities,
        name: Option<&str>,
    ) -> Result<Vec<Archive>, ReadError> {
        let installations = listing::installations(&store, name)?;
        let objects = Objects::new(store, identities);
        installations.values().map(|directories| Archive::load(objects.clone(), directories)).collect()
    }

    fn load(objects: Objects, installations: &[String]) -> Result<Archive, ReadError> {
        let (store, mut shards, mut failure) = (objects.store(), Vec::new(), None);
        for installation in installations {
            shards.extend(listing::shards(store, installation)?);
        }
        let listed = shards.iter().flat_map(|shard| listing::objects(store, shard));
        let timelines =
            Timeline::from_objects(listed.map_while(|it| it.map_err(|error| failure = Some(error)).ok()));
        match failure {
            Some(error) => Err(error),
            None if timelines.is_empty() => Err(listing::no_archive(store)),
            None => Ok(Archive { objects, timelines }),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.timelines[0].name()
    }

    pub(crate) fn timelines(&self) -> &[Timeline] {
        &self.timelines
    }

    pub(crate) fn periods(&self, timeline: &Timeline) -> Vec<Period> {
        timeline.periods(&mut self.objects.headers())
    }

    /// Also returns warnings about flushes that are not listed.
    pub(crate) fn flushes(&self, timeline: &Timeline) -> (Vec<FlushEvent>, Vec<String>) {
        let (mut warnings, mut is_unreadable) = (Vec::new(), false);
        let (events, omitted) = timeline.flushes(FLUSH_SEGMENTS_LISTED, &mut |name| {
            let segment = (!is_unreadable).then(|| self.objects.segment(name))?;
            let segment = segment.map_err(|error| {
                // Damage affects one object, but an outage or a missing key affects all.
                is_unreadable = matches!(error, ReadError::Failed(_));
                warnings.push(format!("flushes are missing from the list: {error}"));
            });
            segment.ok().map(|(segment, _)| segment.header)
        });
        if omitted > 0 {
            warnings.push(format!("at least {omitted} older flushes are not listed"));
        }
        (events, warnings)
    }

    pub(crate) fn moment(&self, at: &At) -> Result<Moment, ReadError> {
        let now_ms = clock::now().wall.as_millis();
        let target =
            at.target(now_ms).map_err(|why| ReadError::Usage(format!("{why}{}", self.restorable(now_ms))))?;
        let mut result = self.resolve(target, now_ms);
        if let Target::Time(unix_ms) = target
            && unix_ms <= now_ms
        {
            let directories = Vec::from_iter(self.timelines.iter().map(Timeline::directory));
            while result.is_err() && clock::now().wall.as_millis() < unix_ms + PENDING_MS_MAX {
                std::thread::sleep(RELIST_INTERVAL);
                result = Archive::load(self.objects.clone(), &directories)?.resolve(target, now_ms);
            }
        }
        result
    }

    fn recent_flush_warning(&self, timeline: &Timeline, plan: &Plan) -> Option<String> {
        let since_ms = plan.unix_ms.saturating_sub(RECENT_FLUSH_MS);
        let flush =
            timeline.last_flush(plan, since_ms, &mut self.objects.headers()).filter(|it| it.is_restorable)?;
        let (command, id) = (flush.command(), flush.id());
        let time = rfc3339(Wall(id.time_ms));
        Some(format!("this moment follows a {command} at {time}; to undo it, give --at {id}"))
    }

    fn resolve(&self, target: Target, now_ms: u64) -> Result<Moment, ReadError> {
        let (timeline, plan) = self.plan(target)?;
        let mut plan = plan.map_err(|error| {
            let (what, near_ms) = match target {
                Target::Latest => ("the latest state".to_owned(), now_ms),
                Target::Time(unix_ms) => (rfc3339(Wall(unix_ms)), unix_ms),
                Target::BeforeFlush(id) => (id.to_string(), id.time_ms),
            };
            let message = format!("cannot restore {what} of {}: {error}", self.name());
            match error {
                PlanError::Outside(_) => ReadError::Usage(message + &self.restorable(near_ms)),
                PlanError::Gap(_) => ReadError::Failed(message + &self.restorable(near_ms)),
                PlanError::Unreadable(_) => ReadError::Failed(message),
            }
        })?;
        if !matches!(target, Target::BeforeFlush(_)) {
            let warning = self.recent_flush_warning(timeline, &plan);
            plan.warnings.extend(warning);
        }
        if target == Target::Latest && plan.unix_ms + LATEST_AGE_MS_MAX < now_ms {
            plan.warnings
                .push(format!("the archive ends at {}; it has no later writes", rfc3339(Wall(plan.unix_ms))));
        }
        if let (Target::Latest, [.., earlier, _]) = (target, &self.timelines[..]) {
            plan.warnings.push(format!(
                "this is the newest installation, {}; for the one that ended at {}, use the archive name {}",
                timeline.directory(),
                rfc3339(Wall(earlier.written().to_ms)),
                earlier.directory()
            ));
        }
        Ok(Moment::new(self.objects.clone(), self.name(), plan))
    }

    /// Chooses the installation. It is never a guess between two that were archived at the same time.
    fn plan(&self, target: Target) -> Result<(&Timeline, Result<Plan, PlanError>), ReadError> {
        let newest = &self.timelines[self.timelines.len() - 1];
        let current = self.timelines.iter().filter(|timeline| {
            target != Target::Latest || timeline.written().to_ms >= newest.written().from_ms
        });
        let (outside, inside): (Vec<_>, Vec<_>) = current
            .map(|timeline| (timeline, timeline.plan(target, &mut self.objects.headers())))
            .partition(|(_, plan)| matches!(plan, Err(PlanError::Outside(_))));
        if let Target::Time(unix_ms) = target
            && inside.is_empty()
            && self.timelines.len() > 1
            && (self.timelines[0].written().from_ms..newest.written().from_ms).contains(&unix_ms)
        {
            return Ok((newest, Err(PlanError::Gap("it is in a gap between two installations".into()))));
        }
        if inside.len() > 1 {
            let names = Vec::from_iter(inside.iter().map(|(timeline, _)| timeline.directory())).join(", ");
            let message = format!(
                "several installations wrote to this archive; as the archive name, give one of: {names}"
            );
            return Err(ReadError::Usage(message));
        }
        outside.into_iter().chain(inside).next_back().ok_or_else(|| listing::no_archive(self.objects.store()))
    }

    /// The end of an error message.
    fn restorable(&self, near_ms: u64) -> String {
        let mut periods = Vec::from_iter(self.timelines.iter().flat_map(|timeline| self.periods(timeline)));
        if periods.is_empty() {
            return "\nNo period can be restored.".to_owned();
        }
        periods.sort_by_key(|period| near_ms.clamp(period.from_ms, period.to_ms).abs_diff(near_ms));
        let more = if periods.len() > PERIODS_NAMED { "\n`vedette archive list` shows more." } else { "" };
        periods.truncate(PERIODS_NAMED);
        periods.sort();
        let lines = Vec::from_iter(periods.iter().map(Period::to_string)).join("\n  ");
        format!("\nThese periods can be restored with --at:\n  {lines}{more}")
    }
}
