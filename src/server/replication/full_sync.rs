//! Full syncs. One snapshot serves all replicas that asked before it started and need the same RDB dialect,
//! and is produced in slices
//! between commands.
//!
//! The `Pacer` decides when each slice is due.

use super::rdb_transfer::{MARK_BYTES, SyncSnapshot};
use super::replica::{Phase, Replica, WithoutKeys};
use super::{Role, Settings};
use crate::commands::CommandError;
use crate::model::Address;
use crate::rdb::{RdbWriteOptions, RdbWriter};
use crate::server::shared::pacer::{Pacer, SyncProgress};
use crate::server::{Level, Server};
use crate::session::SessionId;
use crate::stdx::time::Now;
use crate::store::{SliceSize, SnapshotSink};
use bytes::Bytes;
use std::any::Any;

impl Server {
    /// Produces a slice during an idle period and returns whether it did. The next tick is postponed even if
    /// the replicas need no more data yet, because a tick could not produce a slice either.
    pub(crate) fn advance_full_sync_when_idle(&mut self, now: Now) -> bool {
        let Some(mut image) = self.replication.image.take() else { return false };
        let slice =
            if self.is_urgent(&image) { None } else { self.replication.pacer.take_idle_slice(now.mono) };
        let slice = slice.filter(|_| self.needs_more_data(&image));
        if let Some(slice) = slice {
            self.produce_snapshot_slice(&mut image, slice);
        }
        self.send_snapshot_chunks(image);
        slice.is_some()
    }

    fn is_urgent(&self, image: &SyncSnapshot) -> bool {
        Pacer::is_sync_urgent(&SyncProgress {
            snapshot_bytes: image.produced_bytes(),
            keys_written: self.cx.keyspace.snapshot_written() as u64,
            keys_total: self.cx.keyspace.total_len() as u64,
            buffered_bytes: self.replication.stream.offset().saturating_sub(image.offset),
            buffer_limit: self.replication.settings.limit.bytes_max() as u64,
        })
    }

    fn needs_more_data(&self, image: &SyncSnapshot) -> bool {
        image.is_hungry(self.replication.replicas.is_whole_image_needed())
    }

    /// Starts, advances and finishes the full sync at the pace of its replicas.
    pub(crate) fn advance_full_sync(&mut self, now: Now) {
        if self.replication.image.is_none() && !self.replication.replicas.is_any_waiting() {
            return;
        }
        if !self.replication.pacer.take_sync_tick(now.mono) {
            return;
        }
        if self.persistence.snapshot.is_ending() {
            // The server is shutting down and could not finish the sync.
            return;
        }
        self.start_full_sync_if_due(now);
        let Some(mut image) = self.replication.image.take() else { return };
        if self.needs_more_data(&image) {
            let slice = self.replication.pacer.take_sync_slice(now.mono);
            self.produce_snapshot_slice(&mut image, slice);
        }
        self.send_snapshot_chunks(image);
    }

    /// Sends each replica as much as it can accept, and keeps the snapshot while any replica needs it.
    fn send_snapshot_chunks(&mut self, mut image: SyncSnapshot) {
        let limit = self.replication.settings.limit;
        if image.is_beyond_whole() {
            self.replication.replicas.close_where(|replica| {
                matches!(replica.phase, Phase::Image { next_chunk: 0 }) && !replica.takes_eof_mark
            });
        }
        self.replication.replicas.serve_image(&mut image, &limit);
        let wanted = self.replication.replicas.is_any_reading_image();
        if wanted {
            self.replication.image = Some(image);
        } else if !image.is_complete() {
            self.replication.image = Some(image);
            self.abort_full_sync();
            self.cx.log(Level::Warning, "full sync aborted: no replica is receiving it");
        } else {
            self.cx.log(Level::Info, "full sync: snapshot sent");
        }
    }

