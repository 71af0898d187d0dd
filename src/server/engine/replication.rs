//! Connects replication to the other components.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::replication::commands::ROWS;

pub(crate) const FAILOVER_ROWS: &[crate::server::ServerRow] = crate::server::replication::failover::ROWS;
