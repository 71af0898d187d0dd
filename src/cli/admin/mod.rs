//! Commands that change a running fleet.

pub(super) mod failover;
pub(super) mod peer;
pub(super) mod policy;
pub(super) mod webhooks;
