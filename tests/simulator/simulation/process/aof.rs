//! The append-only file of a simulated process. The writer follows `server/io/aof_writer`, and the files
//! follow `io/disk/aof`: written bytes survive a crash of the process, and only fsynced ones survive a power cut.

use std::collections::VecDeque;
use std::task::Waker;
use vedette::base::config::server::aof::Fsync;
use vedette::base::resp::reply;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Duration, Instant, Now};
use vedette::data::rdb::{self, Position};
use vedette::server::Server;
use vedette::server::persistence::aof::AofWriterEvent;
use vedette::server::persistence::aof::queue::Item;
use vedette::server::persistence::aof::replay::Replay;

const SYNC_PERIOD: Duration = Duration::from_secs(1);
const FSYNC_MIN_US: u64 = 100;
pub const FSYNC_USUAL_MAX_US: u64 = 4_000;

#[derive(Clone, Default)]
struct Increment {
    bytes: Vec<u8>,
    synced: usize,
}

/// The files that the manifest lists.
#[derive(Clone, Default)]
pub(super) struct AofFiles {
    base: Option<Vec<u8>>,
    increments: Vec<Increment>,
    /// The content of the writer file.
    pub(super) writer: Option<vedette::base::model::RunId>,
}

impl AofFiles {
    /// Keeps a random part of what was not fsynced, which usually ends in the middle of a record.
    pub(super) fn cut_power(&mut self, rng: &mut Rng) {
        for Increment { bytes, synced } in &mut self.increments {
            bytes.truncate(if rng.bool() { *synced } else { rng.usize(*synced..=bytes.len()) });
        }
    }

    /// Loses up to the second half of the last file, although it was fsynced.
    pub(super) fn lose_tail(&mut self, rng: &mut Rng) {
        if let Some(Increment { bytes, synced }) = self.increments.last_mut() {
            bytes.truncate(rng.usize(bytes.len() / 2..=bytes.len()));
            *synced = bytes.len().min(*synced);
        }
    }

