//! The multi-part append-only file (AOF): a base file, incremental files, and the manifest that lists them.
//!
//! At all times, even after a power failure, the manifest lists a consistent set of existing files. A failed
//! write leaves no partial data and can be retried. A file is deleted only when no manifest on disk needs it.
//! Does not depend on the meaning of the bytes.

mod folder;
mod log;
pub mod manifest;

#[cfg(test)]
mod tests;

pub(crate) use folder::ManifestError;
pub use folder::{BaseKind, Folder};
pub use log::Log;
