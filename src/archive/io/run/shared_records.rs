//! Stores the shared users and settings when they change, when this archiver becomes active, and after each snapshot.
//!
//! The fleet's status has their revision, so no further request is made while they stay the same.

use super::fleet::Sentinels;
use super::shared::{ErrorSlot, Shared};
use crate::archive::format::{ShardPath, compress};
use crate::archive::io::shared_records::RecordName;
use crate::archive::io::store::Recipients;
use crate::archive::timeline::installation_directory;
use crate::base::model::status::GroupStatus;
use crate::base::resp::{RedisError, Reply};
use crate::client::data::shared_state;
use crate::data::backup::SharedRecord;
use crate::io::net::clock;
use slog::warn;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Also how often a missing permission is tried again.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Each object has all users, so a larger record is followed by a longer pause.
const BYTES_PER_SECOND: usize = 64 << 10;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// Earlier failures are usual during a failover.
const FAILURES_BEFORE_ERROR: u32 = 5;

/// The last record that this archiver has stored.
#[derive(Clone)]
struct Stored {
    installation: String,
    /// How many snapshots preceded it.
    snapshots: u64,
    record: Arc<SharedRecord>,
    bytes: usize,
    read_at: Instant,
}

pub(super) struct RecordUploader {
    shared: Arc<Shared>,
    running: Option<JoinHandle<Result<Stored, String>>>,
    stored: Option<Stored>,
    not_before: Instant,
    failures: u32,
    errors: ErrorSlot,
}

impl RecordUploader {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        RecordUploader {
            shared: shared.clone(),
            running: None,
            stored: None,
            not_before: Instant::now(),
            failures: 0,
            errors: ErrorSlot::new(shared),
        }
    }

    /// `path` is that of any shard. Servers and the store are used on another thread, because they can hang.
    pub(super) fn tick(
        &mut self,
        sentinels: &mut impl Sentinels,
        path: Option<&ShardPath>,
        groups: Vec<GroupStatus>,
    ) {
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            self.finish(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        let revision = shared_state::revision(&Vec::from_iter(&groups));
        let Some(path) = path.filter(|path| revision > 0 && self.shared.may_store(path)) else {
            (self.stored, self.failures) = (None, 0);
            self.errors.clear();
            return;
        };
        let installation = installation_directory(path);
        let snapshots = self.shared.snapshots_stored.load(Ordering::Relaxed);
        let last =
            self.stored.clone().filter(|it| it.installation == installation && it.snapshots == snapshots);
        let is_current = last.as_ref().is_some_and(|last| {
            last.record.revision >= revision
                && (last.record.counts().is_complete() || last.read_at.elapsed() < PAUSE_MAX)
        });
        if is_current || self.running.is_some() || Instant::now() < self.not_before {
            return;
        }
        let status = match sentinels.call(&["SENTINEL", "SHARED", "STATUS", &self.shared.settings.name]) {
            Ok(reply) => Some(reply),
            Err(error) if RedisError::of(&error) == RedisError::NoPerm => None,
            Err(error) => return self.finish(Err(error)),
        };
        let shared = self.shared.clone();
        self.running = Some(std::thread::spawn(move || {
            update(&shared, status.as_ref(), &groups, installation, snapshots, last)
        }));
    }

    fn finish(&mut self, result: Result<Stored, String>) {
        let pause = match result {
            Ok(stored) => {
                let seconds = (stored.bytes / BYTES_PER_SECOND) as u64;
                (self.stored, self.failures) = (Some(stored), 0);
                self.errors.clear();
                Duration::from_secs(seconds).clamp(PAUSE_MIN, PAUSE_MAX)
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures >= FAILURES_BEFORE_ERROR {
                    self.errors.set(format!("cannot archive the shared users and settings: {error}"));
                }
                PAUSE_MIN.saturating_mul(self.failures).min(RETRY_DELAY_MAX)
            }
        };
        self.not_before = Instant::now() + pause;
    }
}

fn update(
    shared: &Shared,
    status: Option<&Reply>,
    groups: &[GroupStatus],
    installation: String,
    snapshots: u64,
    last: Option<Stored>,
) -> Result<Stored, String> {
    let record = shared_state::read(status, &Vec::from_iter(groups), &shared.access())?;
    let (json, counts) = (record.encode(), record.counts());
    // A missing permission is not an error in the status, because an upgrade must not make a healthy fleet unhealthy.
    if last.as_ref().is_none_or(|last| last.record.counts().is_complete()) {
        for warning in counts.warnings("the archive") {
            warn!(shared.logger, "{warning}");
        }
    }
    if last.is_none_or(|last| *last.record != record) {
        let recipients = shared.recipients();
        let name = RecordName {
            installation: installation.clone(),
            revision: record.revision,
            created_ms: clock::now().wall.as_millis(),
            counts,
            writer: shared.writer(&recipients),
            is_encrypted: !recipients.is_empty(),
        };
        let content = pack(&recipients, &json).map_err(|error| error.to_string())?;
        shared.settings.store.put(&name.to_string(), content.into()).map_err(|error| error.to_string())?;
    }
    let record = Arc::new(record);
    Ok(Stored { installation, snapshots, record, bytes: json.len(), read_at: Instant::now() })
}

fn pack(recipients: &Recipients, json: &[u8]) -> io::Result<Vec<u8>> {
    let mut output = compress(recipients.encrypt(Vec::new())?)?;
    output.write_all(json)?;
    output.finish()?.finish()
}
