//! The wire protocol: RESP2, RESP3 and inline commands. Does not depend on commands or sockets.

pub mod peek;
pub mod batch;
pub mod bulks;
pub mod decode;
pub mod encode;
pub mod reply;
pub mod spec;

pub use batch::{Argv, Batch};
pub use decode::{Limits, Parser, ProtocolError};
pub use encode::{Protocol, Writer};
pub use reply::Reply;
