//! Per-slot counters for CLUSTER SLOT-STATS.

use super::calls::Call;
use crate::base::model::cluster::{SLOT_COUNT, Slot};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlotCounters {
    pub cpu_nanos: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
}

/// Empty until the first request is counted, so that it uses no memory while the statistics are off.
#[derive(Debug, Default)]
pub(crate) struct SlotStats(Vec<SlotCounters>);

impl SlotStats {
    pub(crate) fn add(&mut self, slot: Slot, call: Call) {
        self.0.resize(SLOT_COUNT, SlotCounters::default());
        let counters = &mut self.0[usize::from(slot)];
        counters.cpu_nanos += call.took.as_nanos() as u64;
        counters.input_bytes += call.request_bytes as u64;
        counters.output_bytes += call.reply_bytes as u64;
    }

    pub(crate) fn of(&self, slot: Slot) -> SlotCounters {
        self.0.get(usize::from(slot)).copied().unwrap_or_default()
    }
}
