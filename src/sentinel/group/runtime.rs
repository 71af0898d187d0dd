//! A sentinel's in-memory state for one group: one field per rule that has state. It may be lost at any time,
//! because everything durable is in the ledger.

use super::adopt::MasterFinder;
use super::events::health::{HealthReporter, LeaseReporter};
use super::evidence::ReturnedMasters;
use super::health::GroupHealth;
use super::identity::EpochRaiser;
use super::restore::RestoreDriver;
use crate::base::model::{Address, Epoch};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::attempt::FailoverRunner;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::maintenance::MaintenanceDeadlines;
use crate::sentinel::failover::retry::RetryState;
use crate::sentinel::failover::switchover::on_shutdown::ShutdownSwitchover;
use crate::sentinel::failover::switchover::preferred::PreferredHandover;
use crate::sentinel::failover::switchover::slow_master::SlowMasterSwitchover;
use crate::sentinel::failover::switchover::zone_return::ZoneReturn;
use crate::sentinel::failover::trigger::FailoverTrigger;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::assessment::Assessment;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::replicas::discovery::ReturnedReplicas;
use crate::sentinel::replicas::lag::LagSamples;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::replicas::script_kill::ScriptKiller;
use crate::sentinel::replicas::stock_settings::StockSettings;
use crate::sentinel::replicas::sync_set::SyncSetTracker;
use crate::sentinel::replicas::wait_usage::WaitUsage;
use crate::sentinel::roles::min_replicas::MinReplicasManager;
use crate::sentinel::roles::retired::RetiredWatcher;
use crate::sentinel::roles::{OutageWatch, Repointer, RoleSender};

/// This sentinel's in-memory state for one group. Everything except `leader` outlasts a change of term.
#[derive(Debug)]
pub(crate) struct GroupRuntime {
    /// The addresses that this sentinel's configuration file gives for the group.
    pub(super) configured: Vec<Address>,
    pub(super) health: GroupHealth,
    pub(crate) problems_checked_at: Option<Instant>,
    pub(super) offsets: OffsetHistory,
    pub(super) master_sample: MasterSample,
    pub(super) lag_samples: LagSamples,
    pub(super) maintenance: MaintenanceDeadlines,
    pub(super) epoch_raiser: EpochRaiser,
    pub(super) health_reporter: HealthReporter,
    pub(super) script_killer: ScriptKiller,
    pub(super) trigger: FailoverTrigger,
    pub(super) outage: OutageWatch,
    pub(super) preferred_handover: PreferredHandover,
    returned_masters: ReturnedMasters,
    pub(super) leader: LeaderState,
}

/// The state that is valid only within one Raft term. It is replaced as a whole when this node's role changes.
#[derive(Debug)]
pub(super) struct LeaderState {
    /// Log index and time of the group's proposal that is not applied yet.
    in_flight: Option<(u64, Instant)>,
    pub returned_replicas: ReturnedReplicas,
    pub master_finder: MasterFinder,
    pub lease_reporter: LeaseReporter,
    pub refusals: Refusals,
    pub failover: FailoverRunner,
    pub retry: RetryState,
    pub shutdown_switchover: ShutdownSwitchover,
    pub slow_master: SlowMasterSwitchover,
    pub zone_return: ZoneReturn,
    pub lease: LeaseTracker,
    pub sync_set: SyncSetTracker,
    pub wait_usage: WaitUsage,
    pub min_replicas: MinReplicasManager,
    pub stock_settings: StockSettings,
    pub repointer: Repointer,
    pub retired: RetiredWatcher,
    pub restore: RestoreDriver,
    pub roles: RoleSender,
}

impl LeaderState {
    fn new(now: Instant, lease: LeaseTracker) -> Self {
        LeaderState {
            in_flight: None,
            returned_replicas: ReturnedReplicas::default(),
            master_finder: MasterFinder::default(),
            lease_reporter: LeaseReporter::default(),
            refusals: Refusals::default(),
            failover: FailoverRunner::default(),
            retry: RetryState::new(now),
            shutdown_switchover: ShutdownSwitchover::default(),
            slow_master: SlowMasterSwitchover::default(),
            zone_return: ZoneReturn::default(),
            lease,
            sync_set: SyncSetTracker::default(),
            wait_usage: WaitUsage::default(),
            min_replicas: MinReplicasManager::default(),
            stock_settings: StockSettings::default(),
            repointer: Repointer::default(),
            retired: RetiredWatcher::default(),
            restore: RestoreDriver::default(),
            roles: RoleSender::default(),
        }
    }
}

