//! The sentinels as a Raft cluster: peers, leadership, proposals, membership, bootstrap and recovery.

pub mod bootstrap;
pub mod command;
pub(crate) mod disk_failure;
pub(crate) mod feature_level;
pub(crate) mod heartbeat;
pub(crate) mod leadership;
pub(crate) mod liveness;
pub mod membership;
pub mod peer;
pub(crate) mod proposals;
pub mod recovery;
pub(crate) mod state_check;
