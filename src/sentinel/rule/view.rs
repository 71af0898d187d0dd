//! The read-only input of one check of one group.

use super::hold::FleetView;
use crate::base::config::hooks::HookConfig;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::shared_state::SharedState;
use crate::base::model::{Address, Durability, Epoch, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::settings::file_durability::{FileDurability, WantedDurability};
use crate::sentinel::monitor::durability::{DurabilityLimit, limits};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::peer_reports::Peer;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::standing::Standing;
use crate::sentinel::monitor::slow_master::SlowMasters;
use crate::sentinel::monitor::wanted_durability;
use std::collections::BTreeMap;

/// What a leader with quorum contact may rely on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderAuthority {
    /// When a majority last confirmed this leader.
    pub confirmed_at: Instant,
    /// The lease length that this leader grants.
    pub lease: Duration,
    /// The longest lease that an earlier leader may have granted.
    pub longest: Duration,
}

/// Everything that a rule may read about one group. It does not change during a check.
pub(crate) struct GroupView<'a> {
    pub now: Instant,
    /// Wall-clock time, as in log entries. Used for times that operators set.
    pub wall_ms: u64,
    /// The committed state of the group.
    pub group: &'a Group,
    /// For the committed state of the sentinels.
    pub ledger: &'a Ledger,
    /// The users and settings of the group, or of its cluster.
    pub shared: Option<&'a SharedState>,
    /// This sentinel's observations of the instances of all groups.
    pub registry: &'a Registry,
    pub peers: &'a BTreeMap<NodeId, Peer>,
    pub slow_masters: &'a SlowMasters,
    /// `None` unless this sentinel is the leader and has quorum contact.
    pub authority: Option<LeaderAuthority>,
    /// The fleet is in observe mode.
    pub observes: bool,
    pub file_durability: &'a FileDurability,
    pub fleet: &'a FleetView,
    /// Number of voting sentinels.
    pub voter_count: usize,
    /// This sentinel is in the standby site, so no failover waits for its reports.
    pub is_standby_sentinel: bool,
    /// Round-trip time between the leader and a majority of the sentinels.
    pub fleet_round_trip: Duration,
    /// A connected sentinel may still name the previous master.
    pub switch_propagating: bool,
    /// A transparent proxy of this group is connected to this sentinel. Set only while a failover is open.
    pub has_transparent_proxy: bool,
    /// Upper bound on the PING interval of a healthy instance.
    pub ping_period: Duration,
    /// Set only during a failover.
    pub pre_failover_hook: Option<&'a HookConfig>,
    pub bugs: InjectedBugs,
}

