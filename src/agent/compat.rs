//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `agent::problem`"]
pub mod trouble {
    pub use crate::agent::problem::Trouble;
}
