//! The deterministic simulator.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests may fail loudly"
)]

mod simulation;
#[path = "../support/mod.rs"]
mod support;
