//! Network I/O: moves bytes and returns typed errors. Contains no policy.

pub(crate) mod blocking;
pub mod client;
pub(crate) mod clock;
pub(crate) mod cooperative_yield;
pub mod dial;
pub mod http;
pub mod listener;
mod long_text;
pub mod names;
pub(crate) mod packet_drop;
pub(crate) mod pending;
pub(crate) mod probe_link;
pub(crate) mod ready;
pub(crate) mod ring;
pub(crate) mod send_queue;
pub(crate) mod sentinel_query;
pub(crate) mod socket;
pub(crate) mod stream;
pub mod tls;
