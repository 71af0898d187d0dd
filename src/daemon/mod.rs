//! The process runtime: connects the state machines to I/O. It is the only module that reads the clock and
//! entropy, and it contains no decision logic.

pub mod agent;
pub mod sentinel;
pub mod server;
pub mod process;
pub mod secrets;
pub mod delivery;
pub mod drill;
pub(crate) mod master_of;