    /// Removes one SET from the last file, and returns the ID of its write.
    pub(super) fn cut_command(&mut self, rng: &mut Rng) -> Option<u64> {
        let Increment { bytes, synced } = self.increments.last_mut()?;
        let starts: Vec<usize> = memchr::memmem::find_iter(bytes, b"*3\r\n$3\r\nSET\r\n").collect();
        let start = rng.choice(starts)?;
        let (command, length) = reply::parse(&bytes[start..], usize::MAX).ok()??;
        bytes.drain(start..start + length);
        *synced = bytes.len();
        super::contents::write_id(command.as_array()?[1].as_str()?.as_bytes())
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &[u8]> {
        self.base.as_deref().into_iter().chain(self.increments.iter().map(|increment| &increment.bytes[..]))
    }

    fn total_bytes(&self) -> u64 {
        self.files().map(|file| file.len() as u64).sum()
    }

    /// Loads the files with the production loader, truncates a torn end, and opens the last file for appending.
    pub(super) fn load(&mut self, now: Now, server: &mut Server) -> Option<Position> {
        let mut replay = Replay::new(now);
        server.replay_begins();
        if let Some(base) = &self.base {
            let loaded = rdb::load(&base[..], server.hash_seed(), None).expect("the base file is valid");
            replay.base(loaded.position.as_ref());
            server.load(now, loaded);
        }
        let count = self.increments.len();
        for (index, increment) in self.increments.iter_mut().enumerate() {
            replay.begin_file(0);
            server.replay(&mut replay, now, &increment.bytes).expect("the append-only file is valid");
            server.replay_edited_batches(&mut replay, now).expect("the append-only file is valid");
            let end = replay.end_file();
            assert!(!end.is_torn || index + 1 == count, "a file before the last one is torn");
            increment.bytes.truncate(end.valid_bytes as usize);
            increment.synced = increment.bytes.len();
        }
        server.replay_ends(now);
        if self.increments.is_empty() {
            self.increments.push(Increment::default());
        }
        server.log_written_by(self.writer.clone());
        server.log_opened(self.total_bytes());
        replay.position()
    }
}

enum DiskOperation {
    /// Covers the file up to this length, which is this position of the queue.
    Fsync {
        length: usize,
        position: u64,
    },
    InstallBase,
}

pub(super) struct AofWriter {
    rng: Rng,
    fsync_max_us: u64,
    /// A base file that is written and not yet installed.
    pub(super) new_base: Option<Vec<u8>>,
    /// The file of a fresh rotation. It becomes part of the AOF together with its base file.
    unlisted: Option<Increment>,
    pending: VecDeque<Item>,
    running: Option<(Instant, DiskOperation)>,
    written: u64,
    synced: u64,
    last_sync: Instant,
    has_write_failed: bool,
}

impl AofWriter {
    pub(super) fn new(now: Now, seed: u64) -> Self {
        AofWriter {
            rng: Rng::with_seed(seed),
            fsync_max_us: FSYNC_USUAL_MAX_US,
            new_base: None,
            unlisted: None,
            pending: VecDeque::new(),
            running: None,
            written: 0,
            synced: 0,
            last_sync: now.mono,
            has_write_failed: false,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.running.as_ref().map(|(done_at, _)| *done_at)
    }

    /// Whether the listed files have everything that the core has queued.
    pub(super) fn is_complete(&self) -> bool {
        self.unlisted.is_none() && self.pending.is_empty()
    }

    /// Does all that is possible now, and returns the events for the core.
    pub(super) fn run(
        &mut self,
        now: Instant,
        server: &Server,
        files: &mut AofFiles,
        is_disk_full: bool,
        fsync_max_us: u64,
    ) -> Vec<AofWriterEvent> {
        self.fsync_max_us = fsync_max_us;
        let (queue, mut events) = (server.log_queue(), Vec::new());
        if let Some((_, operation)) = self.running.take_if(|(done_at, _)| *done_at <= now) {
            self.finish(operation, server, files, &mut events);
        }
        self.pending.extend(queue.take(Waker::noop()).0);
        while let Some(item) = self.pending.pop_front() {
            let is_idle = self.running.is_none();
            match item {
                Item::Bytes { bytes, end } if !is_disk_full => {
                    self.current(files).bytes.extend_from_slice(&bytes);
                    self.written = end;
                    queue.done(bytes);
                    events.extend(
                        std::mem::take(&mut self.has_write_failed).then_some(AofWriterEvent::Recovered),
                    );
                    if self.unlisted.is_none() {
                        server.gate().kernel_reached(end);
                    }
                }
                Item::Rotate { fresh: true, at } if is_idle => {
                    (self.unlisted, self.written) = (Some(Increment::default()), at);
                }
                Item::Rotate { fresh: false, .. } if is_idle && self.synced == self.written => {
                    files.increments.push(Increment::default());
                }
                Item::BaseReady if is_idle => self.begin(now, DiskOperation::InstallBase),
                Item::Close => unreachable!("no simulated server turns its append-only file off"),
                waiting => {
                    if matches!(waiting, Item::Bytes { .. })
                        && !std::mem::replace(&mut self.has_write_failed, true)
                    {
                        events.push(AofWriterEvent::Failed(super::DISK_FULL.to_owned()));
                    }
                    self.pending.push_front(waiting);
                    break;
                }
            }
        }
        if self.running.is_none() && self.synced < self.written && self.is_fsync_due(now, server) {
            let (length, position) = (self.current(files).bytes.len(), self.written);
            self.begin(now, DiskOperation::Fsync { length, position });
        }
        queue.set_files_bytes(files.total_bytes());
        events
    }

    pub(super) fn sync_now(&mut self, server: &Server, files: &mut AofFiles) {
        // A server that awaits a resync because of damaged files has opened none.
        if self.unlisted.is_none() && files.increments.is_empty() {
            return;
        }
        let (length, position) = (self.current(files).bytes.len(), self.written);
        self.finish(DiskOperation::Fsync { length, position }, server, files, &mut Vec::new());
    }

    fn is_fsync_due(&self, now: Instant, server: &Server) -> bool {
        let queue = server.log_queue();
        let by_policy = match queue.policy().fsync {
            Fsync::Always => true,
            Fsync::EverySecond => now.since(self.last_sync) >= SYNC_PERIOD,
            Fsync::Never => false,
        };
        by_policy
            || self.synced < queue.requested_sync()
            || matches!(self.pending.front(), Some(Item::Rotate { .. }))
    }

    fn current<'a>(&'a mut self, files: &'a mut AofFiles) -> &'a mut Increment {
        self.unlisted.as_mut().or(files.increments.last_mut()).expect("a loaded AOF has an incremental file")
    }

    fn begin(&mut self, now: Instant, operation: DiskOperation) {
        let took = Duration::from_micros(self.rng.u64(FSYNC_MIN_US..=self.fsync_max_us));
        (self.running, self.last_sync) = (Some((now + took, operation)), now);
    }

    fn finish(
        &mut self,
        operation: DiskOperation,
        server: &Server,
        files: &mut AofFiles,
        events: &mut Vec<AofWriterEvent>,
    ) {
        let (length, position) = match operation {
            DiskOperation::Fsync { length, position } => (length, position),
            DiskOperation::InstallBase => {
                let kept = self.unlisted.take().or_else(|| files.increments.pop());
                (files.base, files.increments) = (self.new_base.take(), kept.into_iter().collect());
                events.push(AofWriterEvent::Rewritten(Ok(files.total_bytes())));
                (self.current(files).bytes.len(), self.written)
            }
        };
        self.current(files).synced = length;
        self.synced = position;
        if self.unlisted.is_none() {
            server.gate().disk_reached(position);
            events.extend(server.log_queue().is_watched().then_some(AofWriterEvent::Synced));
        }
    }
}
