//! What the server does for transparent proxies: their links, completion records and message history.

pub(crate) mod link;
pub(crate) mod messages;
pub(crate) mod records;
