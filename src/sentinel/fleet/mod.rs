//! The sentinels as a Raft cluster: peers, leadership, proposals, membership and bootstrap.

pub mod bootstrap;
pub mod command;
pub(crate) mod feature_level;
pub(crate) mod heartbeat;
pub(crate) mod leadership;
pub(crate) mod local;
pub(crate) mod local_settings;
pub mod membership;
mod migrate;
pub mod peer;
pub(crate) mod peers;
pub(crate) mod proposals;
pub(crate) mod readiness;
pub(crate) mod secrets;
pub(crate) mod view;
