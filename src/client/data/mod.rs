//! A blocking client that reads data sets, for the command line and for scheduled verifications.

pub(crate) mod access;
pub(crate) mod connection;
pub(crate) mod reader;
pub(crate) mod replication;
pub(crate) mod scan;
pub(crate) mod shared_state;
pub(crate) mod snapshot_stream;
pub(crate) mod types;
