//! Sends webhooks and runs scripts and hooks.

pub(crate) mod alert_sender;
mod connection_checks;
pub(crate) mod guarded_http;
pub(crate) mod hook_runner;
pub(crate) mod webhook_client;