    fn start_full_sync_if_due(&mut self, now: Now) {
        if !self.replication.replicas.is_any_waiting() {
            return;
        }
        let Settings { sync_delay, sync_replicas_max, .. } = self.replication.settings;
        if !self.replication.replicas.have_gathered(now.mono, sync_delay, sync_replicas_max) {
            return;
        }
        self.interrupt_verify("a full sync interrupted the scan");
        // Flush first: bytes already produced precede the snapshot's offset.
        self.replication.flush(now);
        let limit = self.replication.settings.limit;
        match &self.replication.image {
            // A late replica waits for the next snapshot, because it would also need the stream since this
            // one started.
            Some(_) => {}
            None if self.cx.keyspace.is_snapshot_running() => {}
            None => {
                let needs = self.cx.keyspace.format_needs();
                let Some(dialect) = self.replication.replicas.next_dialect(needs) else { return };
                let (position, created_s) = (self.replication.position(), now.wall.as_millis() / 1000);
                let writer =
                    RdbWriter::with_dialect(dialect, self.sync_rdb_options(), position.as_ref(), created_s);
                let writer = self.rdb_with_functions(writer);
                self.cx.keyspace.begin_snapshot(Box::new(writer));
                let mark = self.new_eof_mark();
                let transit = self.replication.image_transit.clone();
                let stream = &mut self.replication.stream;
                if matches!(self.replication.role, Role::Master) {
                    stream.forget_selected();
                }
                let announce = format!("+FULLRESYNC {} {}\r\n", stream.replid(), stream.offset());
                self.replication.image = Some(SyncSnapshot::new(stream.offset(), mark, transit));
                self.replication.pacer.sync_started();
                self.repeat_slots_record();
                self.replication.replicas.join_snapshot(&Bytes::from(announce), &limit, needs, dialect);
                self.cx.log(
                    Level::Info,
                    format!("full sync begins at offset {}, in {dialect}", self.replication.stream.offset()),
                );
            }
        }
    }

    /// Refuses a full sync that the session's replica could not load.
    pub(super) fn check_full_sync(
        &mut self,
        session: SessionId,
        address: &Address,
        now: Now,
    ) -> Result<(), CommandError> {
        let needs = self.cx.keyspace.format_needs();
        let Err(refusal) = self.replication.replicas.check_full_sync(session, now.mono, needs) else {
            return Ok(());
        };
        if refusal.should_log {
            self.cx.log(Level::Warning, format!("replica {address}: full sync refused: {}", refusal.reason));
        }
        // Redis and Valkey log this code and retry a second later. After most others they try SYNC and then
        // reconnect without a pause.
        Err(CommandError::Text(format!("LOADING full sync refused: {}", refusal.reason)))
    }

    /// Strings are not compressed: compression would delay clients for most of the sync, and a network
    /// between servers is faster than the compressor.
    fn sync_rdb_options(&self) -> RdbWriteOptions {
        RdbWriteOptions { compress: false, ..self.rdb_write_options() }
    }

    /// A random EOF mark for the snapshot.
    fn new_eof_mark(&mut self) -> [u8; MARK_BYTES] {
        std::array::from_fn(|_| b"0123456789abcdef"[self.cx.rng.usize(0..16)])
    }

    /// A snapshot without keys needs no keyspace scan, so it is sent immediately.
    pub(super) fn serve_keyless_snapshot(&mut self, session: SessionId, holds: WithoutKeys, now: Now) {
        let position = self.replication.position();
        let writer = RdbWriter::new(self.sync_rdb_options(), position.as_ref(), now.wall.as_millis() / 1000);
        let mut writer = match holds {
            WithoutKeys::Functions => self.rdb_with_functions(writer),
            WithoutKeys::Nothing => writer,
        };
        let transit = self.replication.image_transit.clone();
        let mut image = SyncSnapshot::new(self.replication.stream.offset(), self.new_eof_mark(), transit);
        image.push(writer.drain());
        image.push(writer.finish());
        image.finish();
        let limit = self.replication.settings.limit;
        if let Some(replica) = self.replication.replicas.get_mut(session) {
            if !replica.is_of_old {
                let stream = &self.replication.stream;
                let announce = format!("+FULLRESYNC {} {}\r\n", stream.replid(), stream.offset());
                replica.send(announce.into(), &limit);
            }
            replica.phase = Phase::Image { next_chunk: 0 };
            image.serve(replica, &limit);
        }
    }

    fn produce_snapshot_slice(&mut self, image: &mut SyncSnapshot, size: SliceSize) {
        let done = self.cx.keyspace.step_snapshot(size);
        let sink = self.cx.keyspace.snapshot_sink().map(|sink| sink as &mut dyn Any);
        if let Some(writer) = sink.and_then(|sink| sink.downcast_mut::<RdbWriter>()) {
            image.push(writer.drain());
        }
        if done {
            let sink: Option<Box<dyn Any>> =
                self.cx.keyspace.take_snapshot_sink().map(|sink: Box<dyn SnapshotSink>| sink as Box<dyn Any>);
            if let Some(writer) = sink.and_then(|sink| sink.downcast::<RdbWriter>().ok()) {
                image.push(writer.finish());
            }
            image.finish();
        }
    }

    /// Aborts the running full sync, because its data set was replaced or its replicas are gone.
    pub(crate) fn abort_full_sync(&mut self) {
        if let Some(image) = self.replication.image.take()
            && !image.is_complete()
        {
            self.cx.keyspace.take_snapshot_sink();
        }
        self.replication
            .replicas
            .close_where(|replica: &Replica| matches!(replica.phase, Phase::Image { .. }));
    }
}
