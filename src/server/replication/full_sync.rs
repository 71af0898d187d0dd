//! Full syncs. One snapshot serves all replicas that asked before it started and need the same RDB dialect,
//! and is produced in slices
//! between commands.
//!
//! An export is a snapshot for the archiver or an `rdb-only` client. It runs at the speed of a store or a pipe, so
//! it is aborted when a replica needs a snapshot.
//!
//! The `Pacer` decides when each slice is due.

use super::rdb_transfer::{CHUNK_BYTES_MAX, MARK_BYTES, SyncSnapshot};
use super::replica::{Phase, Replica, WithoutKeys};
use super::spill::{Event, Job, SnapshotId};
use super::{Replicator, Role};
use crate::base::model::Address;
use crate::base::model::carrier::StateRecord;
use crate::base::session::SessionId;
use crate::base::stdx::buffer::BufferKind;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::rdb::{RdbWriteOptions, RdbWriter};
use crate::data::store::{SliceSize, SnapshotSink};
use crate::server::common::pacer::{CATCH_UP_SLICE, Pacer, SyncProgress};
use crate::server::context::Context;
use crate::server::{Action, Level};
use bytes::Bytes;
use std::any::Any;

impl Replicator {
    /// Produces a slice during an idle period and returns whether it did. The next tick is postponed even if
    /// the replicas need no more data yet, because a tick could not produce a slice either.
    pub(crate) fn advance_full_sync_when_idle(&mut self, cx: &mut Context, now: Now) -> bool {
        let Some(mut rdb) = self.rdb.take() else { return false };
        let slice = if self.is_urgent(cx, &rdb) { None } else { self.pacer.take_idle_slice(now.mono) };
        let slice = slice.filter(|_| self.needs_more_data(cx, &rdb));
        if let Some(slice) = slice {
            produce_snapshot_slice(cx, &mut rdb, slice);
        }
        self.send_snapshot_chunks(cx, rdb);
        slice.is_some()
    }

    fn is_urgent(&self, cx: &Context, rdb: &SyncSnapshot) -> bool {
        must_run_ahead(cx, rdb)
            || Pacer::is_sync_urgent(&SyncProgress {
                snapshot_bytes: rdb.produced_bytes(),
                keys_written: cx.keyspace.snapshot_written() as u64,
                keys_total: cx.keyspace.total_len() as u64,
                buffered_bytes: self.stream.offset().saturating_sub(rdb.offset),
                buffer_limit: self.settings.limit.bytes_max() as u64,
            })
    }

    fn needs_more_data(&self, cx: &Context, rdb: &SyncSnapshot) -> bool {
        rdb.is_hungry(self.replicas.is_whole_rdb_needed()) || must_run_ahead(cx, rdb)
    }

    /// Passes on the old values that a burst of writes has left with the snapshot, without waiting for a tick.
    pub(crate) fn flush_early_output(&mut self, cx: &mut Context) {
        let Some(mut rdb) = self.rdb.take_if(|rdb| !rdb.is_complete()) else { return };
        if must_run_ahead(cx, &rdb) {
            produce_snapshot_slice(cx, &mut rdb, CATCH_UP_SLICE);
        }
        self.send_snapshot_chunks(cx, rdb);
    }

    pub(crate) fn on_spill_event(&mut self, cx: &mut Context, id: SnapshotId, event: Event) {
        let Some(rdb) = self.rdb.as_mut().filter(|rdb| rdb.id() == id) else { return };
        match event {
            Event::Written { offset, len } => rdb.spill_mut().on_written(offset, len),
            Event::Read { offset, bytes } => {
                rdb.spill_mut().on_read(offset, cx.buffers.buffer(BufferKind::Snapshot, bytes).freeze())
            }
            Event::WriteFailed(reason) => {
                if rdb.spill_mut().on_write_failed() {
                    cx.log(
                        Level::Warning,
                        format!("full sync: unsent data stays in memory, because {reason}"),
                    );
                }
            }
            Event::ReadFailed(reason) => {
                cx.log(Level::Error, format!("full sync aborted: {reason}"));
                self.abort_full_sync(cx);
            }
        }
    }

    pub(crate) fn take_sync_tick(&mut self, now: Now) -> bool {
        (self.rdb.is_some() || self.replicas.is_any_waiting()) && self.pacer.take_sync_tick(now.mono)
    }

