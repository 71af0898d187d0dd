//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `base::resp::peek`"]
pub mod glance {
    pub use crate::base::resp::peek::first_args as first_words;
}
