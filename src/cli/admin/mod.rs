//! Commands that change a running fleet.

pub(super) mod group;
pub(super) mod peer;
pub(super) mod policy;
pub(super) mod replica;
pub(super) mod upgrade;
pub(super) mod webhooks;
