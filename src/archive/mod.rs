//! The continuous archive: its format, recording, and the reconstruction of a past moment.
//! `docs/internals/proxy-and-archive.md#the-archive` describes the mechanism.

pub(crate) mod failed_commands;
pub mod format;
pub(crate) mod io;
pub(crate) mod libraries;
pub mod moment;
pub mod policy;
pub mod record;
pub(crate) mod replay;
pub mod retention;
pub mod timeline;
