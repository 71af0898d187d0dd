//! Carries out the sentinels' orders.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::supervised::commands::ROWS;
