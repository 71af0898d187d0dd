//! Inputs of the last failover attempt that found no eligible replica. They fully determine the outcome, so
//! there is no retry until one changes: it would only freeze the replicas again. The backoff between other
//! failed attempts is handled elsewhere.

use super::decision::Cause;
use super::ledger::Group;
use super::prospect::Prospect;
use super::registry::{Instance, Registry};
use super::settings::Settings;
use super::successor::Frozen;
use crate::model::{Address, Offset, ReplId, RunId};
use std::collections::BTreeMap;

/// The properties of a server that affect the selection.
#[derive(Debug, PartialEq, Eq)]
struct Shown {
    run_id: RunId,
    history: Option<ReplId>,
    offset: Offset,
    history2: Option<ReplId>,
    offset2: Offset,
    synced: bool,
    priority: i64,
}

impl From<&Frozen> for Shown {
    fn from(frozen: &Frozen) -> Self {
        Shown {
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
pub(super) struct Inputs {
    cause: Cause,
    settings: Settings,
    /// For each replica: whether it is in maintenance, and its state if reachable.
    replicas: BTreeMap<Address, (bool, Option<Shown>)>,
    /// A restarted master may turn out to hold the best copy.
    master: Option<Shown>,
}

impl Inputs {
    /// Whether every replica that was reachable at the start was frozen. One that was too slow may succeed
    /// next time with unchanged inputs. The same holds for a restarted master, whose reply the selection
    /// waits for.
    pub(super) fn all_in(&self, frozen: &BTreeMap<Address, Frozen>, master_answered: bool) -> bool {
        if self.cause == Cause::Restarted && self.master.is_some() && !master_answered {
            return false;
        }
        let asked = self.replicas.iter().filter(|(_, (paused, shown))| !paused && shown.is_some());
        asked.map(|(address, _)| address).all(|address| frozen.contains_key(address))
    }
}

pub(super) fn inputs(cause: Cause, group: &Group, registry: &Registry, prospect: &Prospect) -> Inputs {
    let shown = |address: &Address| {
        let reachable = prospect.reachable.contains_key(address);
        prospect.candidates.get(address).filter(|_| reachable).map(Shown::from)
    };
    let paused = |address: &Address| group.policy.instances.contains_key(address);
    let master = registry.get(&group.master).and_then(Instance::current);
    Inputs {
        cause,
        settings: group.settings.clone(),
        replicas: group.replicas.iter().map(|a| (a.clone(), (paused(a), shown(a)))).collect(),
        master: master.and_then(Frozen::from_facts).as_ref().map(Shown::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stdx::time::Instant;

    /// On a slow disk all replicas can freeze too late. The attempt must then be retried.
    #[test]
    fn an_attempt_in_which_somebody_was_late_proves_nothing() {
        let frozen = Frozen {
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
        let mut inputs = Inputs {
            cause: Cause::Crashed,
            settings: Settings::with_quorum(2),
            replicas: BTreeMap::from([
                (address(1), (false, Some(Shown::from(&frozen)))),
                (address(2), (false, None)),
                (address(3), (true, Some(Shown::from(&frozen)))),
            ]),
            master: None,
        };
        assert!(!inputs.all_in(&BTreeMap::new(), false));
        inputs.master = Some(Shown::from(&frozen));
        let stood_still = BTreeMap::from([(address(1), frozen)]);
        assert!(inputs.all_in(&stood_still, false), "no other replica was eligible and reachable");
        // The restarted master was cut off just as its state was requested.
        inputs.cause = Cause::Restarted;
        assert!(!inputs.all_in(&stood_still, false));
        assert!(inputs.all_in(&stood_still, true));
    }
}
