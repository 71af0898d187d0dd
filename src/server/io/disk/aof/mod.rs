//! The multi-part append-only file (AOF): a base file, incremental files, and the manifest that lists them.
//!
//! At all times, even after a power failure, the manifest lists a consistent set of existing files. A failed
//! write leaves no partial data and can be retried. A file is deleted only when no manifest on disk needs it.
//! Only `read` and `check` depend on the meaning of the bytes.

pub(crate) mod check;
mod folder;
mod log;
pub mod manifest;
pub(crate) mod read;
pub(crate) mod repair;
pub(crate) mod writer_file;

#[cfg(test)]
mod tests;

pub(crate) use folder::BaseKind;
pub use folder::Folder;
pub(crate) use folder::ManifestError;
pub(crate) use log::Log;
