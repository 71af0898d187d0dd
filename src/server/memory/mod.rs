//! Eviction, key expiry and memory accounting.

pub(crate) mod clients;
pub mod evict;
pub(crate) mod expiry;
pub(crate) mod in_flight;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    eviction: evict::Eviction,
    next_expiry: Option<crate::stdx::time::Instant>,
    /// Set by `DEBUG SET-ACTIVE-EXPIRE 0`.
    active_expire_off: bool,
}

impl Memory {
    /// The figures that INFO reports.
    pub fn eviction(&self) -> &evict::Eviction {
        &self.eviction
    }

    /// Total memory of the machine, or 0 if it is unknown.
    #[inline]
    pub fn machine_bytes(&self) -> u64 {
        self.eviction.machine_bytes
    }

    pub fn reset_stats(&mut self) {
        self.eviction.reset_stats();
    }
}
