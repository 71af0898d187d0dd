//! Cluster mode on real processes.

mod commands;
mod fleet;
mod interrupted_moves;
pub mod mock_sentinel;
mod operations;
mod pubsub;
mod routing;
mod storage;
mod up;
mod workload;
