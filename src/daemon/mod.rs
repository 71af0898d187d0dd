//! The process runtime: connects the state machines to I/O, and supplies them with time and entropy. It
//! contains no decision logic.

pub mod agent;
pub(crate) mod archive;
mod compat;
pub(crate) mod data_client;
pub mod delivery;
pub mod drill;
pub mod process;
pub(crate) mod proxy;
pub mod secrets;
pub mod sentinel;
pub mod server;
pub(crate) mod verify;

#[doc(hidden)]
#[allow(deprecated)]
pub use compat::*;
