//! What a sentinel keeps in memory about one group. All of it may be lost at any moment: what must not be is
//! in the ledger. Has never heard of how a group is judged.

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

/// Where a master was at a moment.
#[derive(Debug)]
pub(super) struct MasterSample {
    pub history: ReplId,
    pub at: Instant,
    pub offset: Offset,
}

/// What this sentinel keeps in memory about one group.
#[derive(Debug)]
pub(super) struct Supervision {
    /// Something is wrong or under way: look often.
    pub urgent: bool,
    /// Worth telling the leader about.
    pub uneasy: bool,
    pub situation: Situation,
    pub in_flight: Option<(u64, Instant)>,
    /// The entry that named the master, and when it was applied here, while others may not have read it.
    pub published: Option<(u64, Instant)>,
    pub lease: LeaseBook,
    pub lease_extension: LeaseExtension,
    pub conduct: Option<Conduct>,
    /// The last corrective command to each instance.
    pub acts: BTreeMap<Address, Instant>,
    pub settling: Settling,
    pub min_replicas: MinReplicasBook,
    pub refusals: Refusals,
    /// Stock servers that were masters, since when they were told otherwise: their clients are still there.
    pub demoted: BTreeMap<Address, Instant>,
    /// Members of the sync set that are not as they should be, since when.
    pub bad_since: BTreeMap<Address, Instant>,
    /// An older moment of the master's offset.
    pub master_sample: Option<MasterSample>,
    /// Since when the master is suspect without a break.
    pub suspected_since: Option<Instant>,
    /// Old masters that were seen back, until the log knows it.
    pub returned: BTreeMap<Address, Homecoming>,
    /// Replicas that were forgotten at an operator's word while they came back, and since when.
    pub back_again: BTreeMap<Address, Instant>,
    /// Instances that were told to follow the master and do not yet.
    pub corrected: BTreeSet<Address>,
    /// Stock replicas that stand still though no failover is open, because the limit of failovers is reached.
    pub standing: BTreeSet<Address>,
    /// When a long script was last told to end, by server.
    pub scripts_killed_at: BTreeMap<Address, Instant>,
    pub wrong_role_since: Option<Instant>,
    pub unvouched_since: Option<Instant>,
    pub unreachable_since: Option<Instant>,
    pub retry_at: Instant,
    pub attempts: u32,
    /// What the last attempt began with.
    pub tried: Option<Inputs>,
    /// It found nobody, and everyone had answered.
    pub fruitless: bool,
    /// The failover that stood open when this office began: what a predecessor did in it is not known.
    pub inherited: Option<Epoch>,
    pub countdown: Countdown,
    /// Since when the preferred replica is waited for.
    pub handover_since: Option<Instant>,
    /// The master's offsets as they went by.
    pub trail: Trail,
    pub passed: Option<Passed>,
    /// Nobody knows who was master last, and an operator takes the loss of what is away.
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

    /// Nothing else is proposed about the group until this is applied, or given up.
    pub fn proposed(&mut self, index: u64, now: Instant) {
        self.in_flight = Some((index, now));
    }

    /// Whether somebody may still name the master of before the last switch: until all know, or long enough.
    pub fn is_being_told(&self) -> bool {
        self.published.is_some()
    }

    pub fn applied(&mut self, index: u64) {
        if self.in_flight.is_some_and(|(ours, _)| ours <= index) {
            self.in_flight = None;
        }
    }

    /// What a leader knew does not outlive its office.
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

    /// The next attempt waits, longer each time. Until the end of this one is agreed on it is said again at each
    /// look, and is one failure all the same.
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

    /// Found when sixty masters died at once: agreement took its time, and the next attempt came 8 s later.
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
