//! File storage. No networking and no server logic.

pub mod atomic_file;
pub mod claim;
pub mod config_files;
pub(crate) mod installation_file;
pub(crate) mod pending_file;
pub(crate) mod text_file;
pub(crate) mod variable;
pub(crate) mod write_test;
