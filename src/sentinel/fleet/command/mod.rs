//! Operator commands that only the leader can execute. Any sentinel accepts them and forwards them to the
//! leader. The reply is sent after the commit.

pub(crate) mod archive;
mod args;
mod cluster;
mod decisions;
mod drill;
pub(crate) mod failover_args;
pub(crate) mod restore;
pub(crate) mod shared_state;

use super::membership::PeerCommand;
use crate::base::model::{Address, NodeId};
use crate::sentinel::ledger::decision::WebhookRequest;
use crate::sentinel::ledger::policy::PolicyCommand;
pub(crate) use args::webhook;
pub use cluster::ClusterCommand;
pub(crate) use cluster::ClusterOperation;
pub(crate) use drill::DrillCommand;
use failover_args::FailoverRequest;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Monitor {
        name: String,
        address: Address,
        quorum: usize,
    },
    Set {
        name: String,
        options: Vec<(String, String)>,
    },
    Remove {
        name: String,
    },
    Failover {
        name: String,
        request: FailoverRequest,
    },
    Reset {
        pattern: String,
    },
    /// Settings of the fleet as a whole.
    Configure {
        options: Vec<(String, String)>,
    },
    /// Changes the settings of one sentinel, and the address that it announces as a result.
    Own {
        node: NodeId,
        options: Vec<(String, String)>,
        address: Option<Address>,
    },
    /// Ends a hold of the feature level, and raises the level.
    ConfirmUpgrade,
    /// Maintenance and holds.
    Policy(PolicyCommand),
    /// A request for the sentinel that delivers the webhook.
    Webhook {
        name: String,
        request: WebhookRequest,
    },
    Drill(DrillCommand),
    /// Adds, replaces or removes a sentinel.
    Peer(PeerCommand),
    Cluster(ClusterCommand),
    /// Gives up a lost shard. Unlike a `ClusterOperation`, it has no dry run and does not queue behind others.
    AbandonShard {
        cluster: String,
        shard: String,
    },
    /// Removes one replica from its group.
    Forget {
        name: String,
        replica: Address,
    },
    /// Watches an address outside the group for the return of an old master.
    Retire {
        name: String,
        address: Address,
    },
    /// Records the result of `vedette verify`.
    Verified {
        name: String,
        report: crate::base::model::verify::VerifyReport,
    },
    /// Records that `vedette backup` has saved a group or cluster.
    BackedUp {
        name: String,
    },
    Restore(Box<restore::RestoreCommand>),
    Archive(archive::ArchiveCommand),
    Shared(Box<shared_state::SharedCommand>),
}
