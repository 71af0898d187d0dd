//! Eviction, key expiry and memory accounting.

pub mod evict;
pub(crate) mod expiry;
pub(crate) mod in_flight;
