//! Turns a resolved moment into one RDB. Only one shard's data is in memory at a time.

use super::ReadError;
use super::objects::{Objects, Progress};
use crate::archive::failed_commands::OnFailure;
use crate::archive::replay::{MergedRdb, ShardData};
use crate::archive::timeline::{Part, Period, Plan, installation_directory};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::data::backup::{SharedCounts, SharedRecord};
use crate::data::store::FormatNeeds;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, OnceLock};

const QUEUED_CHUNKS: usize = 16;
const ALL_FORMATS: FormatNeeds =
    FormatNeeds { field_expiry: true, stream_idempotence: true, released_entries: true };

#[derive(Clone)]
pub(crate) struct Moment {
    objects: Objects,
    name: String,
    /// Has at least one part.
    plan: Arc<Plan>,
    installations: Vec<(String, Period)>,
    is_latest: bool,
    warnings: Vec<String>,
    on_failure: OnFailure,
    /// Shared with the clone that replays.
    replay_warnings: Arc<OnceLock<Vec<String>>>,
    /// The users and settings that the RDB carries.
    shared: Option<Arc<SharedRecord>>,
}

impl Moment {
    pub(super) fn new(
        objects: Objects,
        name: &str,
        mut plan: Plan,
        installations: Vec<(String, Period)>,
        is_latest: bool,
    ) -> Self {
        let (name, warnings) = (name.to_owned(), std::mem::take(&mut plan.warnings));
        Moment {
            objects,
            name,
            plan: Arc::new(plan),
            installations,
            is_latest,
            warnings,
            on_failure: OnFailure::Stop,
            replay_warnings: Arc::default(),
            shared: None,
        }
    }

    /// The caller must show the `replay_warnings`, which name the skipped commands.
    pub(crate) fn set_on_failure(&mut self, on_failure: OnFailure) {
        self.on_failure = on_failure;
    }

    /// Empty until an RDB has been written or read to its end.
    pub(crate) fn replay_warnings(&self) -> &[String] {
        self.replay_warnings.get().map(Vec::as_slice).unwrap_or_default()
    }

    /// Makes the RDB carry shared users and settings. Each part is that of this moment if its argument is true, and
    /// otherwise the installation's newest.
    pub(crate) fn add_shared(&mut self, past_users: bool, past_settings: bool) -> Result<(), ReadError> {
        let installation = installation_directory(&self.plan.parts[0].chain.snapshot.shard);
        // A change of a user can be later than the last archived write.
        let time_ms = |is_past: bool| if is_past && !self.is_latest { self.plan.unix_ms } else { u64::MAX };
        let (users_ms, settings_ms) = (time_ms(past_users), time_ms(past_settings));
        let mut record = self.objects.shared_record_at(&installation, users_ms)?;
        if settings_ms != users_ms {
            record.settings = self.objects.shared_record_at(&installation, settings_ms)?.settings;
        }
        self.shared = (!record.is_empty()).then(|| Arc::new(record));
        Ok(())
    }

    pub(crate) fn shared_record(&self) -> Option<&SharedRecord> {
        self.shared.as_deref()
    }

    pub(crate) fn shared_counts(&self) -> SharedCounts {
        self.shared.as_deref().map_or(SharedCounts::NONE, SharedRecord::counts)
    }

    pub(crate) fn add_warning(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// If this is the latest state of a new installation that has predecessors: the directory and the period of each.
    pub(crate) fn installations_to_choose_from(&self) -> &[(String, Period)] {
        &self.installations
    }

    /// The archived group or cluster.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn unix_ms(&self) -> u64 {
        self.plan.unix_ms
    }

    /// Earlier than `unix_ms` if the archive of one shard ends before the others.
    pub(crate) fn complete_until_ms(&self) -> u64 {
        if self.is_latest { self.plan.complete_until_ms() } else { self.plan.unix_ms }
    }

