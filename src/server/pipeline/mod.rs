//! The path of a command: lookup, admission, execution and propagation.

pub mod admit;
pub mod execute;
pub mod gate;
pub mod permissions;
pub(crate) mod prefetch;
pub mod propagate;
pub mod renames;
pub mod table;
pub mod transaction;
pub(crate) mod write_hold;
