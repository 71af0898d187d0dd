//! Statistics, the latency monitor, the command logs and MONITOR.

pub(crate) mod calls;
pub(crate) mod commandlog;
pub mod latency;
pub(crate) mod latency_command;
pub mod monitor;
pub(crate) mod slots;
pub mod slowlog;
pub mod stats;
