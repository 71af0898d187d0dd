//! Eviction, key expiry and memory accounting.

mod clients;
pub mod evict;
pub(crate) mod expiry;
pub(crate) mod in_flight;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub eviction: evict::Eviction,
    pub next_expiry: Option<crate::stdx::time::Instant>,
    /// Set by `DEBUG SET-ACTIVE-EXPIRE 0`.
    pub active_expire_off: bool,
}
