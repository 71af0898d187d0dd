//! Inputs of the last failover attempt that found no eligible replica. They fully determine the outcome, so
//! there is no retry until one changes: it would only freeze the replicas again. The backoff between other
//! failed attempts is handled elsewhere.

use super::preview::FailoverPreview;
use super::successor::FrozenReplica;
use crate::model::{Address, Offset, ReplId, RunId};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::monitor::instances::{Instance, Registry};
use std::collections::BTreeMap;

/// The properties of a server that affect the selection.
#[derive(Debug, PartialEq, Eq)]
struct CandidateState {
    run_id: RunId,
    history: Option<ReplId>,
    offset: Offset,
    history2: Option<ReplId>,
    offset2: Offset,
    synced: bool,
    priority: i64,
}

impl From<&FrozenReplica> for CandidateState {
    fn from(frozen: &FrozenReplica) -> Self {
        CandidateState {
            run_id: frozen.run_id.clone(),
            history: frozen.history.clone(),
            offset: frozen.offset,
            history2: frozen.history2.clone(),
            offset2: frozen.offset2,
            synced: frozen.synced,
            priority: frozen.priority,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AttemptInputs {
    cause: Cause,
    settings: Settings,
    /// For each replica: whether it is in maintenance, and its state if reachable.
    replicas: BTreeMap<Address, (bool, Option<CandidateState>)>,
    /// A restarted master may turn out to hold the best copy.
    master: Option<CandidateState>,
}

impl AttemptInputs {
    /// Whether every replica that was reachable at the start was frozen. One that was too slow may succeed
    /// next time with unchanged inputs. The same holds for a restarted master, whose reply the selection
    /// waits for.
    pub(crate) fn all_answered(
        &self,
        frozen: &BTreeMap<Address, FrozenReplica>,
        master_answered: bool,
    ) -> bool {
        if self.cause == Cause::Restarted && self.master.is_some() && !master_answered {
            return false;
        }
        let asked = self.replicas.iter().filter(|(_, (paused, shown))| !paused && shown.is_some());
        asked.map(|(address, _)| address).all(|address| frozen.contains_key(address))
    }
}

pub(crate) fn inputs(
    cause: Cause,
    group: &Group,
    registry: &Registry,
    prospect: &FailoverPreview,
) -> AttemptInputs {
    let shown = |address: &Address| {
        let reachable = prospect.reachable.contains_key(address);
        prospect.candidates.get(address).filter(|_| reachable).map(CandidateState::from)
    };
    let paused = |address: &Address| group.policy.instances.contains_key(address);
    let master = registry.get(&group.master).and_then(Instance::current);
    AttemptInputs {
        cause,
        settings: group.settings.clone(),
        replicas: group.replicas.iter().map(|a| (a.clone(), (paused(a), shown(a)))).collect(),
        master: master.and_then(FrozenReplica::from_facts).as_ref().map(CandidateState::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stdx::time::Instant;

    /// On a slow disk all replicas can freeze too late. The attempt must then be retried.
    #[test]
    fn attempt_with_late_server_is_inconclusive() {
        let frozen = FrozenReplica {
            node: None,
            may_branch: false,
            apply_failed: false,
            began_empty: false,
            run_id: RunId::parse("a").unwrap(),
            history: None,
            offset: 1,
            history2: None,
            offset2: 0,
            synced: true,
            priority: 100,
            keys: 1,
            cannot_persist: false,
            at: Instant::ZERO,
            heard_at: None,
        };
        let address = |port| Address::new("h", port);
        let mut inputs = AttemptInputs {
            cause: Cause::Crashed,
            settings: Settings::with_quorum(2),
            replicas: BTreeMap::from([
                (address(1), (false, Some(CandidateState::from(&frozen)))),
                (address(2), (false, None)),
                (address(3), (true, Some(CandidateState::from(&frozen)))),
            ]),
            master: None,
        };
        assert!(!inputs.all_answered(&BTreeMap::new(), false));
        inputs.master = Some(CandidateState::from(&frozen));
        let frozen_replicas = BTreeMap::from([(address(1), frozen)]);
        assert!(inputs.all_answered(&frozen_replicas, false), "no other replica was eligible and reachable");
        // The restarted master was cut off just as its state was requested.
        inputs.cause = Cause::Restarted;
        assert!(!inputs.all_answered(&frozen_replicas, false));
        assert!(inputs.all_answered(&frozen_replicas, true));
    }
}
