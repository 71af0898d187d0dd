//! Carries out the steps of a shutdown.

pub(crate) const ROWS: &[crate::server::ServerRow] = crate::server::admin::shutdown::ROWS;
