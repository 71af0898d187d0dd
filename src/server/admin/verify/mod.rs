//! The server's part of `vedette verify`: checksums of the data set at one replication offset.
//!
//! The master writes a marker into the replication stream. Each server starts a point-in-time snapshot at the
//! marker, so all of them scan the same state while writes continue. A keyspace has one snapshot at a time, and
//! this one has the lowest priority.

mod command;
mod sink;

use crate::model::verify::Marker;
use crate::server::Server;
use crate::server::shared::pacer::ScanPacer;
use crate::stdx::time::{Duration, Instant, Now};
use crate::store::SliceSize;
use crate::store::checksum::hash;
use sink::ChecksumSink;
use std::any::Any;

/// A run is dropped when its client has not asked about it for this long.
const IDLE_MAX: Duration = Duration::from_secs(15);

pub(crate) struct VerifyRun {
    id: u64,
    state: State,
    /// The checksum of the function libraries at the marker.
    functions: u64,
    polled_at: Instant,
    pacer: ScanPacer,
}

enum State {
    Scanning,
    Done(Box<ChecksumSink>),
    Failed(&'static str),
}

impl VerifyRun {
    fn is_scanning(&self) -> bool {
        matches!(self.state, State::Scanning)
    }
}

impl Server {
    /// Handles a PING from the master's stream.
    pub(crate) fn apply_verify_marker(&mut self, now: Now, argv: &[&[u8]]) {
        if let [_, argument] = argv
            && let Some(marker) = Marker::parse(argument)
        {
            self.begin_verify(now, marker);
        }
    }

    fn begin_verify(&mut self, now: Now, marker: Marker) {
        self.end_verify();
        let id = marker.id;
        let state = match self.cx.keyspace.begin_snapshot(Box::new(ChecksumSink::new(marker))) {
            true => State::Scanning,
            false => State::Failed("a snapshot is being written"),
        };
        let functions = self.functions.texts().fold(0, hash);
        self.verify =
            Some(VerifyRun { id, state, functions, polled_at: now.mono, pacer: ScanPacer::default() });
        self.blocking.stirred = true;
    }

    fn end_verify(&mut self) {
        self.take_checksum_sink();
        self.verify = None;
    }

    /// Stops a running scan, so that another snapshot can start.
    pub(crate) fn interrupt_verify(&mut self, reason: &'static str) {
        self.take_checksum_sink();
        if let Some(run) = self.verify.as_mut().filter(|run| run.is_scanning()) {
            run.state = State::Failed(reason);
        }
    }

    /// Makes a running scan finish at the speed of a snapshot, and returns whether there is one. Periodic saves
    /// and rewrites wait for it, because a scan that they interrupted might never finish.
    pub(crate) fn expedite_verify(&mut self) -> bool {
        let Some(run) = self.verify.as_mut().filter(|run| run.is_scanning()) else { return false };
        run.pacer.is_urgent = true;
        true
    }

    pub(crate) fn verify_wakeup(&self, now: Instant) -> Option<Instant> {
        self.verify.as_ref().filter(|run| run.is_scanning()).map(|run| run.pacer.next_tick().max(now))
    }

    /// Memory held by the result of a finished scan.
    pub(crate) fn verify_result_bytes(&self) -> usize {
        match self.verify.as_ref().map(|run| &run.state) {
            Some(State::Done(sink)) => crate::store::SnapshotSink::allocated_bytes(&**sink),
            _ => 0,
        }
    }

    pub(crate) fn tick_verify(&mut self, now: Now) {
        let Some(run) = &mut self.verify else { return };
        if now.mono.since(run.polled_at) > IDLE_MAX {
            self.end_verify();
        } else if run.is_scanning()
            && let Some(size) = run.pacer.take_tick_slice(now.mono)
        {
            self.verify_slice(now, size);
        }
    }

    /// Scans a slice during an idle period, and returns whether it did.
    pub(crate) fn verify_when_idle(&mut self, now: Now) -> bool {
        let run = self.verify.as_mut().filter(|run| run.is_scanning());
        let Some(size) = run.and_then(|run| run.pacer.take_idle_slice(now.mono)) else { return false };
        self.verify_slice(now, size);
        true
    }

    fn verify_slice(&mut self, now: Now, size: SliceSize) {
        if !self.has_checksum_sink() {
            return self.interrupt_verify("the data set was replaced");
        }
        // A slot move waits until the keys of dropped slots are freed.
        if self.cx.keyspace.snapshot_holds_removed_keys() {
            self.expedite_verify();
        }
        if self.cx.keyspace.step_snapshot(size)
            && let Some(sink) = self.take_checksum_sink()
            && let Some(run) = &mut self.verify
        {
            run.state = State::Done(sink);
            if run.pacer.is_urgent {
                // The work that waited starts before the next scan can.
                self.next_cron = now.mono;
            }
        }
    }

    fn has_checksum_sink(&mut self) -> bool {
        self.cx.keyspace.snapshot_sink().is_some_and(|sink| (sink as &mut dyn Any).is::<ChecksumSink>())
    }

    fn take_checksum_sink(&mut self) -> Option<Box<ChecksumSink>> {
        if !self.has_checksum_sink() {
            return None;
        }
        let sink: Box<dyn Any> = self.cx.keyspace.take_snapshot_sink()?;
        sink.downcast().ok()
    }
}
