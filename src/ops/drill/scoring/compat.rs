//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `ops::drill::scoring::evaluate`"]
pub mod judge {
    pub use crate::ops::drill::scoring::evaluate::evaluate as judge;
}

#[deprecated = "renamed to `evaluate`"]
pub fn judge(record: &super::Record) -> crate::base::model::drill::Scorecard {
    super::evaluate(record)
}
