//! Downloads, decrypts and checks objects, and feeds them to a replay.

use super::ReadError;
use crate::archive::failed_commands::OnFailure;
use crate::archive::format::{Header, ObjectKind, ObjectName, Segment, decompress};
use crate::archive::io::shared_records::{self, RecordName};
use crate::archive::io::store::{DecryptError, Identities, Store, StoreError, StoreErrorKind};
use crate::archive::replay::{Replay, ReplayError};
use crate::archive::timeline::Chain;
use crate::data::backup::SharedRecord;
use std::collections::HashMap;
use std::fmt::Display;
use std::io::{self, Read};
use std::sync::mpsc;
use std::thread;

/// Segments are small, so the latency of requests limits a replay. Each download holds one segment in memory.
const DOWNLOADS: usize = 16;

/// Receives the number of stored bytes that were just read. An error stops the work.
pub(super) type Progress<'a> = dyn FnMut(u64) -> io::Result<()> + 'a;

#[derive(Clone)]
pub(super) struct Objects {
    store: Store,
    identities: Identities,
}

impl Objects {
    pub(super) fn new(store: Store, identities: Identities) -> Self {
        Objects { store, identities }
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Returns a function that reads each header only once.
    pub(super) fn headers(&self) -> impl FnMut(&ObjectName) -> Result<Header, String> + '_ {
        let mut headers = HashMap::new();
        move |name| {
            let read =
                || self.segment(name).map(|(segment, _)| segment.header).map_err(|error| error.to_string());
            headers.entry(name.to_string()).or_insert_with(read).clone()
        }
    }

    /// Also returns the stored size.
    pub(super) fn segment(&self, name: &ObjectName) -> Result<(Segment, u64), ReadError> {
        let ObjectKind::Segment(segment) = &name.kind else {
            return Err(ReadError::Failed(format!("{name} is not a segment")));
        };
        let download = self.store.get(&name.to_string()).map_err(|error| failure(name, error.into()))?;
        let size = download.size();
        let segment =
            Segment::decode(segment, self.decrypt(name, download)?).map_err(|error| failure(name, error))?;
        Ok((segment, size))
    }

    /// Passes the RDB to `load`. Its result counts only if the whole object has the right checksum.
    pub(super) fn snapshot<T>(
        &self,
        name: &ObjectName,
        progress: &mut Progress<'_>,
        load: impl FnOnce(&mut dyn Read) -> Result<T, ReplayError>,
    ) -> Result<T, ReadError> {
        let download = self.store.get(&name.to_string()).map_err(|error| failure(name, error.into()))?;
        let decrypted = self.decrypt(name, Counting { from: download, progress })?;
        let from = decompress(decrypted).map_err(|error| failure(name, error))?;
        let mut rdb = KeepingError { from, error: None };
        let loaded = load(&mut rdb);
        let rest = rdb.error.map_or_else(|| io::copy(&mut rdb.from, &mut io::sink()), Err);
        rest.map_err(|error| failure(name, error))?;
        loaded.map_err(|error| not_replayable(name, &error))
    }

    pub(super) fn shared_record(&self, name: &RecordName) -> Result<SharedRecord, ReadError> {
        let download = self.store.get(&name.to_string()).map_err(|error| failure(name, error.into()))?;
        let from = decompress(self.decrypt(name, download)?).map_err(|error| failure(name, error))?;
        let mut json = Vec::new();
        let read = from.take(SharedRecord::BYTES_MAX as u64 + 1).read_to_end(&mut json);
        read.map_err(|error| failure(name, error))?;
        SharedRecord::decode(&json).map_err(|problem| ReadError::Object(format!("{name}: {problem}")))
    }