    pub(crate) fn describe(&self) -> String {
        format!("{} at {}", self.name, rfc3339(Wall(self.unix_ms())))
    }

    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.plan.parts[0].slots.is_some()
    }

    pub(crate) fn shards(&self) -> usize {
        BTreeSet::from_iter(self.plan.parts.iter().map(|part| &part.chain.snapshot.shard)).len()
    }

    /// What `rdb` downloads.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.plan.parts.iter().map(|part| part.chain.bytes).sum()
    }

    /// What `export` downloads.
    pub(crate) fn export_bytes(&self) -> u64 {
        2 * self.stored_bytes() - self.plan.parts[0].chain.bytes
    }

    /// Writes a file of the oldest RDB version that holds the data, and returns the number of keys. The version
    /// precedes the keys, so all shards but the first are replayed twice. An error of `progress` stops it.
    pub(crate) fn export(
        &self,
        pattern: Option<Vec<u8>>,
        out: &mut dyn Write,
        mut progress: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<u64, ReadError> {
        let mut needs = FormatNeeds::default();
        for part in &self.plan.parts[1..] {
            needs = needs | self.replay(part, &mut Vec::new(), &mut progress)?.format_needs();
        }
        self.write(pattern, needs, out, &mut progress)
    }

    /// Replays in the background while the result is read. `progress` receives the bytes downloaded so far.
    pub(crate) fn rdb(&self, pattern: Option<Vec<u8>>, progress: impl Fn(u64) + Send + 'static) -> RdbStream {
        let (sender, receiver) = mpsc::sync_channel(QUEUED_CHUNKS);
        let (moment, mut done) = (self.clone(), 0);
        let spawned = std::thread::Builder::new().name("archive-replay".into()).spawn(move || {
            let needs = if moment.plan.parts.len() > 1 { ALL_FORMATS } else { FormatNeeds::default() };
            let result = moment.write(pattern, needs, &mut Sending(&sender), &mut |bytes| {
                done += bytes;
                progress(done);
                // An empty chunk finds out whether anybody still reads.
                Sending(&sender).write(&[]).map(drop)
            });
            // A progress bar must be gone before the reader prints its result.
            drop(progress);
            let _ = sender.send(Message::End(result));
        });
        let end =
            spawned.err().map(|error| Err(ReadError::Failed(format!("cannot start the replay: {error}"))));
        RdbStream { receiver, chunk: Cursor::default(), end }
    }

    fn replay(
        &self,
        part: &Part,
        warnings: &mut Vec<String>,
        progress: &mut Progress<'_>,
    ) -> Result<ShardData, ReadError> {
        let replay = self.objects.replay(&part.chain, self.on_failure, progress)?;
        warnings.extend(replay.skipped().warnings(&part.chain.snapshot.shard.shard));
        Ok(replay.finish(part.unix_ms))
    }

    /// `later_needs` are those of all parts but the first.
    fn write(
        &self,
        pattern: Option<Vec<u8>>,
        later_needs: FormatNeeds,
        out: &mut dyn Write,
        progress: &mut Progress<'_>,
    ) -> Result<u64, ReadError> {
        let unwritable = |error: io::Error| ReadError::Failed(format!("cannot write the RDB: {error}"));
        let (first, mut warnings) = (&self.plan.parts[0], Vec::new());
        let mut data = self.replay(first, &mut warnings, progress)?;
        let mut merged = MergedRdb::new(data.dialect(later_needs), pattern, self.unix_ms());
        if let Some(record) = &self.shared {
            merged = merged.with_shared(record);
        }
        merged = merged.add(data, first.slots.clone(), out).map_err(unwritable)?;
        for part in &self.plan.parts[1..] {
            let data = self.replay(part, &mut warnings, progress)?;
            merged = merged.add(data, part.slots.clone(), out).map_err(unwritable)?;
        }
        warnings.extend(merged.warnings());
        self.replay_warnings.get_or_init(|| warnings);
        merged.finish(out).map_err(unwritable)
    }
}

enum Message {
    Chunk(Vec<u8>),
    End(Result<u64, ReadError>),
}

struct Sending<'a>(&'a SyncSender<Message>);

impl Write for Sending<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(Message::Chunk(bytes.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// After a failure the RDB has no end, so nothing can load a part of it. Dropping the stream stops the replay.
pub(crate) struct RdbStream {
    receiver: Receiver<Message>,
    chunk: Cursor<Vec<u8>>,
    end: Option<Result<u64, ReadError>>,
}

impl Read for RdbStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.chunk.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(end) = &self.end {
                return end.clone().map(|_| 0).map_err(io::Error::other);
            }
            match self.receiver.recv() {
                Ok(Message::Chunk(bytes)) => self.chunk = Cursor::new(bytes),
                Ok(Message::End(result)) => self.end = Some(result),
                Err(_) => return Err(io::Error::other("the replay ended unexpectedly")),
            }
        }
    }
}
