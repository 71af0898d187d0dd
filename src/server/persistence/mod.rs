//! RDB snapshots, the AOF, and loading the data set at startup.

pub mod aof;
pub mod loading;
pub mod snapshot;
