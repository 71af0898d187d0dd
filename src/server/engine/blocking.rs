//! Runs blocking commands, and runs them again when their keys change.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::blocking::ROWS;
