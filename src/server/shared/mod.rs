//! Types that several parts of the server use. This folder imports no other folder of the server.

pub mod gate;
pub(crate) mod master;
pub(crate) mod pacer;
pub mod table;
