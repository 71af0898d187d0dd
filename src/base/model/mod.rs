//! Data types shared by the sentinel and the data server. No I/O, failover logic or clock access.

pub mod address;
#[doc(hidden)]
pub mod alert;
#[doc(hidden)]
pub mod archive_status;
pub(crate) mod auth;
pub(crate) mod carrier;
pub mod certificate;
pub mod cluster;
pub mod commit_stats;
mod compat;
#[doc(hidden)]
pub mod condition;
#[doc(hidden)]
pub mod differences;
pub mod drill;
pub mod durability;
pub mod durability_status;
pub mod event;
pub mod event_pairs;
pub mod explain;
pub(crate) mod fsync_stats;
pub mod ids;
pub mod incident;
pub(crate) mod incident_summary;
pub mod info;
#[doc(hidden)]
pub mod installation;
pub mod lease;
pub(crate) mod message;
#[doc(hidden)]
pub mod name_check;
pub(crate) mod persistence;
pub mod policy;
#[doc(hidden)]
pub mod problems;
#[doc(hidden)]
pub mod proxy_status;
pub(crate) mod readiness;
pub(crate) mod recovery;
#[doc(hidden)]
pub mod remedy;
pub(crate) mod reply;
pub mod restore;
pub(crate) mod rotation;
pub mod safeguard;
#[doc(hidden)]
pub mod server_fault;
pub mod server_stats;
pub mod settings;
#[doc(hidden)]
pub mod shared_state;
#[doc(hidden)]
pub mod software;
pub mod status;
pub(crate) mod timestamp;
pub mod tls_fault;
pub mod tolerance;
pub(crate) mod upgrade;
pub mod verify;
pub mod webhook;
#[doc(hidden)]
pub mod webhook_path;

pub use address::Address;
#[doc(hidden)]
#[allow(deprecated)]
pub use compat::*;
pub use durability::{Durability, WhenDegraded};
pub use ids::{EPOCH_MAX, Epoch, GroupId, NodeId, Offset, ReplId, RunId};
pub use tls_fault::TlsFault;
