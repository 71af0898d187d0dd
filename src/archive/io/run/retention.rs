//! Decides when the active archiver deletes old objects.

use super::policy;
use super::shared::{ErrorSlot, Shared};
use crate::archive::format::ShardPath;
use crate::archive::io::prune::{self, Pruned};
use crate::archive::io::read::{ReadError, listing};
use slog::info;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Objects expire with their snapshot, so each new snapshot prunes its shard. This covers removed and failing shards.
const INTERVAL: Duration = Duration::from_secs(24 * 3600);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

pub(super) fn run(shared: &Arc<Shared>) {
    let errors = ErrorSlot::new(shared);
    // The first pass is complete too, in case the archiver restarts more often than the interval.
    let (mut last_complete, mut not_before, mut retry_delay) = (None, Instant::now(), Duration::ZERO);
    let (mut last_retain, mut is_lowered) = (shared.settings.retain, false);
    loop {
        std::thread::sleep(Duration::from_secs(1));
        let applied = shared.applied.lock().clone();
        is_lowered |= applied.retain < std::mem::replace(&mut last_retain, applied.retain);
        let Some(installation) = applied.installation.filter(|_| !shared.is_standby()) else {
            errors.clear();
            continue;
        };
        let began = Instant::now();
        // On a full disk, no new snapshot starts the first pass.
        let is_time =
            is_lowered || began >= last_complete.unwrap_or(shared.started_at) + INTERVAL.min(applied.retain);
        if began < not_before || (!is_time && shared.prune_due.lock().is_empty()) {
            continue;
        }
        let due = std::mem::take(&mut *shared.prune_due.lock());
        let is_complete = is_time || last_complete.is_none();
        let result = pass(shared, &installation, (!is_complete).then_some(&due));
        let Some(pruned) =
            errors.check(result.map_err(|error| format!("cannot delete old objects: {error}")))
        else {
            // Each attempt lists the archive, and a bucket may refuse deletions for days.
            retry_delay = (retry_delay * 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
            not_before = Instant::now() + retry_delay;
            shared.prune_due.lock().extend(due);
            continue;
        };
        retry_delay = Duration::ZERO;
        if is_complete {
            (last_complete, is_lowered) = (Some(began), false);
        }
        if pruned.objects > 0 {
            info!(shared.logger, "deleted {} old objects with {} bytes", pruned.objects, pruned.bytes);
        }
    }
}

/// Prunes `only` these shards, or else all of the installation, also removed ones. Other installations may keep their
/// objects for longer.
fn pass(
    shared: &Shared,
    installation: &str,
    only: Option<&BTreeSet<ShardPath>>,
) -> Result<Pruned, ReadError> {
    let store = &shared.settings.store;
    let Some(view) = shared.view.lock().clone() else { return Ok(Pruned::default()) };
    // Read again, because a deletion cannot be undone.
    let retain_ms = policy::read(shared, &view, installation).map_err(ReadError::Failed)?.retain_ms();
    let current = Vec::from_iter(view.shards.iter().map(|shard| format!("{installation}/{shard}")));
    let mut shards = match only {
        Some(due) => due.iter().map(ShardPath::to_string).collect(),
        None => listing::shards(store, installation)?,
    };
    shards.retain(|shard| shard.rsplit_once('/').is_some_and(|(parent, _)| parent == installation));
    let now_ms = shared.retention_time_ms();
    let mut pruned = prune::prune(store, &shards, &current, retain_ms, now_ms)?;
    prune::prune_shared_records(store, installation, now_ms.saturating_sub(retain_ms), &mut pruned)?;
    Ok(pruned)
}
