//! The retry of a forced failover. An epoch allows one successor, so the attempt must abort if that replica fails.
//! The ledger keeps the operator's request, so that any leader repeats it in a new epoch.

use super::decision::{AbortKind, Cause};
use super::{Failover, Group};
use crate::base::model::Address;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedRetry {
    attempts: usize,
    pub(crate) target: Option<Address>,
    /// Replicas that did not become master when told to.
    pub(crate) failed: BTreeSet<Address>,
}

impl ForcedRetry {
    /// The retry that follows this abort, if another attempt could end differently.
    pub(super) fn after(group: &Group, failover: &Failover, kind: AbortKind) -> Option<Self> {
        let previous = failover.retry.as_ref();
        let committed = failover.successor.as_ref().or(failover.wanted());
        let mut failed = previous.map(|retry| retry.failed.clone()).unwrap_or_default();
        failed.extend(committed.filter(|_| kind == AbortKind::ReplicaTimeout).cloned());
        let may_help = match kind {
            AbortKind::CaughtUp => true,
            AbortKind::Vetoed => false,
            _ => {
                let is_untried = |replica| Some(replica) != committed && !failed.contains(replica);
                failover.target.is_none() && committed.is_some() && group.replicas.iter().any(is_untried)
            }
        };
        let attempts = previous.map_or(1, |retry| retry.attempts.saturating_add(1));
        (failover.cause == Cause::Forced && may_help && attempts <= group.replicas.len())
            .then(|| ForcedRetry { attempts, target: failover.target.clone(), failed })
    }
}
