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
//! All other modules are internal. They are public for the binary, the tests and the benchmarks, and their
//! released paths keep compiling. `docs/internals/architecture.md` describes them.

pub mod lock;
pub mod redlock;

#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod alerts;
#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod commands;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod daemon;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod drill;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod net;
#[doc(hidden)]
pub mod observe;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod rdb;
#[doc(hidden)]
pub mod resp;
#[doc(hidden)]
pub mod sentinel;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod stdx;
#[doc(hidden)]
pub mod store;

// These two functions are the only references against the import order. Each command's row is next to its
// handler, but `session` must parse the same ACL rules for a server and for a sentinel.

fn all_commands() -> impl Iterator<Item = &'static resp::command::Command> {
    server::all_commands()
}

fn sentinel_acl_entries() -> Vec<(String, u32)> {
    sentinel::api::family::acl_entries()
}
