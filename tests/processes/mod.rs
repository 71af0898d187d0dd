//! Real processes, real sockets, real signals: what the README promises, watched from outside.

mod addresses;
mod bootstrap;
mod clients;
mod discovery;
mod dropin;
mod failover;
pub mod fleet;
mod forgotten;
mod languages;
mod listening;
mod members;
mod mistakes;
mod newest_copy;
mod patience;
mod rebuilt;
mod refusals;
mod rejections;
mod replace;
mod scripts;
mod situations;
mod stock;
mod supervision;
mod switchover;
mod takeover;
mod under_redis_sentinel;
pub mod wire;
mod writer;
