//! Runs scripts and the commands that they call.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::script::ROWS;

pub(crate) const FUNCTION_ROWS: &[crate::server::ServerRow] = crate::server::function::ROWS;
