//! The files of the append-only file: a base, what was written since, and the manifest that names
//! them.
//!
//! Promises: at any moment, also after the machine lost power, the manifest names files that are there
//! and belong together; a write that failed leaves nothing behind it and can be tried again; a file is
//! deleted only when no manifest on the disk names it. Has never heard of what the bytes mean.

mod folder;
mod log;
pub mod manifest;

#[cfg(test)]
mod tests;

pub(crate) use folder::ManifestError;
pub use folder::{BaseKind, Folder};
pub use log::Log;
