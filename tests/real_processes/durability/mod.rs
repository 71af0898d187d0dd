//! Synchronous durability on real processes.

mod fleet;
mod fleet_cluster;
mod in_force;
mod isolated_master;
mod server;
mod server_cluster;
mod server_failures;
mod server_reads;
mod server_support;
mod switchover;