    pub(crate) fn continue_full_sync(&mut self, cx: &mut Context, now: Now) {
        let Some(mut rdb) = self.rdb.take() else { return };
        if self.needs_more_data(cx, &rdb) {
            let slice = self.pacer.take_sync_slice(now.mono);
            produce_snapshot_slice(cx, &mut rdb, slice);
        }
        self.send_snapshot_chunks(cx, rdb);
    }

    /// Sends each replica as much as it can accept, and keeps the snapshot while any replica needs it.
    fn send_snapshot_chunks(&mut self, cx: &mut Context, mut rdb: SyncSnapshot) {
        let limit = self.settings.limit;
        if !rdb.is_complete() {
            // Writes force keys out while the scan waits for a slow link. One large buffer of them would block clients
            // while it is encoded, and stay allocated until its last byte is sent.
            drain_writer(cx, &mut rdb, CHUNK_BYTES_MAX);
        }
        rdb.request_file_jobs(|job| cx.actions.push(Action::Spill(job)));
        if rdb.spill().has_failed() && rdb.is_beyond_whole() {
            self.replicas
                .iter_mut()
                .filter(|replica| replica.phase == Phase::Rdb { next_chunk: 0 } && !replica.takes_eof_mark)
                .for_each(|replica| {
                    replica.close_because("lacks `capa eof`, so its snapshot needs free space in `dir`")
                });
        }
        self.replicas.serve_rdb(&mut rdb, &limit);
        let wanted = self.replicas.is_any_reading_rdb();
        if wanted {
            self.rdb = Some(rdb);
        } else if !rdb.is_complete() {
            self.rdb = Some(rdb);
            self.abort_full_sync(cx);
            cx.log(Level::Warning, "full sync aborted: no replica is receiving it");
        } else {
            release(cx, &rdb);
            cx.log(Level::Info, "full sync: snapshot sent");
        }
    }

    pub(crate) fn is_full_sync_due(&self, now: Now) -> bool {
        self.replicas.have_gathered(now.mono, self.settings.sync_delay, self.settings.sync_replicas_max)
    }

    /// Starts a snapshot for the waiting replicas, unless one is running. Returns whether it did.
    pub(crate) fn start_full_sync<'a>(
        &mut self,
        cx: &mut Context,
        now: Now,
        functions: impl Iterator<Item = &'a [u8]>,
        records: impl Iterator<Item = StateRecord<'a>>,
    ) -> bool {
        // Flush first: bytes already produced precede the snapshot's offset.
        self.flush(now);
        if self.replicas.is_replica_waiting() {
            self.abort_export(cx, "a replica waits for a full sync");
        }
        // A late replica waits for the next snapshot, because it would also need the stream since this one started.
        if self.rdb.is_some() || cx.keyspace.is_snapshot_running() {
            return false;
        }
        let limit = self.settings.limit;
        let needs = cx.keyspace.format_needs();
        let Some(dialect) = self.replicas.next_dialect(needs) else { return false };
        let (position, created_s) = (self.position(), now.wall.as_millis() / 1000);
        let writer = RdbWriter::with_dialect(dialect, sync_rdb_options(cx), position.as_ref(), created_s);
        let writer = writer.with_records(records).with_functions(functions);
        cx.keyspace.begin_snapshot(Box::new(writer));
        let mark = new_eof_mark(cx);
        let stream = &mut self.stream;
        if matches!(self.role, Role::Master) {
            stream.forget_selected();
        }
        let (replid, offset) = (stream.replid().clone(), stream.offset());
        let db = position.map_or(0, |position| position.stream_db);
        let announce = |replica: &Replica| {
            Bytes::from(match replica.channel_session().filter(|_| replica.awaits_psync()) {
                Some(id) => format!("$ENDOFF:{offset} {replid} {db} {id}\r\n"),
                None => format!("+FULLRESYNC {replid} {offset}\r\n"),
            })
        };
        self.rdb = Some(SyncSnapshot::new(offset, mark, cx.buffers.clone()));
        self.pacer.sync_started();
        self.replicas.join_snapshot(announce, &limit, needs, dialect);
        cx.log(Level::Info, format!("full sync begins at offset {}, in {dialect}", self.stream.offset()));
        true
    }

    /// Refuses a full sync that the session's replica could not load.
    pub(super) fn check_full_sync(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        address: &Address,
        now: Now,
    ) -> Result<(), CommandError> {
        let needs = cx.keyspace.format_needs();
        let Err(refusal) = self.replicas.check_full_sync(session, now.mono, needs) else {
            return Ok(());
        };
        if refusal.should_log {
            cx.log(Level::Warning, format!("replica {address}: full sync refused: {}", refusal.reason));
        }
        // Redis and Valkey log this code and retry a second later. After most others they try SYNC and then
        // reconnect without a pause.
        Err(CommandError::Text(format!("LOADING full sync refused: {}", refusal.reason)))
    }

    /// A snapshot without keys needs no keyspace scan, so it is sent immediately.
    pub(crate) fn serve_keyless_snapshot<'a>(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        holds: WithoutKeys,
        now: Now,
        functions: impl Iterator<Item = &'a [u8]>,
    ) {
        let position = self.position();
        let writer = RdbWriter::new(sync_rdb_options(cx), position.as_ref(), now.wall.as_millis() / 1000);
        let writer = match holds {
            WithoutKeys::Functions => writer.with_functions(functions),
            WithoutKeys::Nothing => writer,
        };
        let (body, mark) = (writer.finish(), new_eof_mark(cx));
        let limit = self.settings.limit;
        if let Some(replica) = self.replicas.get_mut(session) {
            if !replica.is_of_old {
                let stream = &self.stream;
                let announce = format!("+FULLRESYNC {} {}\r\n", stream.replid(), stream.offset());
                replica.send(announce.into(), &limit);
            }
            let framed = match replica.takes_eof_mark {
                true => [&b"$EOF:"[..], &mark, b"\r\n", &body, &mark].concat(),
                false => [format!("${}\r\n", body.len()).as_bytes(), &body].concat(),
            };
            replica.phase = Phase::Rdb { next_chunk: 0 };
            replica.send_rdb(framed.into(), &limit);
            replica.has_rdb(&limit);
        }
    }

    /// Aborts the running snapshot if it is an export. Its readers get no EOF mark, or fewer bytes than announced.
    pub(crate) fn abort_export(&mut self, cx: &mut Context, reason: &str) {
        let Some(reader) = self.replicas.export_reader() else { return };
        cx.log(Level::Warning, format!("snapshot export to {} aborted: {reason}", reader.address.host));
        self.abort_full_sync(cx);
    }

    /// Aborts the running full sync, because its data set was replaced or its replicas are gone.
    pub(crate) fn abort_full_sync(&mut self, cx: &mut Context) {
        if let Some(rdb) = self.rdb.take() {
            release(cx, &rdb);
        }
        self.replicas.close_where(|replica: &Replica| matches!(replica.phase, Phase::Rdb { .. }));
    }
}