impl<'a> GroupView<'a> {
    /// The instance at the committed master's address.
    pub(crate) fn master(&self) -> Option<&'a Instance> {
        self.registry.get(&self.group.master)
    }

    /// The INFO from the current connection to this address. See [`Instance::current`].
    pub(crate) fn info(&self, address: &Address) -> Option<&'a InstanceInfo> {
        self.registry.get(address).and_then(Instance::current_info)
    }

    /// Whether the server is known to be a bundled one, whatever the group's master is.
    pub(crate) fn is_bundled(&self, address: &Address) -> bool {
        self.info(address).is_some_and(|info| info.bundled.is_some())
    }

    /// What may be done with the server at this address.
    pub(crate) fn standing<'b>(&'b self, address: &'b Address) -> Standing<'b> {
        Standing::of(self.group, self.registry, address, self.now)
    }

    pub(crate) fn master_info(&self) -> Option<&'a InstanceInfo> {
        self.info(&self.group.master)
    }

    /// When the master became reachable again, if this frozen replica has not been read since. An operator may have
    /// promoted it meanwhile, and any `SLAVEOF` would then end the role that protects its writes.
    pub(crate) fn unread_since_master_returned(&self, address: &Address) -> Option<Instant> {
        self.master()?.current_info().and(self.unread_since_master_connected(address))
    }

    /// The same from the start of the connection, so that the replica can be read at the same time as the master.
    pub(crate) fn unread_since_master_connected(&self, address: &Address) -> Option<Instant> {
        let returned_at = self.master().filter(|master| master.up())?.link_since;
        self.info(address).filter(|info| info.is_frozen() && info.asked_at < returned_at).map(|_| returned_at)
    }

    /// Whether the master is responsive and has the committed run id, replication ID and epoch.
    pub(crate) fn master_matches_ledger(&self) -> bool {
        let Some(master) = self.master() else { return false };
        let Some(info) = master.current_info() else { return false };
        let epoch = info
            .bundled
            .as_ref()
            .is_none_or(|b| b.role == BundledRole::Master && b.epoch == self.group.epoch);
        info.is_master()
            && epoch
            && !info.loading
            && self.group.run_id.is_some()
            && info.run_id == self.group.run_id
            && info.history == self.group.history
            && !sdown::suspect(master, self.group, self.now)
    }

    /// Whether the process at the master's address is not the committed one, or has no role.
    pub(crate) fn master_restarted(&self) -> bool {
        if self.master_is_foreign() {
            return true;
        }
        let Some(info) = self.master_info() else { return false };
        let other = self.group.run_id.is_some() && info.run_id != self.group.run_id;
        other || (info.awaiting() && !self.group.confirm)
    }

    /// Whether a server of another installation answers at the master's address.
    pub(crate) fn master_is_foreign(&self) -> bool {
        self.master().is_some_and(|master| {
            master.possibly_foreign_info().is_some() && master.ownership.foreign().is_some()
        })
    }

    /// Whether this instance is in maintenance. Its silence is then ignored and it is not promoted
    /// automatically.
    pub(crate) fn in_maintenance(&self, instance: &Address) -> bool {
        self.group.policy.instances.contains_key(instance)
    }

    /// Whether this stock server may serve a takeover that this leader has not learned of. It has no epoch with which to
    /// refuse an outdated leader, so a sentinel of its site must first show that it still belongs to this fleet.
    pub(crate) fn may_have_taken_over(&self, address: &Address) -> bool {
        let (group, standby) = (self.group, &self.ledger.admissions.standby);
        let Some(server) = self.registry.get(address).filter(|_| group.is_standby(address)) else {
            return false;
        };
        let has_own_master = server.current_info().is_none_or(|info| match &info.master {
            Some(at) => group.knows(at) && group.is_standby(at),
            // This fleet commits the replication ID of a server that it promotes, also as the source of a catch-up.
            None => info.history.as_ref().is_none_or(|id| !group.has_had(id)),
        });
        let since = server.link_since.max(server.role_since);
        let is_heard = |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.heard_at > Some(since));
        let switches_sites = group.failover.as_ref().is_some_and(|it| group.is_standby(&it.old_master));
        !switches_sites && has_own_master && !standby.is_empty() && !standby.iter().any(is_heard)
    }

    /// The epoch to send to servers in the failover of `epoch`. It differs only under an injected bug.
    pub(crate) fn acting_epoch(&self, epoch: Epoch) -> Epoch {
        if self.bugs.epoch_reused { self.group.epoch } else { epoch }
    }

    /// A stronger mode than the group's setting that the file or the servers ask for.
    pub(crate) fn uncommitted_durability(&self) -> Option<WantedDurability> {
        wanted_durability::uncommitted(self.group, self.registry, self.file_durability)
            .filter(|_| self.group.settings.safe())
    }

    /// The strongest mode up to `wanted` that the group and all its servers support.
    pub(crate) fn supported_durability(&self, wanted: Durability) -> Durability {
        if wanted.is_async() || !self.group.settings.safe() {
            return Durability::Async;
        }
        let limits = limits(self.group, self.registry, self.now);
        limits.map(|(_, limit)| DurabilityLimit::strongest_mode(Some(limit))).fold(wanted, Durability::min)
    }

    /// The weakest mode to send to a master. It applies before any sync set has it, so that a new group holds
    /// writes until a replica can confirm them.
    pub(crate) fn minimum_durability(&self) -> Durability {
        let group = self.group;
        // A new leader may not have read the server that caused the refusal yet.
        let is_unread =
            |address| self.registry.get(address).is_none_or(|server| server.last_known_info.is_none());
        let may_be_unsupported = group.durability_refusal.is_some() && group.instances().any(is_unread);
        if may_be_unsupported || !Safeguard::DurabilityInForce.is_enabled() {
            return Durability::Async;
        }
        self.supported_durability(
            self.uncommitted_durability().map_or(group.settings.durability, |wanted| wanted.mode),
        )
    }

    /// Zero for an instance that has never answered.
    pub(crate) fn round_trip(&self, address: &Address) -> Duration {
        self.registry.get(address).map_or(Duration::ZERO, Instance::round_trip)
    }

    /// The longest round trip to a connected server of the group.
    pub(crate) fn group_round_trip(&self) -> Duration {
        let servers = self.group.instances().filter_map(|address| self.registry.get(address));
        servers.filter(|server| server.up()).map(Instance::round_trip).max().unwrap_or_default()
    }

    /// The longest that a LEASE and its reply may travel: through another sentinel to the master and back.
    pub(crate) fn lease_round_trip(&self) -> Duration {
        self.fleet_round_trip + self.round_trip(&self.group.master)
    }
}
