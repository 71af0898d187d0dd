//! Eviction, key expiry and memory accounting.

mod clients;
pub mod evict;
pub(crate) mod expiry;
pub(crate) mod in_flight;