impl GroupRuntime {
    pub(crate) fn new(now: Instant, configured: Vec<Address>) -> Self {
        GroupRuntime {
            configured,
            problems_checked_at: None,
            health: GroupHealth::default(),
            offsets: OffsetHistory::default(),
            master_sample: MasterSample::default(),
            lag_samples: LagSamples::default(),
            maintenance: MaintenanceDeadlines::default(),
            epoch_raiser: EpochRaiser::default(),
            health_reporter: HealthReporter::default(),
            script_killer: ScriptKiller::default(),
            trigger: FailoverTrigger::default(),
            outage: OutageWatch::default(),
            preferred_handover: PreferredHandover::default(),
            returned_masters: ReturnedMasters::default(),
            leader: LeaderState::new(now, LeaseTracker::new(now)),
        }
    }

    /// Discards the state of the previous term. Only the end of its leases carries over, because they may still
    /// be running.
    pub(crate) fn new_term(&mut self, now: Instant, lease: Duration) {
        self.leader = LeaderState::new(now, self.leader.lease.for_new_term(now, lease));
    }

    /// Records which failover was open when this node became leader.
    pub(crate) fn inherit_failover(&mut self, epoch: Option<Epoch>) {
        self.leader.failover.inherit(epoch);
    }

    /// The group has a problem or an operation in progress, so it is probed and checked often.
    pub(crate) fn is_urgent(&self) -> bool {
        self.health.is_urgent()
    }

    /// An instance is suspect or the master restarted, so the group is reported to the leader.
    pub(crate) fn is_degraded(&self) -> bool {
        self.health.is_degraded()
    }

    pub(crate) fn assessment(&self) -> &Assessment {
        self.health.assessment()
    }

    pub(crate) fn offset_history(&self) -> &OffsetHistory {
        &self.offsets
    }

    pub(crate) fn lag_samples(&self) -> &LagSamples {
        &self.lag_samples
    }

    pub(crate) fn lease(&self) -> &LeaseTracker {
        &self.leader.lease
    }

    pub(crate) fn lease_mut(&mut self) -> &mut LeaseTracker {
        &mut self.leader.lease
    }

    /// Records a proposal. No other is made for the group until it is applied or times out.
    pub(crate) fn proposed(&mut self, index: u64, now: Instant) {
        self.leader.in_flight = Some((index, now));
    }

    pub(crate) fn applied(&mut self, index: u64) {
        self.leader.in_flight.take_if(|(ours, _)| *ours <= index);
    }

    /// Whether no proposal is in flight. One that is older than `timeout` is considered lost.
    pub(crate) fn may_propose(&mut self, now: Instant, timeout: Duration) -> bool {
        self.leader.in_flight.take_if(|(_, at)| now.since(*at) > timeout);
        self.leader.in_flight.is_none()
    }

    /// Records replicas that returned while SENTINEL RESET was removing them.
    pub(crate) fn note_returned_replicas(&mut self, now: Instant, replicas: Vec<Address>) {
        self.leader.returned_replicas.note(now, replicas);
    }

    /// Adds the return of an old master to `decisions`. It only completes an incident record, so it needs no
    /// quorum contact.
    pub(crate) fn record_returned_master(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        group: &Group,
        registry: &Registry,
        decisions: &mut Vec<Decision>,
    ) {
        self.returned_masters.record(now, ledger, group, registry, decisions);
    }

    /// Handles a forced failover in a group without a known master. Returns whether it applied.
    pub(crate) fn accept_data_loss(&mut self, group: &Group, registry: &Registry) -> bool {
        self.leader.master_finder.accept_data_loss(group, registry)
    }
}
