//! The continuous archive: its format, recording, and the reconstruction of a past moment.
//! `docs/internals/archive.md` describes the mechanism.

pub mod format;
pub mod record;
pub mod moment;
pub(crate) mod replay;
pub(crate) mod retention;
pub mod timeline;
