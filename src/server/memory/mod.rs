//! Eviction, key expiry, defragmentation and memory accounting.

pub(crate) mod clients;
mod defrag;
pub(crate) mod evict;
pub(crate) mod expiry;

use crate::base::stdx::time::Now;
use crate::server::context::Context;
use defrag::Defragmenter;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    eviction: evict::Eviction,
    defrag: Defragmenter,
    next_expiry: Option<crate::base::stdx::time::Instant>,
    /// Set by `DEBUG SET-ACTIVE-EXPIRE 0`.
    active_expire_off: bool,
}

impl Memory {
    /// The figures that INFO reports.
    pub(crate) fn eviction(&self) -> &evict::Eviction {
        &self.eviction
    }

    /// Total memory of the machine, or 0 if it is unknown.
    #[inline]
    pub(crate) fn machine_bytes(&self) -> u64 {
        self.eviction.machine_bytes
    }

    pub(crate) fn defrag(&self) -> &Defragmenter {
        &self.defrag
    }

    pub(crate) fn tick_defrag(&mut self, cx: &mut Context, now: Now) {
        let used = self.used_bytes(cx);
        self.defrag.tick(cx, now, used);
    }

    pub(crate) fn purge(&mut self, cx: &mut Context) {
        self.defrag.purge(cx);
    }

    pub(crate) fn reset_stats(&mut self) {
        self.eviction.reset_stats();
        self.defrag.reset_stats();
    }
}
