//! Connects snapshots and the AOF to the other components.

pub(crate) const REWRITE_ROWS: &[crate::server::ServerRow] = crate::server::persistence::aof::rewrite::ROWS;

pub(crate) const WAIT_ROWS: &[crate::server::ServerRow] = crate::server::persistence::aof::waits::ROWS;

pub(crate) const SNAPSHOT_ROWS: &[crate::server::ServerRow] = crate::server::persistence::snapshot::ROWS;
