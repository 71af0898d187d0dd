//! Types that several parts of the server use. This folder imports no other folder of the server.

pub(crate) mod gate;
pub(crate) mod master;
pub(crate) mod pacer;
pub(crate) mod table;

/// The pub/sub channel on which sentinels announce themselves.
pub(crate) const SENTINEL_HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";
