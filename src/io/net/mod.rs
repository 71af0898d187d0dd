//! Network I/O: moves bytes and returns typed errors. Contains no policy.

pub(crate) mod blocking;
pub mod client;
pub(crate) mod clock;
pub(crate) mod cluster_link;
mod compat;
pub mod cooperative_yield;
pub mod dial;
pub mod http;
pub mod io_threads;
pub mod listener;
mod long_text;
pub mod names;
pub mod peer_link;
pub(crate) mod pending;
pub mod probe_link;
mod rdb_pipe;
pub(crate) mod ready;
pub mod replica_link;
pub(crate) mod replication_login;
pub(crate) mod ring;
pub(crate) mod send_queue;
pub mod sentinel_clients;
pub(crate) mod sentinel_query;
pub mod server_clients;
pub mod service;
pub(crate) mod socket;
pub mod stream;
pub(crate) mod temp_file;
pub mod tls;
pub mod unix;

#[doc(hidden)]
#[allow(deprecated)]
pub use compat::*;
