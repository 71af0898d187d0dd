//! Operations on a running fleet that take many steps, each with its flags.

pub(crate) mod backup;
pub(crate) mod cluster;
pub mod drill;
pub(crate) mod failover;
pub(crate) mod import;
pub(crate) mod migrate;
mod persistence;
pub(crate) mod restore;
pub(crate) mod verify;
