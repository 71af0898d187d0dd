//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::data::commands::CommandContext as Unit;

pub(super) mod in_stream_read {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::data::commands::stream::read::{ReadRequest as Asked, resolve_last_ids as fixed_words};
}

#[deprecated = "moved to `data::commands::stream::read`"]
pub use crate::data::commands::stream::read as stream_read;
