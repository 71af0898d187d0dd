//! Sends webhooks and runs scripts and hooks.

pub mod alert_sender;
pub mod hook_runner;
pub(crate) mod guarded_http;
pub(crate) mod webhook_client;

