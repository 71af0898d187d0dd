//! Events about a group's health that the leader commits.

pub(crate) mod changes;
pub(crate) mod health;
pub(crate) mod other_sentinels;
