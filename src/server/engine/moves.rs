//! Runs the commands of slot moves and of MIGRATE.

pub(crate) const MIGRATE_ROWS: &[crate::server::ServerRow] = crate::server::migrate::ROWS;
