//! Chooses among the installations that have written to one archive.

use super::{Headers, Plan, PlanError, Timeline};
use crate::archive::moment::Target;

impl Timeline {
    /// Takes timelines as [`Self::from_objects`] returns them. It never guesses between two that were archived at the
    /// same time: the error has their directories.
    pub fn choose<'a>(
        timelines: &'a [Timeline],
        target: Target,
        headers: &mut Headers<'_>,
    ) -> Result<(&'a Timeline, Result<Plan, PlanError>), Vec<String>> {
        let newest = timelines.last().ok_or_else(Vec::new)?;
        let current = timelines.iter().filter(|timeline| {
            target != Target::Latest || timeline.written().to_ms >= newest.written().from_ms
        });
        let (outside, inside): (Vec<_>, Vec<_>) = current
            .map(|timeline| (timeline, timeline.plan(target, headers)))
            .partition(|(_, plan)| matches!(plan, Err(PlanError::Outside(_))));
        if let Target::Time(unix_ms) = target
            && inside.is_empty()
            && timelines.len() > 1
            && (timelines[0].written().from_ms..newest.written().from_ms).contains(&unix_ms)
        {
            return Ok((newest, Err(PlanError::Gap("it is in a gap between two installations".into()))));
        }
        // A wrong clock can stretch an installation's range over times for which it has nothing.
        let (gaps, found): (Vec<_>, Vec<_>) = inside
            .into_iter()
            .partition(|(_, plan)| target != Target::Latest && matches!(plan, Err(PlanError::Gap(_))));
        if found.len() > 1 {
            return Err(found.iter().map(|(timeline, _)| timeline.directory()).collect());
        }
        outside.into_iter().chain(gaps).chain(found).next_back().ok_or_else(Vec::new)
    }
}
