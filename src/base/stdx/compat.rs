//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `base::stdx::split_args`"]
pub mod words {
    pub use crate::base::stdx::split_args::{quote, split_words};
}
