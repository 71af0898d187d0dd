//! `vedette archive` on real processes, with a directory or MinIO as the store.

mod destination;
mod drill;
mod fault_proxy;
mod minio;
mod proof;
mod reading;
mod recording;
mod restoring;
mod s3;
mod workload;

use destination::*;
use fault_proxy::Fault;
use minio::Minio;
