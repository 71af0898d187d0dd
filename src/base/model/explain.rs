//! What would happen if a group's master were lost now, as one sentinel sees it.

use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::loss::{self, Confirmed, Loss};
use crate::base::model::{Address, Epoch, NodeId, Offset};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    pub group: String,
    /// The sentinel that answered.
    pub node: NodeId,
    /// The source of this view: the leader, which would decide a failover, or a follower.
    pub view: String,
    pub leader: Option<NodeId>,
    /// Whether this sentinel has quorum contact.
    pub fresh: bool,
    pub epoch: Epoch,
    pub mode: String,
    pub situation: String,
    pub master: String,
    /// The replica that would be promoted, if any.
    pub successor: Option<Address>,
    /// A preferred replica that is behind. A switchover to it would follow once it caught up.
    pub handover_to: Option<Address>,
    /// A description of the promotion rule's result.
    pub rule: String,
    /// Size of the sync set. The next three fields give the acknowledgements needed for the WAIT guarantee,
    /// the reachable members, and the members needed for a promotion.
    pub in_sync: usize,
    pub sync_quorum: usize,
    pub reachable_in_sync: usize,
    pub needed_in_sync: usize,
    /// Data that the master had when last seen and the selected replica lacks. `None`: unknown.
    pub loss_bytes: Option<u64>,
    pub loss_seconds: Option<f64>,
    /// Estimated time from losing the master to publishing the new one, after a crash (connections refused).
    /// The next field gives the estimate for an unresponsive master.
    pub estimated_ms: Option<u64>,
    pub estimated_silent_ms: Option<u64>,
    /// Everything that would currently block an automatic failover.
    pub blockers: Vec<Blocker>,
    pub candidates: Vec<CandidateExplanation>,
    #[serde(skip_serializing_if = "DurabilityStatus::is_async")]
    pub durability: DurabilityStatus,
    /// The evidence, while a quorum finds the master slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_master: Option<String>,
    /// The master cannot hand over its last writes, so a requested switchover would replace it like a failed one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub master_lost: bool,
}

impl Explanation {
    pub(crate) fn is_blocked_by(&self, what: &str) -> bool {
        self.blockers.iter().any(|blocker| blocker.what == what)
    }

    pub(crate) fn expected_loss(&self) -> Loss {
        let durability = &self.durability;
        let is_protected = !durability.mode.is_async() && !durability.degraded && self.blockers.is_empty();
        match self.loss_bytes {
            _ if is_protected => Loss::None,
            // The master may have written more since it was last seen.
            None | Some(0) => Loss::Possibly(Confirmed::Unknown),
            Some(bytes) => {
                let time =
                    self.loss_seconds.map_or(String::new(), |seconds| format!(" (the last {seconds:.1} s)"));
                Loss::Amount(format!("about {}{time}", loss::writes(bytes)), Confirmed::Unknown)
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// `pause`, `anti-flap`, `blast-radius`, `majority`, `quorum`, `promotion-rule`, `successor`,
    /// `max-loss`, `failing-over`.
    pub what: String,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateExplanation {
    pub address: Address,
    pub chosen: bool,
    /// Whether it could be promoted if it ranked first.
    pub eligible: bool,
    /// Its offset under the group's committed replication ID.
    pub offset: Option<Offset>,
    pub behind_bytes: Option<u64>,
    pub priority: Option<i64>,
    pub zone: Option<String>,
    pub in_sync_set: bool,
    /// Why it is chosen, or each reason why it is not.
    pub reasons: Vec<String>,
}
