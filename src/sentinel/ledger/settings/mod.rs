//! Settings that an operator can change at run time: for one group, for the fleet and for one sentinel.

pub(crate) mod file;
pub(crate) mod file_durability;
pub mod fleet;
pub mod group;
pub mod node;
