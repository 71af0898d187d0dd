//! Checks periodically that the store still has the objects that a shard's latest state needs.

use super::shared::{ErrorSlot, Shared};
use super::upload;
use crate::archive::format::ShardPath;
use crate::archive::io::store::Location;
use crate::archive::record::Recorder;
use crate::base::stdx::time::{Duration, Instant};
use std::sync::Arc;
use std::thread::JoinHandle;

const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(300);
/// A long listing costs many requests, so the pause is this many times its duration.
const PAUSE_FACTOR: u32 = 100;

pub(super) struct PresenceCheck {
    created_at: Instant,
    next_at: Instant,
    started_at: Instant,
    /// Returns whether objects are missing.
    running: Option<JoinHandle<Result<bool, String>>>,
    errors: ErrorSlot,
}

impl PresenceCheck {
    pub(super) fn new(shared: &Arc<Shared>, now: Instant) -> Self {
        PresenceCheck {
            created_at: now,
            next_at: now + INTERVAL_MIN,
            started_at: now,
            running: None,
            errors: ErrorSlot::new(shared),
        }
    }

    pub(super) fn tick(
        &mut self,
        now: Instant,
        shared: &Arc<Shared>,
        path: &ShardPath,
        recorder: &mut Recorder,
    ) {
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            let is_missing = thread.join().ok().and_then(|result| self.errors.check(result));
            if is_missing == Some(true) {
                recorder.objects_missing();
            }
            // A bucket charges for each listing, and a wrong rule or permission usually shows at the start.
            let is_bucket = matches!(shared.settings.store.location(), Location::S3 { .. });
            let settled = if is_bucket { now.since(self.created_at) / 2 } else { Duration::ZERO };
            let pause =
                (now.since(self.started_at) * PAUSE_FACTOR).max(settled).clamp(INTERVAL_MIN, INTERVAL_MAX);
            self.next_at = now + if is_missing.is_some() { pause } else { upload::RETRY_DELAY };
        }
        if self.running.is_none()
            && now >= self.next_at
            && let Some((replid, offset, snapshot_ms)) = recorder.stored_position()
        {
            let (shared, path) = (shared.clone(), path.clone());
            self.started_at = now;
            self.running = Some(std::thread::spawn(move || -> Result<bool, String> {
                let is_missing = || {
                    upload::list(&shared, &path, Some(snapshot_ms))
                        .map(|it| !it.has_snapshot_for(&replid, offset))
                };
                // One listing can miss both a new snapshot and the segments that retention deletes after it.
                if is_missing()? { is_missing() } else { Ok(false) }
            }));
        }
    }
}
