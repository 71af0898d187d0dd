//! The wire protocol: RESP2, RESP3 and inline commands. Also the types that describe a command. Does not
//! depend on handlers or sockets.

pub(crate) mod batch;
pub(crate) mod bulks;
pub(crate) mod command;
pub mod decode;
pub mod encode;
pub mod link;
pub(crate) mod peek;
pub mod proxy;
pub(crate) mod proxy_extensions;
pub(crate) mod proxy_messages;
pub(crate) mod redis_error;
pub mod reply;
pub mod spec;

pub(crate) use batch::Argv;
pub use batch::Batch;
pub(crate) use decode::ProtocolError;
pub use decode::{Limits, Parser};
pub use encode::{Protocol, Writer};
pub(crate) use redis_error::RedisError;
pub use reply::Reply;
