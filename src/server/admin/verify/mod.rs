//! The server's part of `vedette verify`: checksums of the data set at one replication offset.
//!
//! The master writes a marker into the replication stream. Each server starts a point-in-time snapshot at the
//! marker, so all of them scan the same state while writes continue. A keyspace has one snapshot at a time, and
//! this one has the lowest priority.

mod command;
mod sink;

use crate::base::model::verify::Marker;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::store::checksum::hash;
use crate::data::store::{Keyspace, SliceSize};
use crate::server::common::pacer::{Pacer, ScanPacer};
pub(crate) use command::{Request, full_sync_source};
use sink::ChecksumSink;
use std::any::Any;

/// A run is dropped when its client has not asked about it for this long.
const IDLE_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Verification {
    run: Option<VerifyRun>,
}

struct VerifyRun {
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

impl Verification {
    pub(crate) fn begin<'a>(
        &mut self,
        keyspace: &mut Keyspace,
        now: Now,
        marker: Marker,
        libraries: impl Iterator<Item = &'a [u8]>,
    ) {
        self.end(keyspace);
        let id = marker.id;
        let state = match keyspace.begin_snapshot(Box::new(ChecksumSink::new(marker))) {
            true => State::Scanning,
            false => State::Failed("a snapshot is being written"),
        };
        let functions = libraries.fold(0, hash);
        self.run = Some(VerifyRun { id, state, functions, polled_at: now.mono, pacer: ScanPacer::default() });
    }

    fn end(&mut self, keyspace: &mut Keyspace) {
        take_checksum_sink(keyspace);
        self.run = None;
    }

    /// Stops a running scan, so that another snapshot can start.
    pub(crate) fn interrupt(&mut self, keyspace: &mut Keyspace, reason: &'static str) {
        take_checksum_sink(keyspace);
        if let Some(run) = self.scanning() {
            run.state = State::Failed(reason);
        }
    }

    /// Makes a running scan finish at the speed of a snapshot, and returns whether there is one. Periodic saves
    /// and rewrites wait for it, because a scan that they interrupted might never finish.
    pub(crate) fn expedite(&mut self) -> bool {
        let Some(run) = self.scanning() else { return false };
        run.pacer.is_urgent = true;
        true
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        self.run.as_ref().filter(|run| run.is_scanning()).map(|run| run.pacer.next_tick().max(now))
    }

    /// Memory held by the result of a finished scan.
    pub(crate) fn result_bytes(&self) -> usize {
        match self.run.as_ref().map(|run| &run.state) {
            Some(State::Done(sink)) => crate::data::store::SnapshotSink::allocated_bytes(&**sink),
            _ => 0,
        }
    }

    /// Drops an abandoned run. Returns the size of the slice that is due.
    pub(crate) fn tick(&mut self, keyspace: &mut Keyspace, now: Now) -> Option<SliceSize> {
        if now.mono.since(self.run.as_ref()?.polled_at) > IDLE_MAX {
            self.end(keyspace);
        }
        self.scanning()?.pacer.take_tick_slice(now.mono)
    }

    pub(crate) fn take_idle_slice(&mut self, now: Now) -> Option<SliceSize> {
        self.scanning()?.pacer.take_idle_slice(now.mono)
    }

    /// Scans one slice. Returns whether that finished a scan for which other work waits.
    pub(crate) fn scan(&mut self, keyspace: &mut Keyspace, size: SliceSize) -> bool {
        if !has_checksum_sink(keyspace) {
            self.interrupt(keyspace, "the data set was replaced");
            return false;
        }
        // A slot move waits until the keys of dropped slots are freed.
        if keyspace.snapshot_holds_removed_keys() || Pacer::holds_too_much(keyspace.snapshot_data_bytes()) {
            self.expedite();
        }
        if keyspace.step_snapshot(size)
            && let Some(sink) = take_checksum_sink(keyspace)
            && let Some(run) = &mut self.run
        {
            run.state = State::Done(sink);
            return run.pacer.is_urgent;
        }
        false
    }

    fn scanning(&mut self) -> Option<&mut VerifyRun> {
        self.run.as_mut().filter(|run| run.is_scanning())
    }
}

fn has_checksum_sink(keyspace: &mut Keyspace) -> bool {
    keyspace.snapshot_sink().is_some_and(|sink| (sink as &mut dyn Any).is::<ChecksumSink>())
}

fn take_checksum_sink(keyspace: &mut Keyspace) -> Option<Box<ChecksumSink>> {
    if !has_checksum_sink(keyspace) {
        return None;
    }
    let sink: Box<dyn Any> = keyspace.take_snapshot_sink()?;
    sink.downcast().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::context::Context;

    #[test]
    fn abandoned_run_releases_the_snapshot() {
        let Context { mut keyspace, started: now, .. } = Context::for_test();
        let mut verification = Verification::default();
        let marker = Marker { id: 1, now_ms: 0, listed: Default::default() };
        verification.begin(&mut keyspace, now, marker, std::iter::empty());
        assert!(verification.expedite() && keyspace.is_snapshot_running());
        assert!(verification.tick(&mut keyspace, Now { mono: now.mono + IDLE_MAX * 2, ..now }).is_none());
        assert!(!verification.expedite() && !keyspace.is_snapshot_running());
    }
}
