//! What all other folders build on: shared types, the Redis protocol, configuration and client sessions. It does no I/O.

pub mod config;
pub mod model;
pub mod resp;
pub mod session;
pub mod stdx;
