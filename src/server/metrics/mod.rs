//! Statistics, the latency monitor, the slow log and MONITOR.

pub mod latency;
pub(crate) mod latency_command;
pub mod monitor;
pub mod slowlog;
pub mod stats;
