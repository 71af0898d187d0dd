//! Decides which gaps of a shard's recording the sentinels hear of. Another archiver may have covered their time.

use super::shared::Shared;
use super::upload;
use crate::archive::format::{SegmentName, ShardPath};
use crate::archive::io::read::listing;
use crate::archive::record::{Gap, GapCause};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::{Duration, Wall};
use slog::warn;
use std::sync::Arc;
use std::thread;

/// Leaves time for the first segment of an archiver that has just taken over.
const FIRST_LISTING_DELAY: Duration = Duration::from_secs(2);
/// Longer than the time between the segments of an idle archiver.
const NEXT_LISTING_DELAY: Duration = Duration::from_secs(35);
const WAITING_MAX: usize = 64;

/// Takes a new gap of a shard. The check outlives the shard's thread, because no later archiver sees this gap.
pub(super) fn add(shared: &Arc<Shared>, path: &ShardPath, gap: Gap) {
    if gap.is_tolerable() {
        return log(shared, path, gap);
    }
    let mut unchecked = shared.unchecked_gaps.lock();
    if gap.cause == GapCause::Failure || unchecked.len() >= WAITING_MAX {
        return report(shared, path, gap);
    }
    unchecked.push_back((path.clone(), gap));
    if unchecked.len() == 1 {
        let path = path.clone();
        shared.spawn(move |shared| check_in_order(shared, path, gap));
    }
}

/// For the last report of an archiver that stops.
pub(super) fn report_unchecked(shared: &Shared) {
    for (path, gap) in shared.unchecked_gaps.lock().iter() {
        report(shared, path, *gap);
    }
}

/// A gap stays in the queue during its check, so this thread runs exactly while the queue is not empty.
fn check_in_order(shared: &Shared, path: ShardPath, gap: Gap) {
    let mut next = Some((path, gap));
    while let Some((path, gap)) = next {
        if let Some(rest) = final_remainder(shared, &path, gap) {
            report(shared, &path, rest);
        }
        let mut unchecked = shared.unchecked_gaps.lock();
        unchecked.pop_front();
        next = unchecked.front().cloned();
    }
}

fn report(shared: &Shared, path: &ShardPath, gap: Gap) {
    log(shared, path, gap);
    let mut newest = shared.gap.lock();
    if newest.is_none_or(|newest| newest.to_ms <= gap.to_ms) {
        *newest = Some(gap);
    }
}

fn log(shared: &Shared, path: &ShardPath, gap: Gap) {
    let (from, to) = (rfc3339(Wall(gap.from_ms)), rfc3339(Wall(gap.to_ms)));
    warn!(shared.logger, "{}: the archive has a gap from {from} to {to}", path.shard);
}

/// Lists the store until the gap stops shrinking. If a listing fails, the gap counts.
fn final_remainder(shared: &Shared, path: &ShardPath, mut gap: Gap) -> Option<Gap> {
    // The other archiver holds back its open segment for this long, if it has the same options.
    let upload_every = shared.settings.upload_every.unwrap_or_default();
    thread::sleep(FIRST_LISTING_DELAY + upload_every);
    loop {
        let rest = remainder(shared, path, gap).unwrap_or(Some(gap))?;
        if rest == gap {
            return Some(gap);
        }
        gap = rest;
        thread::sleep(NEXT_LISTING_DELAY + upload_every);
    }
}

fn remainder(shared: &Shared, path: &ShardPath, gap: Gap) -> Result<Option<Gap>, String> {
    let snapshots =
        listing::snapshots(&shared.settings.store, &path.to_string()).map_err(|error| error.to_string())?;
    // The moments in the gap need all segments since the snapshot before it.
    let created = snapshots.iter().filter(|it| !it.is_raw).map(|it| it.name.created_ms);
    let since_ms = created.filter(|ms| *ms <= gap.from_ms).max().unwrap_or(gap.from_ms);
    let mut segments = Vec::new();
    let inventory = upload::list_and_visit(shared, path, Some(since_ms), |segment: &SegmentName| {
        if segment.to_ms > gap.from_ms && segment.from_ms < gap.to_ms {
            segments.push(segment.clone());
        }
    })?;
    Ok(gap.remainder(&inventory, &segments))
}
