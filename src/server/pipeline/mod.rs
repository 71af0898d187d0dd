//! The rules and state on the path of a command, which the engine runs: admission, transactions, propagation and
//! notification.

pub mod admit;
pub mod capture;
pub(crate) mod notify;
pub(crate) mod packed_args;
pub mod permissions;
pub(crate) mod prefetch;
pub mod propagate;
pub mod renames;
pub(crate) mod route;
pub mod transaction;
