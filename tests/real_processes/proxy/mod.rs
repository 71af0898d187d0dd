//! The transparent proxy on real processes.

mod attach;
mod cluster;
mod comparison;
mod daemon;
mod every_command;
mod group;
mod notifications;
mod pubsub;
mod read_records;
mod scripted;
mod server;
mod status;
mod stock;
pub(crate) mod support;
