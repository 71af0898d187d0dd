//! When to try again after a failed attempt. Every failure is followed by an exponential backoff. After an attempt
//! that found no eligible replica there is also no retry until one of its inputs changes: they fully determine
//! the outcome, so a retry would only freeze the replicas again.

use crate::base::model::{Address, Offset, ReplId, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::monitor::durability::DurabilityLimit;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::servers::coverage::Copies;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::{BTreeMap, BTreeSet};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct RetryState {
    retry_at: Instant,
    attempts: u32,
    last_inputs: Option<AttemptInputs>,
    /// The last attempt found no eligible replica although all reachable servers answered.
    no_eligible_replica: bool,
}

impl RetryState {
    pub(crate) fn new(now: Instant) -> Self {
        RetryState { retry_at: now, attempts: 0, last_inputs: None, no_eligible_replica: false }
    }

    /// Forgets earlier failures, because the master is healthy.
    pub(super) fn reset(&mut self, now: Instant) {
        self.attempts = 0;
        self.last_inputs = None;
        self.retry_at = now;
    }

    pub(super) fn is_backing_off(&self, now: Instant) -> bool {
        now < self.retry_at
    }

    /// Whether the last attempt had these inputs and found no eligible replica.
    pub(super) fn would_fail_again(&self, inputs: &AttemptInputs) -> bool {
        self.no_eligible_replica && self.last_inputs.as_ref() == Some(inputs)
    }

    pub(super) fn note_attempt(&mut self, inputs: AttemptInputs) {
        self.last_inputs = Some(inputs);
        self.no_eligible_replica = false;
    }

    /// Records that the attempt found no eligible replica. That result counts only if all reachable servers answered.
    pub(super) fn note_no_eligible_replica(
        &mut self,
        frozen: &BTreeMap<Address, FrozenReplica>,
        master_answered: bool,
    ) {
        self.no_eligible_replica =
            self.last_inputs.as_ref().is_some_and(|inputs| inputs.all_answered(frozen, master_answered));
    }

    /// Delays the next attempt with exponential backoff. An abort is proposed again at every check until it
    /// commits, but counts as one failure.
    pub(super) fn back_off(&mut self, now: Instant) {
        if now < self.retry_at {
            return;
        }
        let pause = RETRY_MIN * 2u32.saturating_pow(self.attempts.min(4));
        self.attempts += 1;
        self.retry_at = now + pause.min(RETRY_MAX);
    }
}

/// Begins the next attempt of an aborted forced failover, if one is due.
pub(super) fn repeat_forced_failover(view: &GroupView, out: &mut Output) {
    let Some(retry) = &view.group.forced_retry else { return };
    out.poll_info_now();
    out.propose(Decision::Begin {
        group: view.group.name.clone(),
        after: view.group.last_epoch,
        cause: Cause::Forced,
        target: retry.target.clone(),
        timeout_ms: 0,
    });
}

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
    durability_limit: Option<DurabilityLimit>,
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
            durability_limit: frozen.durability_limit,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct AttemptInputs {
    cause: Cause,
    settings: Settings,
    /// For each replica: whether it is in maintenance, and its state if reachable.
    replicas: BTreeMap<Address, (bool, Option<CandidateState>)>,
    /// A restarted master may turn out to hold the best copy.
    master: Option<CandidateState>,
    /// In `available` mode, these are no longer awaited.
    given_up: BTreeSet<Address>,
}

impl AttemptInputs {
    /// Whether every replica that was reachable at the start was frozen. One that was too slow may succeed
    /// next time with unchanged inputs. The same holds for a restarted master, whose reply the selection
    /// waits for.
    fn all_answered(&self, frozen: &BTreeMap<Address, FrozenReplica>, master_answered: bool) -> bool {
        if self.cause == Cause::Restarted && self.master.is_some() && !master_answered {
            return false;
        }
        let asked = self.replicas.iter().filter(|(_, (paused, shown))| !paused && shown.is_some());
        asked.map(|(address, _)| address).all(|address| frozen.contains_key(address))
    }
}

pub(super) fn inputs(cause: Cause, group: &Group, registry: &Registry, replicas: &Copies) -> AttemptInputs {
    let shown = |address: &Address| replicas.get(address).map(CandidateState::from);
    let paused = |address: &Address| group.policy.instances.contains_key(address);
    let master = registry.get(&group.master).and_then(Instance::current_info);
    AttemptInputs {
        cause,
        settings: group.settings.clone(),
        replicas: group.replicas.iter().map(|a| (a.clone(), (paused(a), shown(a)))).collect(),
        master: master.and_then(FrozenReplica::from_facts).as_ref().map(CandidateState::from),
        given_up: if group.settings.safe() { BTreeSet::new() } else { group.down.clone() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When many masters fail at once, commits are slow. Repeated aborts must not inflate the backoff.
    #[test]
    fn repeated_abort_counts_as_one_failure() {
        let at = Instant::from_millis;
        let mut retry = RetryState::new(at(0));
        for ms in [1000, 1020, 1040, 1500] {
            retry.back_off(at(ms));
        }
        assert_eq!(retry.retry_at, at(2000));
        retry.back_off(at(3000));
        assert_eq!(retry.retry_at, at(5000), "the second attempt that fails is followed by a longer pause");
    }

    /// On a slow disk all replicas can freeze too late. The attempt must then be retried.
    #[test]
    fn attempt_with_late_server_is_inconclusive() {
        let frozen = FrozenReplica::for_test("a", "now", 1);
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
            given_up: BTreeSet::new(),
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
