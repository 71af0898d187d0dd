//! Suites that are fast enough for `.ci/run quick`. Most of them run inside the test process.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests may fail loudly"
)]

mod command_line;
mod consensus;
mod end_to_end;
mod fuzz;
mod layers;
mod released;
mod runner;
mod sentinel;
mod sentinel_api;
#[path = "../support/mod.rs"]
mod support;
