//! File storage. No networking and no server logic.

pub mod aof;
pub mod atomic_file;
pub mod claim;
pub mod config_files;
pub(crate) mod damaged;
pub mod divergent;
pub(crate) mod installation_file;
pub(crate) mod login_file;
pub(crate) mod map_file;
pub(crate) mod pending_file;
pub(crate) mod position_file;
pub mod raft_log;
mod role_file;
pub(crate) mod shared_state_file;
pub mod snapshot;
pub(crate) mod staged_file;
pub mod state_file;
pub(crate) mod text_file;
pub(crate) mod variable;
pub(crate) mod write_test;
