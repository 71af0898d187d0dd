//! The transparent proxy on real processes.

mod attach;
mod daemon;
mod cluster;
mod group;
mod pubsub;
mod scripted;
mod server;
mod stock;
pub(crate) mod support;
