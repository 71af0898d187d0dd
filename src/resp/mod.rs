//! The wire protocol: RESP2, RESP3 and inline commands. Does not depend on commands or sockets.

pub mod batch;
pub mod bulks;
mod compat;
pub mod decode;
pub mod encode;
pub mod peek;
pub mod reply;
pub mod spec;

pub use batch::{Argv, Batch};
#[doc(hidden)]
#[allow(deprecated)]
pub use compat::*;
pub use decode::{Limits, Parser, ProtocolError};
pub use encode::{Protocol, Writer};
pub use reply::Reply;
