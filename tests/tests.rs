//! The single integration test binary. Unit tests and golden scripts live beside their modules.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests may fail loudly"
)]

mod alerting;
mod aof;
mod backup;
mod chaos;
mod check;
mod cluster;
mod command_line;
mod consensus;
mod containers;
mod differential;
mod drill;
mod durability;
mod functions;
mod fuzz;
mod install;
mod layers;
mod limits;
mod local_fleet;
mod locks;
mod modern;
mod package;
mod page;
mod processes;
mod programs;
mod released;
mod replication;
mod security;
mod sentinel;
mod sentinel_api;
mod sentinel_fleet;
mod server;
mod simulation;
mod support;
mod systemd;
