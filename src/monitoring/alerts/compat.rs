//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `monitoring::alerts::destination_guard`"]
pub mod reach {
    pub use crate::monitoring::alerts::destination_guard::Host;
}

#[deprecated = "renamed to `AlertContext`"]
pub use super::AlertContext as Letter;
