//! Statistics, the latency monitor, the slow log and MONITOR.

pub(crate) mod latency_command;
pub mod slowlog;
pub mod latency;
pub mod monitor;
pub mod stats;

