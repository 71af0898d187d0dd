//! Connects synchronous commits to the other components.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::durability::command::ROWS;
