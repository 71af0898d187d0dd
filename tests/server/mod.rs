//! Tests of the data server process through its port.

mod alike;
mod caching;
mod client_memory;
mod databases;
mod directives;
mod flushed;
mod hostile;
mod key_usage;
mod limits;
mod loading;
mod memory;
mod notifications;
mod old_snapshots;
mod protected_mode;
mod replicas;
mod rewrite;
mod scripts;
mod sessions;
mod shutdown;
mod start;
mod stats;
mod stock;
mod story;
mod streams;
mod unix;
mod waiting;
