//! File storage. No networking and no server logic.

pub(crate) mod atomic_file;
pub(crate) mod claim;
pub(crate) mod config_files;
pub(crate) mod installation_file;
pub(crate) mod pending_file;
pub(crate) mod text_file;
pub(crate) mod variable;
pub(crate) mod write_test;
