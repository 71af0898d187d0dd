//! A sentinel's in-memory state for one group. It may be lost at any time: everything durable is in the
//! ledger.

use super::identity::EpochRaise;
use crate::model::{Address, Epoch, Offset, ReplId, RunId};
use crate::sentinel::failover::FailoverAttempt;
use crate::sentinel::failover::evidence::ReturnedMaster;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::maintenance::MaintenanceDeadlines;
use crate::sentinel::failover::retry::AttemptInputs;
use crate::sentinel::failover::switchover::on_shutdown::SwitchoverRequest;
use crate::sentinel::monitor::situation::Situation;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::replicas::lease::extension::LeaseExtension;
use crate::sentinel::replicas::min_replicas::MinReplicasState;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::replicas::sync_set::Settling;
use crate::stdx::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The master's offset at one point in time.
#[derive(Debug)]
pub(crate) struct MasterSample {
    pub history: ReplId,
    pub at: Instant,
    pub offset: Offset,
}

/// This sentinel's in-memory state for one group.
#[derive(Debug)]
pub(crate) struct Supervision {
    /// The group has a problem or an operation in progress, so it is checked often.
    pub urgent: bool,
    /// An instance is suspect or the master restarted, so the group is reported to the leader.
    pub degraded: bool,
    pub situation: Situation,
    pub in_flight: Option<(u64, Instant)>,
    /// Index and local apply time of the last master switch, while other sentinels may not have it yet.
    pub recent_switch: Option<(u64, Instant)>,
    pub lease: LeaseTracker,
    pub lease_extension: LeaseExtension,
    pub attempt: Option<FailoverAttempt>,
    /// When each instance was last sent a corrective command.
    pub corrections_sent_at: BTreeMap<Address, Instant>,
    pub settling: Settling,
    pub min_replicas: MinReplicasState,
    pub refusals: Refusals,
    /// Demoted stock masters whose clients are still connected, with the time of demotion.
    pub demoted: BTreeMap<Address, Instant>,
    /// When each unhealthy sync set member became unhealthy.
    pub unhealthy_since: BTreeMap<Address, Instant>,
    /// An earlier sample of the master's offset.
    pub master_sample: Option<MasterSample>,
    /// Since when the master has been continuously suspect.
    pub suspected_since: Option<Instant>,
    /// Old masters that were seen to return, until that is committed.
    pub returned: BTreeMap<Address, ReturnedMaster>,
    /// Replicas that returned while SENTINEL RESET was removing them, with the time of return.
    pub replicas_to_readd: BTreeMap<Address, Instant>,
    /// Instances that were repointed at the master but do not follow it yet.
    pub corrected: BTreeSet<Address>,
    /// Stock replicas that are frozen outside a failover because the failover limit is reached.
    pub frozen_by_limit: BTreeSet<Address>,
    /// When each server was last sent SCRIPT KILL.
    pub scripts_killed_at: BTreeMap<Address, Instant>,
    pub wrong_role_since: Option<Instant>,
    pub lease_lost_since: Option<Instant>,
    pub unreachable_since: Option<Instant>,
    pub retry_at: Instant,
    pub attempts: u32,
    /// The inputs of the last failover attempt.
    pub last_attempt_inputs: Option<AttemptInputs>,
    /// The last attempt found no eligible replica although all reachable servers answered.
    pub no_eligible_replica: bool,
    /// The epoch of a failover that was open when this node became leader. The previous leader's actions in
    /// it are unknown.
    pub inherited_failover: Option<Epoch>,
    pub maintenance: MaintenanceDeadlines,
    /// Since when the preferred replica has been awaited.
    pub handover_since: Option<Instant>,
    /// Samples of the master's offset, for loss estimates.
    pub offset_history: OffsetHistory,
    pub last_epoch_raise: Option<EpochRaise>,
    /// The last master is unknown, and an operator has accepted losing the data on unreachable servers.
    pub data_loss_accepted: bool,
    /// The addresses that this sentinel's file gives for the group.
    pub configured: Vec<Address>,
    /// The process that last announced a clean shutdown.
    pub stopping: Option<RunId>,
    /// The master is shutting down and waits for a switchover.
    pub switchover_request: Option<SwitchoverRequest>,
}

