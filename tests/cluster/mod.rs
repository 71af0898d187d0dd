//! Cluster mode on real processes.

mod commands;
pub mod mock_sentinel;
mod routing;
mod storage;
