//! The sentinels as a Raft cluster: peers, leadership, proposals, membership, bootstrap and recovery.

pub(crate) mod heartbeat;
pub mod command;
pub(crate) mod feature_level;
pub mod bootstrap;
pub(crate) mod disk_failure;
pub mod membership;
pub(crate) mod leadership;
pub mod peer;
pub(crate) mod proposals;
pub mod recovery;
pub(crate) mod state_check;
pub(crate) mod liveness;

