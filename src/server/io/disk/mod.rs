//! The files in a data server's directory.

pub mod aof;
pub(crate) mod damaged;
pub(crate) mod divergent;
pub(crate) mod login_file;
pub(crate) mod map_file;
pub(crate) mod position_file;
mod role_file;
pub(crate) mod shared_state_file;
pub mod snapshot;
pub(crate) mod staged_file;
pub mod state_file;
