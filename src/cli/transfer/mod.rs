//! Shared by the commands that move data: `vedette migrate`, `cluster import`, `backup` and `restore`.

pub(super) mod access;
pub(super) mod connection;
pub(super) mod operator;
pub(super) mod scan;
pub(super) mod types;
