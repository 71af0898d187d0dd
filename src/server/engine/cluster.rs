//! Connects cluster mode to the other components.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::cluster::commands::ROWS;

pub(crate) const TRIM_ROWS: &[crate::server::ServerRow] = crate::server::cluster::trim::ROWS;
