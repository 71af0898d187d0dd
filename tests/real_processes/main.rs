//! Suites that start servers and sentinels on loopback.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests may fail loudly"
)]

mod aof;
mod archive;
mod backup;
mod cluster;
mod containers;
mod differential;
mod drill;
mod durability;
mod functions;
mod limits;
mod local_fleet;
mod locks;
mod modern;
mod proxy;
mod replication;
mod security;
mod sentinel;
mod sentinel_fleet;
mod server;
#[path = "../support/mod.rs"]
mod support;
mod verify;
