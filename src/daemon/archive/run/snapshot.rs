//! Copies a server's snapshot to the store as it arrives.

use super::link::introduce;
use super::shared::{Shared, Stop};
use crate::archive::format::{ObjectKind, ShardPath, SnapshotName, compress};
use crate::backup::Transfer;
use crate::daemon::data_client::connection::Connection;
use crate::model::{Address, ReplId};
use crate::net::clock;
use slog::info;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The default `repl-timeout`. A server sends newlines while it prepares a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const CHUNK_BYTES: usize = 128 << 10;
/// Valkey chooses its RDB version by the version that the replica reports.
const VALKEY_VERSION: &str = "9.0.0";

/// Returns the snapshot's creation time and position. Values are not decoded, so a large key needs no memory.
pub(super) fn take(
    shared: &Shared,
    path: &ShardPath,
    address: &Address,
    stop: &Stop,
) -> io::Result<(u64, SnapshotName)> {
    let _turn = shared.snapshot_lock.lock();
    check(stop)?;
    info!(shared.logger, "{}: taking a snapshot from {address}", path.shard);
    let mut transfer = request(shared, address)?;
    let replid = ReplId::parse(&transfer.replid).ok_or_else(|| io::Error::other("invalid replication ID"))?;
    let snapshot = SnapshotName { replid, offset: transfer.offset };
    let created_ms = clock::now().wall.as_millis();
    let name = shared.object_name(path, created_ms, ObjectKind::Snapshot(snapshot.clone()));
    let mut output = compress(shared.settings.recipients.encrypt(shared.settings.store.upload(&name)?)?)?;
    let (mut buffer, mut bytes, mut logged_at) = (vec![0; CHUNK_BYTES], 0, Instant::now());
    loop {
        check(stop)?;
        let count = match transfer.read(&mut buffer) {
            Ok(0) => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            result => result?,
        };
        output.write_all(&buffer[..count])?;
        bytes += count;
        if logged_at.elapsed() >= PROGRESS_INTERVAL {
            logged_at = Instant::now();
            info!(shared.logger, "{}: {} MB of the snapshot are copied", path.shard, bytes / 1_000_000);
        }
    }
    let stored = output.finish()?.finish()?.finish()?;
    info!(shared.logger, "{}: stored a snapshot of {bytes} bytes in {stored} bytes", path.shard);
    shared.has_new_snapshot.store(true, Ordering::Relaxed);
    Ok((created_ms, snapshot))
}

fn check(stop: &Stop) -> io::Result<()> {
    if stop.is_set() { Err(io::Error::other("it was cancelled")) } else { Ok(()) }
}

fn request(shared: &Shared, address: &Address) -> io::Result<Transfer<Box<dyn Read + Send>>> {
    let mut server = Connection::new(address, &shared.access());
    let stream = introduce(&mut server).and_then(|()| {
        // Servers that lack these options send a usable snapshot anyway.
        server.exchange(&["REPLCONF", "rdb-only", "1"])?;
        server.exchange(&["REPLCONF", "version", VALKEY_VERSION])?;
        server.detach(&["PSYNC", "?", "-1"], SILENCE_MAX)
    });
    Transfer::begin(stream.map_err(io::Error::other)?)?
        .map_err(|refusal| io::Error::other(server.describe_refusal(&["PSYNC"], &refusal)))
}
