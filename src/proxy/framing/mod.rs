//! Finds where requests and replies end, so that the proxy can forward their bytes unchanged.

mod reply;
mod request;
mod value;

pub(crate) use reply::{FrameKind, ReplyFramer};
pub(crate) use request::{RequestFramer, with_argv, write_protocol_error};
pub(crate) use value::{elements, integer, is_error, string};
