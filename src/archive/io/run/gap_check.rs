//! Decides which gaps of a shard's recording the sentinels hear of. Another archiver may have covered their time.

use super::shared::Shared;
use super::upload;
use crate::archive::format::{SegmentName, ShardPath};
use crate::archive::io::read::listing;
use crate::archive::record::{Gap, GapCause};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::{Duration, Wall};
use slog::warn;
use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// Leaves time for the first segment of an archiver that has just taken over.
const FIRST_LISTING_DELAY: Duration = Duration::from_secs(2);
/// Longer than the time between the segments of an idle archiver.
const NEXT_LISTING_DELAY: Duration = Duration::from_secs(35);
const WAITING_MAX: usize = 64;

#[derive(Default)]
pub(super) struct GapCheck {
    last_seen: Option<Gap>,
    waiting: VecDeque<Gap>,
    running: Option<JoinHandle<Option<Gap>>>,
    reported: Option<Gap>,
}

impl GapCheck {
    /// Takes the recorder's newest gap, and returns the start and end of the newest one to report.
    pub(super) fn tick(
        &mut self,
        shared: &Arc<Shared>,
        path: &ShardPath,
        newest: Option<Gap>,
    ) -> Option<(u64, u64)> {
        let is_new = std::mem::replace(&mut self.last_seen, newest) != newest;
        match newest.filter(|_| is_new) {
            None => {}
            Some(gap) if gap.is_tolerable() => log(shared, path, gap),
            Some(gap) if gap.cause == GapCause::Failure || self.waiting.len() >= WAITING_MAX => {
                self.report(shared, path, gap);
            }
            Some(gap) => self.waiting.push_back(gap),
        }
        if let Some(finished) = self.running.take_if(|running| running.is_finished())
            && let Ok(Some(gap)) = finished.join()
        {
            self.report(shared, path, gap);
        }
        if self.running.is_none()
            && let Some(gap) = self.waiting.pop_front()
        {
            let (shared, path) = (shared.clone(), path.clone());
            self.running = Some(thread::spawn(move || final_remainder(&shared, &path, gap)));
        }
        self.reported.map(|gap| (gap.from_ms, gap.to_ms))
    }

    fn report(&mut self, shared: &Shared, path: &ShardPath, gap: Gap) {
        log(shared, path, gap);
        if self.reported.is_none_or(|reported| reported.to_ms <= gap.to_ms) {
            self.reported = Some(gap);
        }
    }
}

fn log(shared: &Shared, path: &ShardPath, gap: Gap) {
    let (from, to) = (rfc3339(Wall(gap.from_ms)), rfc3339(Wall(gap.to_ms)));
    warn!(shared.logger, "{}: the archive has a gap from {from} to {to}", path.shard);
}

/// Lists the store until the gap stops shrinking. If a listing fails, the gap counts.
fn final_remainder(shared: &Shared, path: &ShardPath, mut gap: Gap) -> Option<Gap> {
    thread::sleep(FIRST_LISTING_DELAY);
    loop {
        let rest = remainder(shared, path, gap).unwrap_or(Some(gap))?;
        if rest == gap {
            return Some(gap);
        }
        gap = rest;
        thread::sleep(NEXT_LISTING_DELAY + shared.settings.upload_every.unwrap_or_default());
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
