//! The wire protocol: RESP2, RESP3 and inline commands. Also the types that describe a command. Does not
//! depend on handlers or sockets.

pub mod batch;
pub mod bulks;
pub(crate) mod command;
pub mod decode;
pub mod encode;
pub mod link;
pub mod peek;
pub mod proxy;
pub(crate) mod proxy_extensions;
pub(crate) mod proxy_messages;
pub(crate) mod redis_error;
pub mod reply;
pub mod spec;

pub use batch::{Argv, Batch};
pub use decode::{Limits, Parser, ProtocolError};
pub use encode::{Protocol, Writer};
pub(crate) use redis_error::RedisError;
pub use reply::Reply;
