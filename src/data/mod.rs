//! Data without a server around it: the keyspace, the commands on it, and the RDB and backup formats.

pub mod backup;
pub mod commands;
pub mod rdb;
pub mod store;
