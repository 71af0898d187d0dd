//! Suites that run Vedette with other software: systemd, a browser, monitoring tools and applications.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests may fail loudly"
)]

mod alerting;
mod chaos;
mod check;
mod install;
mod package;
mod page;
mod programs;
mod readme;
#[path = "../support/mod.rs"]
mod support;
mod systemd;
