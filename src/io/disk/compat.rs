//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

pub(super) mod in_atomic_file {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::disk::atomic_file::replace_preserving_metadata as replace_as_it_is;
}