impl Supervision {
    pub fn new(now: Instant, configured: Vec<Address>) -> Self {
        Supervision {
            urgent: false,
            degraded: false,
            situation: Situation::Unknown,
            in_flight: None,
            recent_switch: None,
            lease: LeaseTracker::new(now),
            lease_extension: LeaseExtension::default(),
            attempt: None,
            corrections_sent_at: BTreeMap::new(),
            settling: Settling::default(),
            min_replicas: MinReplicasState::default(),
            refusals: Refusals::default(),
            demoted: BTreeMap::new(),
            unhealthy_since: BTreeMap::new(),
            master_sample: None,
            suspected_since: None,
            returned: BTreeMap::new(),
            replicas_to_readd: BTreeMap::new(),
            corrected: BTreeSet::new(),
            frozen_by_limit: BTreeSet::new(),
            scripts_killed_at: BTreeMap::new(),
            wrong_role_since: None,
            lease_lost_since: None,
            unreachable_since: None,
            retry_at: now,
            attempts: 0,
            last_attempt_inputs: None,
            no_eligible_replica: false,
            inherited_failover: None,
            maintenance: MaintenanceDeadlines::default(),
            handover_since: None,
            offset_history: OffsetHistory::default(),
            last_epoch_raise: None,
            data_loss_accepted: false,
            configured,
            stopping: None,
            switchover_request: None,
        }
    }

    /// Records a proposal. No other is made for the group until it is applied or times out.
    pub fn proposed(&mut self, index: u64, now: Instant) {
        self.in_flight = Some((index, now));
    }

    /// Whether a sentinel may still name the previous master. Ends when all know of the switch, or after a
    /// time limit.
    pub fn is_switch_propagating(&self) -> bool {
        self.recent_switch.is_some()
    }

    pub fn applied(&mut self, index: u64) {
        if self.in_flight.is_some_and(|(ours, _)| ours <= index) {
            self.in_flight = None;
        }
    }

    /// Discards the state that is valid only within one term of leadership.
    pub fn new_term(&mut self, now: Instant, lease: Duration) {
        self.in_flight = None;
        self.data_loss_accepted = false;
        self.replicas_to_readd.clear();
        self.attempt = None;
        self.settling = Settling::default();
        self.min_replicas = MinReplicasState::default();
        self.refusals = Refusals::default();
        self.demoted.clear();
        self.unhealthy_since.clear();
        self.corrections_sent_at.clear();
        self.corrected.clear();
        self.retry_at = now;
        self.attempts = 0;
        self.last_attempt_inputs = None;
        self.no_eligible_replica = false;
        self.inherited_failover = None;
        self.lease_lost_since = None;
        self.lease.new_term(now, lease);
        self.lease_extension = LeaseExtension::default();
        self.switchover_request = None;
    }

    /// Delays the next attempt with exponential backoff. An abort is proposed again at every check until it
    /// commits, but counts as one failure.
    pub fn back_off(&mut self, now: Instant) {
        if now < self.retry_at {
            return;
        }
        let pause = RETRY_MIN * 2u32.saturating_pow(self.attempts.min(4));
        self.attempts += 1;
        self.retry_at = now + pause.min(RETRY_MAX);
    }

    pub fn phase_age(&self, now: Instant) -> Duration {
        self.attempt.as_ref().map_or(Duration::ZERO, |conduct| now.since(conduct.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When many masters fail at once, commits are slow. Repeated aborts must not inflate the backoff.
    #[test]
    fn repeated_abort_counts_as_one_failure() {
        let at = Instant::from_millis;
        let mut runtime = Supervision::new(at(0), Vec::new());
        for ms in [1000, 1020, 1040, 1500] {
            runtime.back_off(at(ms));
        }
        assert_eq!(runtime.retry_at, at(2000));
        runtime.back_off(at(3000));
        assert_eq!(runtime.retry_at, at(5000), "the second attempt that fails is followed by a longer pause");
    }
}
