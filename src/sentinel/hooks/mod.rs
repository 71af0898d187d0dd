//! Scripts, hooks and webhooks: which of them an event triggers, and how far they have run.

pub mod job;
pub mod queue;
pub(crate) mod webhooks;
