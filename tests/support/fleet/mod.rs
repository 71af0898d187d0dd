//! Fleets of real processes on loopback, killed when dropped.
//!
//! [`Builder`] starts each process itself, so that a test can stop, reconfigure and restart it. [`Up`] runs
//! `vedette up`, which restarts whatever dies; [`Cluster`] adds cluster queries to it.

mod builder;
mod cluster;
mod daemon;
mod group;
mod queries;
mod up;

pub(crate) use builder::{Builder, DOWN_AFTER_MS, Data, PATIENT_RAFT};
pub(crate) use cluster::{CLUSTER, Cluster, port_of};
pub(crate) use daemon::Daemon;
pub(crate) use group::{Fleet, GROUP};
pub(crate) use queries::{field, info_field, peers, report};
pub(crate) use up::Up;
