//! Failover drills: `run` injects a fault and records what clients see, and `scoring` judges the record.

pub mod run;
pub(crate) mod scoring;
