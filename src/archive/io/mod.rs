//! The I/O of the archive: its object store, the archiver, and reading it back.

pub(crate) mod options;
mod prune;
pub(crate) mod read;
pub(crate) mod run;
mod shared_records;
pub(crate) mod store;
