//! `vedette archive` on real processes, with a directory or MinIO as the store.

mod buckets;
mod destination;
mod disaster;
mod drill;
mod fault_proxy;
mod minio;
mod past;
mod policy;
mod priority;
mod proof;
mod reading;
mod recording;
mod restoring;
mod s3;
mod workload;

use crate::support::fleet::{Builder, Fleet};
use destination::*;
use fault_proxy::Fault;
use minio::Minio;

/// The backlog holds all that a test writes, so that an archiver which reconnects after a stall leaves no gap.
fn group() -> Builder {
    Fleet::builder().directive("repl-backlog-size", "32mb")
}
