//! A sentinel's in-memory state for one group. It may be lost at any time: everything durable is in the
//! ledger.

use super::failover::Conduct;
use super::fruitless::Inputs;
use super::identity::Passed;
use super::lease::LeaseBook;
use super::lease_length::LeaseExtension;
use super::loss::Trail;
use super::maintenance::Countdown;
use super::min_replicas::MinReplicasBook;
use super::refusals::Refusals;
use super::shutdown_switchover::SwitchoverRequest;
use super::situation::Situation;
use super::sync_set::Settling;
use super::testimony::Homecoming;
use crate::model::{Address, Epoch, Offset, ReplId, RunId};
use crate::stdx::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The master's offset at one point in time.
#[derive(Debug)]
pub(super) struct MasterSample {
    pub history: ReplId,
    pub at: Instant,
    pub offset: Offset,
}

/// This sentinel's in-memory state for one group.
#[derive(Debug)]
pub(super) struct Supervision {
    /// The group has a problem or an operation in progress, so it is checked often.
    pub urgent: bool,
    /// An instance is suspect or the master restarted, so the group is reported to the leader.
    pub uneasy: bool,
    pub situation: Situation,
    pub in_flight: Option<(u64, Instant)>,
    /// Index and local apply time of the last master switch, while other sentinels may not have it yet.
    pub published: Option<(u64, Instant)>,
    pub lease: LeaseBook,
    pub lease_extension: LeaseExtension,
    pub conduct: Option<Conduct>,
    /// When each instance was last sent a corrective command.
    pub acts: BTreeMap<Address, Instant>,
    pub settling: Settling,
    pub min_replicas: MinReplicasBook,
    pub refusals: Refusals,
    /// Demoted stock masters whose clients are still connected, with the time of demotion.
    pub demoted: BTreeMap<Address, Instant>,
    /// When each unhealthy sync set member became unhealthy.
    pub bad_since: BTreeMap<Address, Instant>,
    /// An earlier sample of the master's offset.
    pub master_sample: Option<MasterSample>,
    /// Since when the master has been continuously suspect.
    pub suspected_since: Option<Instant>,
    /// Old masters that were seen to return, until that is committed.
    pub returned: BTreeMap<Address, Homecoming>,
    /// Replicas that returned while SENTINEL RESET was removing them, with the time of return.
    pub back_again: BTreeMap<Address, Instant>,
    /// Instances that were repointed at the master but do not follow it yet.
    pub corrected: BTreeSet<Address>,
    /// Stock replicas that are frozen outside a failover because the failover limit is reached.
    pub standing: BTreeSet<Address>,
    /// When each server was last sent SCRIPT KILL.
    pub scripts_killed_at: BTreeMap<Address, Instant>,
    pub wrong_role_since: Option<Instant>,
    pub unvouched_since: Option<Instant>,
    pub unreachable_since: Option<Instant>,
    pub retry_at: Instant,
    pub attempts: u32,
    /// The inputs of the last failover attempt.
    pub tried: Option<Inputs>,
    /// The last attempt found no eligible replica although all reachable servers answered.
    pub fruitless: bool,
    /// The epoch of a failover that was open when this node became leader. The previous leader's actions in
    /// it are unknown.
    pub inherited: Option<Epoch>,
    pub countdown: Countdown,
    /// Since when the preferred replica has been awaited.
    pub handover_since: Option<Instant>,
    /// Samples of the master's offset, for loss estimates.
    pub trail: Trail,
    pub passed: Option<Passed>,
    /// The last master is unknown, and an operator has accepted losing the data on unreachable servers.
    pub takes_loss: bool,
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
            uneasy: false,
            situation: Situation::Unknown,
            in_flight: None,
            published: None,
            lease: LeaseBook::new(now),
            lease_extension: LeaseExtension::default(),
            conduct: None,
            acts: BTreeMap::new(),
            settling: Settling::default(),
            min_replicas: MinReplicasBook::default(),
            refusals: Refusals::default(),
            demoted: BTreeMap::new(),
            bad_since: BTreeMap::new(),
            master_sample: None,
            suspected_since: None,
            returned: BTreeMap::new(),
            back_again: BTreeMap::new(),
            corrected: BTreeSet::new(),
            standing: BTreeSet::new(),
            scripts_killed_at: BTreeMap::new(),
            wrong_role_since: None,
            unvouched_since: None,
            unreachable_since: None,
            retry_at: now,
            attempts: 0,
            tried: None,
            fruitless: false,
            inherited: None,
            countdown: Countdown::default(),
            handover_since: None,
            trail: Trail::default(),
            passed: None,
            takes_loss: false,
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
    pub fn is_being_told(&self) -> bool {
        self.published.is_some()
    }

    pub fn applied(&mut self, index: u64) {
        if self.in_flight.is_some_and(|(ours, _)| ours <= index) {
            self.in_flight = None;
        }
    }

    /// Discards the state that is valid only within one term of leadership.
    pub fn new_term(&mut self, now: Instant, lease: Duration) {
        self.in_flight = None;
        self.takes_loss = false;
        self.back_again.clear();
        self.conduct = None;
        self.settling = Settling::default();
        self.min_replicas = MinReplicasBook::default();
        self.refusals = Refusals::default();
        self.demoted.clear();
        self.bad_since.clear();
        self.acts.clear();
        self.corrected.clear();
        self.retry_at = now;
        self.attempts = 0;
        self.tried = None;
        self.fruitless = false;
        self.inherited = None;
        self.unvouched_since = None;
        self.lease.new_term(now, lease);
        self.lease_extension = LeaseExtension::default();
        self.switchover_request = None;
    }

    /// Delays the next attempt with exponential backoff. An abort is proposed again at every check until it
    /// commits, but counts as one failure.
    pub fn put_off(&mut self, now: Instant) {
        if now < self.retry_at {
            return;
        }
        let pause = RETRY_MIN * 2u32.saturating_pow(self.attempts.min(4));
        self.attempts += 1;
        self.retry_at = now + pause.min(RETRY_MAX);
    }

    pub fn conduct_age(&self, now: Instant) -> Duration {
        self.conduct.as_ref().map_or(Duration::ZERO, |conduct| now.since(conduct.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When many masters fail at once, commits are slow. Repeated aborts must not inflate the backoff.
    #[test]
    fn an_attempt_that_failed_counts_once_however_often_it_is_said() {
        let at = Instant::from_millis;
        let mut own = Supervision::new(at(0), Vec::new());
        for ms in [1000, 1020, 1040, 1500] {
            own.put_off(at(ms));
        }
        assert_eq!(own.retry_at, at(2000));
        own.put_off(at(3000));
        assert_eq!(own.retry_at, at(5000), "the second attempt that fails is followed by a longer pause");
    }
}
