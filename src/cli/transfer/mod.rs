//! Shared by the commands that move data from stock servers: `vedette migrate` and `vedette cluster import`.

pub(super) mod access;
pub(super) mod connection;
pub(super) mod operator;
pub(super) mod scan;
pub(super) mod types;
