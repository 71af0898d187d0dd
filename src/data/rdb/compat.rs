//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::data::rdb::{
    LoadOptions as Ground, PartEncoder as Packing, RdbWriteOptions as Manner, RdbWriter as ImageWriter,
};
