//! Tests of the data server process through its port.

mod alike;
mod caching;
mod databases;
mod directives;
mod ending;
mod figures;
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
mod strangers;
mod streams;
mod unix;
mod uses;
mod waiting;
