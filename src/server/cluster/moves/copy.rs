//! Copies the moving slots in ascending order, in slices and at a limited rate.

use super::protocol::CHUNK_BYTES;
use super::send_queue::SendQueue;
use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::stdx::buffer::{BufferCounter, BufferKind, Charge};
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::rebuild::CommandSink;
use crate::data::store::{Keyspace, SliceSize, SnapshotSink};
use std::any::Any;

const SLICE_KEYS: usize = 512;
/// At a low rate, slices shrink so that the sentinels see progress this many times per second.
const SLICES_PER_SECOND_MIN: u64 = 50;
/// Unused rate is saved up for this long, because timers fire late.
const RATE_BURST: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotState {
    /// The copy will include any write made now.
    Pending,
    Copying,
    Copied,
}

pub(super) struct SlotCopy {
    /// The slots that are not complete, highest first.
    remaining: Vec<Slot>,
    /// The keyspace is copying the last of `remaining`.
    is_open: bool,
    keys_in_complete_slots: u64,
    keys_in_open_slot: u64,
    /// Memory used by the open slot's sink after the last slice.
    sink_memory: Charge,
    next_slice_at: Instant,
}

impl SlotCopy {
    pub(super) fn new(slots: &SlotSet, buffers: &BufferCounter) -> Self {
        SlotCopy {
            remaining: slots.iter().rev().collect(),
            is_open: false,
            keys_in_complete_slots: 0,
            keys_in_open_slot: 0,
            sink_memory: buffers.charge(BufferKind::SlotMove, 0),
            next_slice_at: Instant::ZERO,
        }
    }

    /// `slot` must be one of the moving slots.
    pub(super) fn state_of(&self, slot: Slot) -> SlotState {
        match self.remaining.last() {
            Some(&next) if slot == next && self.is_open => SlotState::Copying,
            Some(&next) if slot >= next => SlotState::Pending,
            _ => SlotState::Copied,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.remaining.is_empty()
    }

    pub(super) fn keys_copied(&self) -> u64 {
        self.keys_in_complete_slots + self.keys_in_open_slot
    }

    pub(super) fn next_slice_at(&self) -> Instant {
        self.next_slice_at
    }

    /// Copies one slice into `queue`. `rate` is in bytes per second, and 0 means no limit.
    pub(super) fn step(&mut self, now: Instant, rate: u64, keyspace: &mut Keyspace, queue: &mut SendQueue) {
        let bytes_max = match rate {
            0 => CHUNK_BYTES,
            rate => (rate / SLICES_PER_SECOND_MIN).clamp(1, CHUNK_BYTES as u64) as usize,
        };
        let (keys_before, mut bytes) = (self.keys_copied(), 0);
        while let Some(&slot) = self.remaining.last() {
            let keys = (self.keys_copied() - keys_before) as usize;
            if keys >= SLICE_KEYS || bytes >= bytes_max {
                break;
            }
            if !self.is_open && keyspace.slot_len(slot) == 0 {
                self.remaining.pop();
                continue;
            }
            if !std::mem::replace(&mut self.is_open, true) {
                keyspace.begin_slot_copy(slot, Box::new(CommandSink::new()));
            }
            let size = SliceSize { entries: SLICE_KEYS - keys, bytes: bytes_max - bytes };
            let is_complete = keyspace.step_slot_copy(size);
            bytes += self.drain_sink(keyspace, queue);
            if !is_complete {
                break;
            }
            self.close(keyspace);
            self.keys_in_complete_slots += std::mem::take(&mut self.keys_in_open_slot);
            self.remaining.pop();
            queue.release_deferred();
        }
        let cost = Duration::from_micros((bytes as u64 * 1_000_000).checked_div(rate).unwrap_or(0));
        self.next_slice_at = self.next_slice_at.max(now.earlier_by(RATE_BURST)) + cost;
    }

    pub(super) fn drain_sink(&mut self, keyspace: &mut Keyspace, queue: &mut SendQueue) -> usize {
        let sink =
            keyspace.slot_copy_sink().and_then(|sink| (sink as &mut dyn Any).downcast_mut::<CommandSink>());
        let Some(sink) = sink else { return 0 };
        let bytes = sink.take_bytes();
        self.keys_in_open_slot = sink.keys_written();
        self.sink_memory.set(sink.allocated_bytes());
        queue.push_bytes(&bytes);
        bytes.len()
    }

    /// Ends the keyspace's copy of the open slot, complete or not.
    pub(super) fn close(&mut self, keyspace: &mut Keyspace) {
        if std::mem::take(&mut self.is_open) {
            keyspace.end_slot_copy();
            self.sink_memory.set(0);
        }
    }
}

pub(crate) fn count_keys(keyspace: &Keyspace, slots: &SlotSet) -> u64 {
    slots.iter().map(|slot| keyspace.slot_len(slot) as u64).sum()
}
