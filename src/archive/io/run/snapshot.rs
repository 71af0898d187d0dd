//! Copies a server's snapshot to the store as it arrives.

use super::link::introduce;
use super::shared::{Shared, Stop};
use crate::archive::format::{ObjectKind, ShardPath, SnapshotName, compress, raw_marker};
use crate::archive::libraries::load_failures;
use crate::base::model::{Address, ReplId};
use crate::client::data::connection::Connection;
use crate::client::data::snapshot_stream::SnapshotStream;
use crate::data::backup::Transfer;
use crate::data::rdb::{Item, RdbError, Reader};
use crate::io::net::clock;
use bytes::Bytes;
use slog::{info, warn};
use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The default `repl-timeout`. A server sends newlines while it prepares a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const CHUNK_BYTES: usize = 128 << 10;
/// Valkey chooses its RDB version by the version that the replica reports.
const VALKEY_VERSION: &str = "9.0.0";

pub(super) enum Taken {
    /// `failing_library` is the name of a function library that a replay has to skip.
    Replayable { created_ms: u64, snapshot: SnapshotName, failing_library: Option<String> },
    /// A key has an unsupported type. `stored_ms` is the creation time, if the snapshot was stored undecoded.
    Unsupported { stored_ms: Option<u64> },
}

/// With `stores_raw`, a snapshot that holds an unsupported type is stored too, with a marker.
pub(super) fn take(
    shared: &Shared,
    path: &ShardPath,
    address: &Address,
    stores_raw: bool,
    stop: &Stop,
) -> io::Result<Taken> {
    let _turn = shared.snapshot_lock.lock();
    check(stop)?;
    info!(shared.logger, "{}: taking a snapshot from {address}", path.shard);
    let info = Connection::new(address, &shared.access()).info().map_err(io::Error::other)?;
    let is_stock = info.text("vedette_version").is_empty();
    let mut transfer = request(shared, address)?;
    let replid = ReplId::parse(&transfer.replid).ok_or_else(|| io::Error::other("invalid replication ID"))?;
    let snapshot = SnapshotName { replid, offset: transfer.offset };
    let created_ms = clock::now().wall.as_millis();
    let (kind, recipients) = (ObjectKind::Snapshot(snapshot.clone()), shared.recipients());
    let name = shared.object_name(path, created_ms, kind, &recipients).to_string();
    let mut output = compress(recipients.encrypt(shared.settings.store.upload(&name)?)?)?;
    let (mut bytes, mut logged_at) = (0, Instant::now());
    let mut copy = |buffer: &mut [u8]| -> io::Result<usize> {
        let count = loop {
            check(stop)?;
            match transfer.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
                result => break result?,
            }
        };
        output.write_all(&buffer[..count])?;
        bytes += count;
        if logged_at.elapsed() >= PROGRESS_INTERVAL {
            logged_at = Instant::now();
            info!(shared.logger, "{}: {} MB of the snapshot are copied", path.shard, bytes / 1_000_000);
        }
        Ok(count)
    };
    let mut libraries = Vec::new();
    // Decoding needs memory for the largest key, and a bundled server has only supported types.
    let is_replayable =
        !is_stock || has_only_supported_types(shared, path, ReadFn(&mut copy), &mut libraries)?;
    if !is_replayable && !stores_raw {
        return Ok(Taken::Unsupported { stored_ms: None });
    }
    let mut buffer = vec![0; CHUNK_BYTES];
    while copy(&mut buffer)? > 0 {}
    drop(transfer);
    let upload = output.finish()?.finish()?;
    // The marker comes first, so that no listing shows this snapshot as replayable.
    if !is_replayable {
        shared.settings.store.put(&raw_marker(&name), Bytes::new())?;
    }
    let stored = upload.finish()?;
    info!(shared.logger, "{}: stored a snapshot of {bytes} bytes in {stored} bytes", path.shard);
    shared.prune_due.lock().insert(path.clone());
    shared.snapshots_stored.fetch_add(1, Ordering::Relaxed);
    let mut failing_library = None;
    for failure in load_failures(libraries, None) {
        warn!(
            shared.logger,
            "{}: the function library '{}' does not load: {}", path.shard, failure.name, failure.reason
        );
        failing_library = Some(failure.name);
    }
    Ok(match is_replayable {
        true => Taken::Replayable { created_ms, snapshot, failing_library },
        false => Taken::Unsupported { stored_ms: Some(created_ms) },
    })
}

struct ReadFn<F>(F);

impl<F: FnMut(&mut [u8]) -> io::Result<usize>> Read for ReadFn<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (self.0)(buffer)
    }
}

fn decode(rdb: impl Read, libraries: &mut Vec<Vec<u8>>) -> Result<(), RdbError> {
    let mut reader = Reader::new(rdb)?;
    loop {
        match reader.next_item()? {
            Item::Function(source) => libraries.push(source),
            Item::End => return Ok(()),
            Item::Aux { .. } | Item::Entry(_) => {}
        }
    }
}

/// Reads up to the first unsupported key. Only the log names it, because errors reach status and alerts.
fn has_only_supported_types(
    shared: &Shared,
    path: &ShardPath,
    rdb: impl Read,
    libraries: &mut Vec<Vec<u8>>,
) -> io::Result<bool> {
    match decode(rdb, libraries) {
        Ok(()) => Ok(true),
        Err(error) if error.is_unsupported_type() || matches!(error, RdbError::UnknownType { .. }) => {
            warn!(shared.logger, "{}: {error}", path.shard);
            Ok(false)
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

fn check(stop: &Stop) -> io::Result<()> {
    if stop.is_set() { Err(io::Error::other("it was cancelled")) } else { Ok(()) }
}

fn request(shared: &Shared, address: &Address) -> io::Result<Transfer<SnapshotStream>> {
    let mut server = Connection::new(address, &shared.access());
    let stream = introduce(&mut server).and_then(|()| {
        // Servers that lack these options send a usable snapshot anyway.
        server.exchange(&["REPLCONF", "rdb-only", "1"])?;
        server.exchange(&["REPLCONF", "version", VALKEY_VERSION])?;
        server.detach(&["PSYNC", "?", "-1"], SILENCE_MAX)
    });
    let (stream, watch) = SnapshotStream::new(stream.map_err(io::Error::other)?);
    let transfer = Transfer::begin(stream)?
        .map_err(|refusal| io::Error::other(server.describe_refusal(&["PSYNC"], &refusal)))?;
    watch.start(server);
    Ok(transfer)
}
