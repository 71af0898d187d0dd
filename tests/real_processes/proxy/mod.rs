//! The transparent proxy on real processes.

mod attach;
mod cluster;
mod daemon;
mod group;
mod late_messages;
mod pubsub;
mod scripted;
mod server;
mod stock;
pub(crate) mod support;
