//! Cluster mode on real processes.

mod clients;
mod commands;
mod drill;
mod import;
mod interrupted_moves;
mod lost_shards;
pub mod mock_sentinel;
mod moves;
mod moves_at_maxmemory;
mod moves_on_disk;
mod operations;
mod protection;
mod pubsub;
mod routing;
mod storage;
mod up;
mod workload;
