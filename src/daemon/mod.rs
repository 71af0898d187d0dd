//! The process runtime: connects the state machines to I/O, and supplies them with time and entropy. It
//! contains no decision logic.

pub mod agent;
pub mod delivery;
pub mod sentinel;
pub mod server;
