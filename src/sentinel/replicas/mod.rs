//! Upkeep of a group that has a working master: the write lease, the sync set, discovery and the roles of
//! replicas.

pub(crate) mod discovery;
pub(crate) mod expiry;
pub(crate) mod foreign_data;
pub(crate) mod lease;
pub mod min_replicas;
pub(crate) mod persist_role;
pub(crate) mod reconcile;
pub(crate) mod refusals;
pub(crate) mod release;
pub(crate) mod reset;
pub(crate) mod rogue_master;
pub(crate) mod script_kill;
pub(crate) mod sync_set;