/// Whether to write to the temporary file instead of waiting for the replicas, because that frees old data.
fn must_run_ahead(cx: &Context, rdb: &SyncSnapshot) -> bool {
    !rdb.is_complete()
        && rdb.spill().has_room()
        && (cx.keyspace.snapshot_holds_removed_keys()
            || Pacer::holds_too_much(cx.keyspace.snapshot_data_bytes()))
}

fn release(cx: &mut Context, rdb: &SyncSnapshot) {
    if !rdb.is_complete() {
        cx.keyspace.take_snapshot_sink();
    }
    if rdb.spill().has_file() {
        cx.actions.push(Action::Spill(Job::Remove));
    }
}

/// Strings are not compressed: compression would delay clients for most of the sync, and a network
/// between servers is faster than the compressor.
fn sync_rdb_options(cx: &Context) -> RdbWriteOptions {
    RdbWriteOptions { compress: false, sum: cx.config.rdb_checksum }
}

/// A random EOF mark for the snapshot.
fn new_eof_mark(cx: &mut Context) -> [u8; MARK_BYTES] {
    std::array::from_fn(|_| b"0123456789abcdef"[cx.rng.usize(0..16)])
}

fn produce_snapshot_slice(cx: &mut Context, rdb: &mut SyncSnapshot, size: SliceSize) {
    let done = cx.keyspace.step_snapshot(size);
    drain_writer(cx, rdb, 0);
    if done {
        let sink: Option<Box<dyn Any>> =
            cx.keyspace.take_snapshot_sink().map(|sink: Box<dyn SnapshotSink>| sink as Box<dyn Any>);
        if let Some(writer) = sink.and_then(|sink| sink.downcast::<RdbWriter>().ok()) {
            rdb.push(writer.finish());
        }
        rdb.finish();
    }
}

fn drain_writer(cx: &mut Context, rdb: &mut SyncSnapshot, bytes_min: usize) {
    let sink = cx.keyspace.snapshot_sink().map(|sink| sink as &mut dyn Any);
    if let Some(writer) = sink.and_then(|sink| sink.downcast_mut::<RdbWriter>())
        && writer.held_bytes() >= bytes_min
    {
        rdb.push(writer.drain());
    }
}