    /// The users and settings at this time. An earlier revision never replaces a damaged one, because it may have
    /// revoked logins.
    pub(super) fn shared_record_at(
        &self,
        installation: &str,
        unix_ms: u64,
    ) -> Result<SharedRecord, ReadError> {
        let mut first_error = None;
        for name in shared_records::at(&self.store, installation, unix_ms)? {
            match self.shared_record(&name) {
                Ok(record) => return Ok(record),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or_else(|| Ok(SharedRecord::empty()), Err)
    }

    fn decrypt<R: Read>(&self, name: &dyn Display, from: R) -> Result<impl Read + use<R>, ReadError> {
        self.identities.decrypt(from).map_err(|error| match error {
            DecryptError::Io(error) => failure(name, error),
            error => ReadError::Failed(format!("{name}: {error}")),
        })
    }

    pub(super) fn replay(
        &self,
        chain: &Chain,
        on_failure: OnFailure,
        progress: &mut Progress<'_>,
    ) -> Result<Replay, ReadError> {
        let ObjectName { shard, created_ms, .. } = &chain.snapshot;
        let mut replay = self.snapshot(&chain.snapshot, progress, |rdb| {
            Replay::from_snapshot(rdb, shard.is_cluster, on_failure, fastrand::u64(..), *created_ms)
        })?;
        prefetch(
            &chain.steps,
            |step| self.segment(&step.segment),
            |step, fetched| {
                let (Segment { name, stream, .. }, size) = fetched?;
                let range = (step.range.start - name.start) as usize..(step.range.end - name.start) as usize;
                let unix_ms = name.period().map_or(step.segment.created_ms, |period| *period.start());
                replay
                    .apply(&stream[range], unix_ms)
                    .map_err(|error| not_replayable(&step.segment, &error))?;
                progress(size).map_err(|error| ReadError::Failed(error.to_string()))
            },
        )?;
        Ok(replay)
    }
}

/// Runs `fetch` for several items at once, and `consume` for each in order.
pub(super) fn prefetch<I: Sync, T: Send>(
    items: &[I],
    fetch: impl Fn(&I) -> T + Sync,
    mut consume: impl FnMut(&I, T) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    thread::scope(|scope| {
        let (fetch, mut receivers) = (&fetch, Vec::new());
        for first in 0..DOWNLOADS.min(items.len()) {
            let (sender, receiver) = mpsc::sync_channel(0);
            let work =
                move || items[first..].iter().step_by(DOWNLOADS).all(|item| sender.send(fetch(item)).is_ok());
            let spawned = thread::Builder::new().name("archive-fetch".into()).spawn_scoped(scope, work);
            spawned.map_err(|error| ReadError::Failed(format!("cannot start a download: {error}")))?;
            receivers.push(receiver);
        }
        for (item, receiver) in items.iter().zip(receivers.iter().cycle()) {
            consume(
                item,
                receiver.recv().map_err(|_| ReadError::Failed("a download ended unexpectedly".into()))?,
            )?;
        }
        Ok(())
    })
}

fn failure(name: &dyn Display, error: io::Error) -> ReadError {
    match StoreError::within(&error) {
        Some(error) if error.kind() == StoreErrorKind::NotFound => ReadError::Deleted(name.to_string()),
        Some(error) => error.clone().into(),
        None => ReadError::Object(format!(
            "{name} is damaged: {error}; replace it with a copy, or move it out of the archive and run \
             `vedette archive list` to see what can be restored without it"
        )),
    }
}

fn not_replayable(name: &ObjectName, error: &ReplayError) -> ReadError {
    ReadError::Object(format!("{name} cannot be replayed: {error}"))
}

struct Counting<'a, 'b, R> {
    from: R,
    progress: &'a mut Progress<'b>,
}

impl<R: Read> Read for Counting<'_, '_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        (self.progress)(count as u64).map(|()| count)
    }
}

/// The RDB reader reduces an I/O error to text, which no longer tells an outage from damage.
struct KeepingError<R> {
    from: R,
    error: Option<io::Error>,
}

impl<R: Read> Read for KeepingError<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.from.read(buffer).map_err(|error| self.error.insert(error).kind().into())
    }
}
