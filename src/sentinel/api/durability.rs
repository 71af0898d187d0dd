//! Builds a group's durability status from the ledger and from its master's latest INFO.

use crate::base::model::durability_status::DurabilityStatus;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;

pub(super) fn status(group: &Group, registry: &Registry, now: Instant) -> DurabilityStatus {
    let mode = group.durability_in_force();
    let master = registry.get(&group.master).filter(|master| {
        !mode.is_async()
            && master.up()
            && master.ownership.foreign().is_none()
            && !sdown::suspect(master, group, now)
    });
    let commits = master.and_then(|master| master.stats.as_ref()?.commits.as_ref());
    DurabilityStatus {
        mode,
        wanted: group.settings.durability,
        refusal: group.durability_refusal.clone(),
        when_degraded: group.settings.when_degraded,
        // `Group::is_degraded` is also true for a moment after every failover.
        degraded: group.degraded_since_ms.is_some(),
        degraded_since_ms: group.degraded_since_ms,
        degraded_total_ms: group.degraded_total_ms,
        commit_state: commits.map(|commits| commits.state),
        commit_latency: commits.and_then(|commits| commits.latency),
    }
}
