//! Synchronous durability on real processes.

mod server;
mod server_cluster;
mod server_failures;
mod server_support;
