//! Tests of the data server process through its port.

mod shutdown;
mod stats;
mod protected_mode;
mod key_usage;
mod alike;
mod caching;
mod databases;
mod directives;
mod flushed;
mod hostile;
mod limits;
mod loading;
mod memory;
mod notifications;
mod old_snapshots;
mod replicas;
mod rewrite;
mod scripts;
mod sessions;
mod start;
mod stock;
mod story;
mod streams;
mod unix;
mod waiting;
