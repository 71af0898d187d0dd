//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `drill::evaluate`"]
pub mod judge {
    pub use crate::drill::evaluate::evaluate as judge;
}

#[deprecated = "renamed to `evaluate`"]
pub fn judge(record: &super::Record) -> crate::model::drill::Scorecard {
    super::evaluate(record)
}
