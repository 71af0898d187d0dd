//! The data server's connections: clients, the link to its master, and the links between shards.

pub(crate) mod accept;
pub(crate) mod cluster_link;
pub(crate) mod io_threads;
pub(crate) mod output;
mod rdb_pipe;
pub mod replica_link;
pub(crate) mod replication_login;
pub(crate) mod server_clients;
pub(crate) mod service;
pub(crate) mod snapshot_copy;
pub(crate) mod temp_file;
pub mod unix;
