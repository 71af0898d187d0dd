//! Vedette: high availability for Redis-protocol data.
//!
//! Most users run the `vedette` binary. As a library, this crate offers a distributed lock with fencing tokens:
//!
//! - [`lock`] acquires a lock on a majority of independent servers and keeps renewing it. Start with
//!   [`lock::Keeper`].
//! - [`redlock`] is the same algorithm without I/O, and defines the lock's options and results.
//!
//! `docs/reference/locks.md` has an example and the guarantees.
//!
//! All other modules are internal. They are public only for the binary, the tests and the benchmarks, and change
//! without notice. `docs/internals/architecture.md` describes them.

#![warn(unreachable_pub)]

pub mod lock;
#[doc(inline)]
pub use lock::redlock;

mod client;
mod deploy;

#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod base;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod data;
#[doc(hidden)]
pub mod io;
#[doc(hidden)]
pub mod monitoring;
#[doc(hidden)]
pub mod ops;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod sentinel;
#[doc(hidden)]
pub mod server;

// These two functions are the only references against the import order. Each command's row is next to its
// handler, but `session` must parse the same ACL rules for a server and for a sentinel.

fn all_commands() -> impl Iterator<Item = &'static base::resp::command::Command> {
    server::all_commands()
}

fn sentinel_acl_entries() -> Vec<(String, u32)> {
    sentinel::api::family::acl_entries()
}
