//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `sentinel::agent::problem`"]
pub mod trouble {
    pub use crate::sentinel::agent::problem::LinkProblem as Trouble;
}

#[deprecated = "renamed to `Peer`"]
pub use super::Peer as Whom;
