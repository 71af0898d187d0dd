//! RDB snapshots, the AOF, and loading the data set at startup.

pub mod aof;
#[doc(hidden)]
pub mod integrity;
pub mod loading;
pub mod snapshot;
