//! The rules and state on the path of a command, which the engine runs: admission, transactions, propagation and
//! notification.

pub(crate) mod admit;
pub(crate) mod capture;
pub(crate) mod notify;
pub(crate) mod packed_args;
pub(crate) mod permissions;
pub(crate) mod prefetch;
pub(crate) mod propagate;
pub(crate) mod renames;
pub(crate) mod route;
pub(crate) mod transaction;
