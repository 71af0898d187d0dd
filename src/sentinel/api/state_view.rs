//! [`StateView`]: read-only access to the state from which snapshots, status reports and explanations are built.

use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::base::stdx::time::Instant;
use crate::sentinel::archives::Archives;
use crate::sentinel::failover::limits::FleetGuard;
use crate::sentinel::fleet::proposals::latency::CommitLatency;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::forecast::Forecaster;
use crate::sentinel::group::GroupRuntime;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::settings::file_durability::FileDurability;
use crate::sentinel::monitor::instances::Registry;
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
pub(crate) struct StateView<'a> {
    pub node: NodeView<'a>,
    pub registry: &'a Registry,
    pub file_durability: &'a FileDurability,
    pub groups: &'a BTreeMap<String, Box<GroupRuntime>>,
    pub archives: &'a Archives,
    pub guard: &'a FleetGuard,
    pub blast_radius_percent: u64,
    pub commits: &'a CommitLatency,
    pub simulated_failures: u8,
}

impl<'a> StateView<'a> {
    pub(crate) fn forecaster(&self, now: Instant) -> Forecaster<'a> {
        Forecaster::new(self.node, self.registry, self.blast_radius_percent, now)
    }
}

/// The replicas, excluding aliases of the same server.
pub(super) fn distinct_replicas<'a>(
    group: &'a Group,
    registry: &'a Registry,
) -> impl Iterator<Item = &'a Address> {
    let is_alias = |address: &Address| registry.get(address).is_some_and(|i| i.ownership.is_alias());
    group.replicas.iter().filter(move |address| !is_alias(address))
}

pub(super) fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
