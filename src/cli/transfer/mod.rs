//! Shared by the commands that move data: `vedette migrate`, `cluster import`, `backup` and `restore`.

pub(super) mod access;
pub(super) mod operator;
pub(super) mod types;

pub(super) use crate::daemon::data_client::{connection, scan};
