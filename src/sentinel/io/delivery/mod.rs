//! Sends webhooks and runs scripts and hooks.

pub mod alert_sender;
mod connection_checks;
pub(crate) mod guarded_http;
pub mod hook_runner;
pub(crate) mod webhook_client;
