//! The path of a command: admission, execution, propagation and notification.

pub mod admit;
pub mod capture;
pub mod execute;
mod notify;
pub(crate) mod packed_args;
pub mod permissions;
pub(crate) mod prefetch;
pub mod propagate;
pub mod renames;
pub(crate) mod route;
pub mod transaction;
