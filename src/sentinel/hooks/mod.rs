//! Scripts, hooks and webhooks: which of them an event triggers, and how far they have run.

pub mod queue;
pub mod job;
pub(crate) mod webhooks;

